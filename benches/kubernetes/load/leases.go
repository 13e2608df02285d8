// The loads that measure leases, and the locks that rest on them.

package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// No lease expires during a benchmark.
const leaseSeconds = 3600

type leases []clientv3.LeaseID

// grant returns new leases without keys.
func grant(count int) leases {
	granted := make(leases, count)
	forEach(count, func(client *clientv3.Client, number int) {
		granted[number] = must(client.Grant(ctx, leaseSeconds)).ID
	})
	return granted
}

func (l leases) anyID() clientv3.LeaseID {
	return l[rand.N(len(l))]
}

func grants(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) { must(client.Grant(ctx, leaseSeconds)) })
}

// revokes revokes leases that have some keys each.
func revokes(workers, count, keys int) load {
	granted := make(leases, count)
	restore := func(used int) {
		copy(granted, grant(used))
		forEach(used, func(_ *clientv3.Client, number int) {
			group(number, keys).write(0, keys, clientv3.WithLease(granted[number]))
		})
	}
	return consume(workers, count, restore, func(client *clientv3.Client, number int) {
		must(client.Revoke(ctx, granted[number]))
	})
}

func (l leases) timesToLive(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		require(must(client.TimeToLive(ctx, l.anyID())).TTL > 0, "a lease has ended")
	})
}

func (l leases) lists(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		require(len(must(client.Leases(ctx)).Leases) == len(l), "a lease is missing")
	})
}

// keepAlives opens a stream for each extension.
func (l leases) keepAlives(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) { must(client.KeepAliveOnce(ctx, l.anyID())) })
}

// scheduledRenewals renews leases of a minute every ten seconds, spread evenly over that time.
func scheduledRenewals(count int, renew func(number int, id clientv3.LeaseID)) load {
	const intervalSeconds = 10
	granted := make(leases, count)
	forEach(count, func(client *clientv3.Client, number int) { granted[number] = must(client.Grant(ctx, 60)).ID })
	renewOne := func(_ *clientv3.Client, number int) { renew(number, granted[number%count]) }
	renewing := schedule(count/intervalSeconds, renewOne)
	renewing.restore = func() {
		forEach(count, renewOne)
		time.Sleep(intervalSeconds * time.Second)
	}
	return renewing
}

// singleRenewals renews leases on a schedule, and opens a stream each time.
func singleRenewals(count int) load {
	return scheduledRenewals(count, func(number int, id clientv3.LeaseID) { must(clientOf(number).KeepAliveOnce(ctx, id)) })
}

// streamedKeepAlives sends a batch of extensions, and waits for their responses. Each worker has a plain gRPC
// stream, since the client's KeepAlive chooses its own pace. Each round has new streams: to this store, the pause
// between rounds would look like a schedule.
func (l leases) streamedKeepAlives(workers, batch int) load {
	streams := make([]pb.Lease_LeaseKeepAliveClient, workers)
	extending := repeat(workers, func(_ *clientv3.Client, worker int) {
		for range batch {
			check(streams[worker].Send(&pb.LeaseKeepAliveRequest{ID: int64(l.anyID())}))
		}
		for range batch {
			require(must(streams[worker].Recv()).TTL > 0, "a lease has ended")
		}
	})
	extending.restore = func() {
		for worker, last := range streams {
			if last != nil {
				check(last.CloseSend())
			}
			streams[worker] = must(pb.NewLeaseClient(clientOf(worker).ActiveConnection()).LeaseKeepAlive(ctx))
		}
	}
	return extending
}

// locks takes and releases a lock. The workers are spread over a number of locks.
func locks(workers, count int) load {
	mutexes := make([]*concurrency.Mutex, workers)
	for worker := range mutexes {
		session := must(concurrency.NewSession(clientOf(worker), concurrency.WithTTL(leaseSeconds)))
		mutexes[worker] = concurrency.NewMutex(session, fmt.Sprintf("/locks/%02d", worker%count))
	}
	return repeat(workers, func(_ *clientv3.Client, worker int) {
		check(mutexes[worker].Lock(ctx))
		check(mutexes[worker].Unlock(ctx))
	})
}
