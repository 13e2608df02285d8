// The light loads, whose messages and system calls are counted.

package main

import (
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// The numbers of two connections.
const (
	atLeader = iota
	atFollower
)

// paced sends one request at a time over a connection, and at most 200 a second.
func paced(connection int, operate operation) load {
	ticks := time.Tick(5 * time.Millisecond)
	return repeat(1, func(*clientv3.Client, int) {
		<-ticks
		operate(clients[connection], 0)
	})
}

// idle sends nothing. An operation is a second.
func idle() load {
	return repeat(1, func(*clientv3.Client, int) { time.Sleep(time.Second) })
}

func (r resource) get(client *clientv3.Client, _ int) {
	require(len(must(client.Get(ctx, r.anyKey())).Kvs) == 1, "a value is missing")
}

// renewals renews leases on a schedule, over some streams.
func renewals(count, streamCount int) load {
	streams := make([]sharedStream, streamCount)
	for number := range streams {
		streams[number].stream = must(pb.NewLeaseClient(clientOf(number).ActiveConnection()).LeaseKeepAlive(ctx))
	}
	return scheduledRenewals(count, func(number int, id clientv3.LeaseID) { streams[number%streamCount].renew(id) })
}

// A sharedStream carries the keep-alives of several leases, none of which waits for another's response.
type sharedStream struct {
	stream             pb.Lease_LeaseKeepAliveClient
	sending, receiving sync.Mutex
}

func (s *sharedStream) renew(id clientv3.LeaseID) {
	s.sending.Lock()
	check(s.stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}))
	s.sending.Unlock()
	s.receiving.Lock()
	defer s.receiving.Unlock()
	require(must(s.stream.Recv()).TTL > 0, "a lease has ended")
}
