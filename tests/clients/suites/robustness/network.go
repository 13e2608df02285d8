package robustness

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The position of the sender's id in the header of a frame: see src/cluster/peers/frame.rs.
const senderStart, senderEnd = 20, 28

// A network has a proxy before the peer port of each member. A partition closes no connection. It
// delays all data until it heals, as TCP does, so members then receive stale messages.
type network struct {
	// The member that is cut off from all others, or nil. Clients still reach it.
	isolated atomic.Pointer[member]
}

func (n *network) startProxy(t *testing.T, receiver *member) {
	listener, err := net.Listen("tcp", receiver.proxyAddress)
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			incoming, err := listener.Accept()
			if err != nil {
				return
			}
			go n.forward(t.Context(), incoming, receiver)
		}
	}()
}

func (n *network) forward(ctx context.Context, incoming net.Conn, receiver *member) {
	defer incoming.Close()
	requests := bufio.NewReader(incoming)
	header, err := requests.Peek(senderEnd)
	if err != nil {
		return
	}
	sender := binary.LittleEndian.Uint64(header[senderStart:])
	isCut := func() bool {
		isolated := n.isolated.Load()
		return ctx.Err() == nil && isolated != nil && (isolated == receiver || isolated.id.Load() == sender)
	}
	outgoing, err := net.Dial("tcp", receiver.peerAddress)
	if err != nil {
		return
	}
	go relay(incoming, outgoing, isCut)
	relay(outgoing, requests, isCut)
}

// relay copies one direction of a connection, and then closes the destination.
func relay(destination io.WriteCloser, source io.Reader, isCut func() bool) {
	defer destination.Close()
	buffer := make([]byte, 32<<10)
	for {
		size, readErr := source.Read(buffer)
		for isCut() {
			time.Sleep(10 * time.Millisecond)
		}
		if _, writeErr := destination.Write(buffer[:size]); readErr != nil || writeErr != nil {
			return
		}
	}
}
