// The loads that measure watches.

package main

import (
	"context"
	"encoding/binary"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// watch starts watches of the prefix, which pass on each event from now on.
func (r resource) watch(watches int, take func(watch int, event *clientv3.Event), options ...clientv3.OpOption) {
	options = append(options, clientv3.WithPrefix(), clientv3.WithRev(revision(clients[0])+1))
	for watch := range watches {
		responses := clientOf(watch).Watch(ctx, r.prefix, options...)
		go func() {
			for response := range responses {
				check(response.Err())
				for _, event := range response.Events {
					take(watch, event)
				}
			}
			log.Fatal("a watch has ended")
		}()
	}
}

// watchedPuts puts a key at an interval. An operation is an event at a watch, and begins with its put.
func (r resource) watchedPuts(interval time.Duration, watches int) load {
	var unseen sync.WaitGroup
	var latencies atomic.Pointer[[][]time.Duration]
	epoch := time.Now()
	r.watch(watches, func(watch int, event *clientv3.Event) {
		put, own := time.Duration(binary.BigEndian.Uint64(event.Kv.Value)), &(*latencies.Load())[watch]
		*own = append(*own, time.Since(epoch)-put)
		unseen.Done()
	})
	return load{run: func(end time.Time) []time.Duration {
		all := make([][]time.Duration, watches)
		latencies.Store(&all)
		for ticks := time.Tick(interval); (<-ticks).Before(end); {
			value := r.value()
			binary.BigEndian.PutUint64(value, uint64(time.Since(epoch)))
			unseen.Add(watches)
			must(clients[0].Put(ctx, r.anyKey(), string(value)))
		}
		unseen.Wait()
		return slices.Concat(all...)
	}}
}

// shortWatches creates a watch of a key, and cancels it. Each worker has a plain gRPC stream, since the
// client's Watch does not wait until a cancellation is confirmed.
func (r resource) shortWatches(workers int) load {
	streams := make([]pb.Watch_WatchClient, workers)
	for worker := range streams {
		streams[worker] = must(pb.NewWatchClient(clientOf(worker).ActiveConnection()).Watch(ctx))
	}
	return repeat(workers, func(_ *clientv3.Client, worker int) {
		stream := streams[worker]
		create := &pb.WatchCreateRequest{Key: []byte(r.anyKey())}
		check(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
		created := must(stream.Recv())
		require(created.Created && !created.Canceled, "a watch was not created")
		cancel := &pb.WatchCancelRequest{WatchId: created.WatchId}
		check(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: cancel}}))
		require(must(stream.Recv()).Canceled, "a watch was not cancelled")
	})
}

// catchUps starts watches some puts in the past. An operation lasts until its watch has all their events.
func (r resource) catchUps(workers, puts int) load {
	first := revision(clients[0]) + 1
	forEach(puts, r.put)
	return repeat(workers, func(client *clientv3.Client, _ int) {
		watching, cancel := context.WithCancel(ctx)
		defer cancel()
		responses := client.Watch(watching, r.prefix, clientv3.WithPrefix(), clientv3.WithRev(first))
		for events := 0; events < puts; {
			response, open := <-responses
			require(open, "a watch has ended")
			check(response.Err())
			events += len(response.Events)
		}
	})
}
