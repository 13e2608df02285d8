// The light loads, whose messages and system calls are counted.

package main

import (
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

// renewals renews each lease over a stream of its own. They are spread evenly over the interval.
func (l leases) renewals(interval time.Duration) load {
	streams := make([]pb.Lease_LeaseKeepAliveClient, len(l))
	renew := func(_ *clientv3.Client, number int) {
		number %= len(l)
		check(streams[number].Send(&pb.LeaseKeepAliveRequest{ID: int64(l[number])}))
		require(must(streams[number].Recv()).TTL > 0, "a lease has ended")
	}
	for number := range streams {
		streams[number] = must(pb.NewLeaseClient(clientOf(number).ActiveConnection()).LeaseKeepAlive(ctx))
	}
	forEach(len(l), renew)
	return schedule(len(l)/int(interval.Seconds()), renew)
}
