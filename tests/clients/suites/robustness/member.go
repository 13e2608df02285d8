package robustness

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.uber.org/zap"
)

// The program under test.
var program = os.Getenv("PROGRAM")

// A member is a process of the program. It keeps its name and addresses when it is replaced.
type member struct {
	// Nil: etcd's checks call only EndpointsGRPC.
	e2e.EtcdProcess

	name          string
	clientAddress string
	peerAddress   string
	// The other members know only this address, whose proxy forwards to peerAddress.
	proxyAddress string

	id      atomic.Uint64
	client  *clientv3.Client
	process *exec.Cmd
	exited  chan struct{}
}

// The ports are free, since each test has a network namespace of its own.
var lastPort = 20000

func nextAddress() string {
	lastPort++
	return fmt.Sprintf("127.0.0.1:%d", lastPort)
}

func newMember(name string) *member {
	return &member{name: name, clientAddress: nextAddress(), peerAddress: nextAddress(), proxyAddress: nextAddress()}
}

func (m *member) EndpointsGRPC() []string { return []string{"http://" + m.clientAddress} }
func (m *member) peerURL() string         { return "http://" + m.proxyAddress }
func (m *member) dataDir() string         { return m.name + ".etcd" }

// start starts a process, which logs to NAME.log and is killed at the end of the test.
func (m *member) start(t *testing.T, initialCluster, state string) {
	log, err := os.OpenFile(m.name+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(t, err)
	defer log.Close()

	process := exec.Command(program,
		"--name", m.name,
		"--data-dir", m.dataDir(),
		"--listen-client-urls", m.EndpointsGRPC()[0],
		"--advertise-client-urls", m.EndpointsGRPC()[0],
		"--listen-peer-urls", "http://"+m.peerAddress,
		"--initial-advertise-peer-urls", m.peerURL(),
		"--initial-cluster", initialCluster,
		"--initial-cluster-state", state,
		"--heartbeat-interval", "100",
		"--election-timeout", fmt.Sprint(electionTimeout.Milliseconds()),
		"--watch-progress-notify-interval", "100ms",
		// In place of etcd's low --snapshot-count: even a short run restarts from checkpoints.
		"--checkpoint-bytes", "16KiB",
	)
	process.Stdout, process.Stderr = log, log
	require.NoError(t, process.Start())
	exited := make(chan struct{})
	go func() {
		_ = process.Wait()
		close(exited)
	}()
	t.Cleanup(func() {
		_ = process.Process.Kill()
		<-exited
	})

	client, err := clientv3.New(clientv3.Config{Endpoints: m.EndpointsGRPC(), Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	m.process, m.exited, m.client = process, exited, client
}

func (m *member) signal(t *testing.T, signal syscall.Signal) {
	t.Logf("sending signal %d (%v) to %s", signal, signal, m.name)
	require.NoError(t, m.process.Process.Signal(signal), "cannot signal %s", m.name)
}

// awaitExit returns the exit status.
func (m *member) awaitExit(t *testing.T) int {
	select {
	case <-m.exited:
	case <-time.After(waitTimeout):
		t.Fatalf("timed out after %v waiting for %s to exit", waitTimeout, m.name)
	}
	return m.process.ProcessState.ExitCode()
}

// awaitRevision waits until a linearizable read has at least this revision, and returns its revision.
func (m *member) awaitRevision(t *testing.T, minimum int64) (revision int64) {
	waitFor(t, fmt.Sprintf("revision %d on %s", minimum, m.name), func(ctx context.Context) error {
		select {
		case <-m.exited:
			t.Fatalf("%s ended with %v: see %[1]s.log", m.name, m.process.ProcessState)
		default:
		}
		response, err := m.client.Get(ctx, "probe")
		if err != nil {
			return err
		}
		m.id.Store(response.Header.MemberId)
		if revision = response.Header.Revision; revision < minimum {
			return fmt.Errorf("it has revision %d", revision)
		}
		return nil
	})
	return revision
}

// checkHealth fails until the member has a vote and a leader.
func (m *member) checkHealth(ctx context.Context) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, m.EndpointsGRPC()[0]+"/health", nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("/health has status %s", response.Status)
	}
	return nil
}
