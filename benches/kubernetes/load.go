// Command load sends one of the loads of Kubernetes with the official Go client of etcd.
//
//	load NAME SECONDS URL...
//
// It writes the keys of the load, and prints "ready". For each line of its input, it then runs the load for
// so many seconds, and prints the number of operations, their seconds, and the 99th percentile of their
// latency in seconds. It exits with status 1 after the first error.
package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	connections = 4
	pageKeys    = 500
	txnKeys     = 100
)

var (
	small  = resource{"/registry/events/", 10_000, 256}
	leases = resource{"/registry/leases/", 130_000, 500}
	pods   = resource{"/registry/pods/", 20_000, 4 << 10}
)

var (
	ctx     = context.Background()
	clients []*clientv3.Client
	// What follows the random part of a value.
	repeated = strings.Repeat("\x0a\x8f\x01managedFields:{f:spec:{f:containers:{}}}", 100)
)

// A load runs until a time, and returns the latency of each operation.
type load func(end time.Time) []time.Duration

// Each function prepares a load.
var loads = map[string]func() load{
	"put-1":          func() load { return small.puts(1) },
	"put-256":        func() load { return small.puts(256) },
	"get":            func() load { pods.create(); return pods.gets(64) },
	"leases":         func() load { return leases.updates(100, 3) },
	"pods":           func() load { return pods.updates(100, 3) },
	"list":           func() load { pods.create(); return pods.lists(2) },
	"put-with-lists": func() load { pods.create(); return pods.puts(16).beside(pods.lists(2)) },
	"watches":        func() load { return small.watchedPuts(5*time.Millisecond, 1000) },
}

func main() {
	// The client shares the cores with the servers, so it should rarely collect garbage.
	debug.SetGCPercent(400)
	seconds, err := strconv.Atoi(os.Args[2])
	check(err)
	connect(os.Args[3:])
	run := loads[os.Args[1]]()
	fmt.Println("ready")
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		begun := time.Now()
		latencies := run(begun.Add(time.Duration(seconds) * time.Second))
		took := time.Since(begun)
		slices.Sort(latencies)
		fmt.Println(len(latencies), took.Seconds(), latencies[len(latencies)*99/100].Seconds())
	}
}

// connect connects to the members in turn, beginning with the leader.
func connect(urls []string) {
	dial := func(url string) *clientv3.Client {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{url}})
		check(err)
		return client
	}
	leader := slices.IndexFunc(urls, func(url string) bool {
		client := dial(url)
		defer client.Close()
		status, err := client.Status(ctx, url)
		check(err)
		return status.Leader == status.Header.MemberId
	})
	for number := range connections {
		clients = append(clients, dial(urls[(leader+number)%len(urls)]))
	}
}

// repeat returns a load in which each of several workers repeats an operation.
func repeat(workers int, operation func(client *clientv3.Client, worker int)) load {
	return func(end time.Time) []time.Duration {
		latencies := make([][]time.Duration, workers)
		var running sync.WaitGroup
		for worker := range workers {
			running.Go(func() {
				for begun := time.Now(); begun.Before(end); begun = time.Now() {
					operation(clients[worker%connections], worker)
					latencies[worker] = append(latencies[worker], time.Since(begun))
				}
			})
		}
		running.Wait()
		return slices.Concat(latencies...)
	}
}

// beside returns a load during which another one runs, whose operations do not count.
func (measured load) beside(other load) load {
	return func(end time.Time) []time.Duration {
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { other(end) })
		return measured(end)
	}
}

// A resource is a number of keys with one prefix, and values of one size.
type resource struct {
	prefix      string
	keys, bytes int
}

func (r resource) key(number int) string {
	return fmt.Sprintf("%sns-%02d/object-%06d", r.prefix, number%100, number)
}

// value returns a new binary value, of which a quarter is random.
func (r resource) value() []byte {
	value := make([]byte, 0, r.bytes)
	for len(value) < r.bytes/4 {
		value = binary.LittleEndian.AppendUint64(value, rand.Uint64())
	}
	return append(value, repeated[:r.bytes-len(value)]...)
}

// create writes all keys, and returns their revisions.
func (r resource) create() []int64 {
	revisions := make([]int64, r.keys)
	for first := 0; first < r.keys; first += txnKeys {
		var puts []clientv3.Op
		for number := first; number < first+txnKeys; number++ {
			puts = append(puts, clientv3.OpPut(r.key(number), string(r.value())))
		}
		response, err := clients[0].Txn(ctx).Then(puts...).Commit()
		check(err)
		copy(revisions[first:], slices.Repeat([]int64{response.Header.Revision}, txnKeys))
	}
	return revisions
}

func (r resource) puts(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		_, err := client.Put(ctx, r.key(rand.N(r.keys)), string(r.value()))
		check(err)
	})
}

func (r resource) gets(workers int) load {
	return repeat(workers, func(client *clientv3.Client, _ int) {
		response, err := client.Get(ctx, r.key(rand.N(r.keys)))
		check(err)
		require(len(response.Kvs) == 1 && len(response.Kvs[0].Value) == r.bytes, "a value is missing")
	})
}

// updates changes keys as the API server does: each only if it has the known revision. The load ends when
// all watches have all changes.
func (r resource) updates(workers, watches int) load {
	revisions := r.create()
	var unseen sync.WaitGroup
	r.watch(watches, func(_ int, event *clientv3.Event) {
		require(len(event.PrevKv.Value) == r.bytes, "a previous value is missing")
		unseen.Done()
	}, clientv3.WithPrevKV())
	update := repeat(workers, func(client *clientv3.Client, worker int) {
		number := rand.N(r.keys/workers)*workers + worker
		key := r.key(number)
		unseen.Add(watches)
		response, err := client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(key), "=", revisions[number])).
			Then(clientv3.OpPut(key, string(r.value()))).
			Else(clientv3.OpGet(key)).
			Commit()
		check(err)
		require(response.Succeeded, "an update has a conflict")
		revisions[number] = response.Header.Revision
	})
	return func(end time.Time) []time.Duration {
		defer unseen.Wait()
		return update(end)
	}
}

// lists reads all keys again and again, each time at the revision of the first page. An operation is a page.
func (r resource) lists(workers int) load {
	type cursor struct {
		key      string
		revision int64
	}
	cursors := slices.Repeat([]cursor{{key: r.prefix}}, workers)
	return repeat(workers, func(client *clientv3.Client, worker int) {
		at, end := &cursors[worker], clientv3.WithRange(clientv3.GetPrefixRangeEnd(r.prefix))
		page, err := client.Get(ctx, at.key, end, clientv3.WithLimit(pageKeys), clientv3.WithRev(at.revision))
		check(err)
		require(len(page.Kvs) == pageKeys, "a page is incomplete")
		at.key = string(page.Kvs[pageKeys-1].Key) + "\x00"
		if !page.More {
			*at = cursor{key: r.prefix}
		} else if at.revision == 0 {
			at.revision = page.Header.Revision
		}
	})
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
	return func(end time.Time) []time.Duration {
		all := make([][]time.Duration, watches)
		latencies.Store(&all)
		for ticks := time.Tick(interval); (<-ticks).Before(end); {
			value := r.value()
			binary.BigEndian.PutUint64(value, uint64(time.Since(epoch)))
			unseen.Add(watches)
			_, err := clients[0].Put(ctx, r.key(rand.N(r.keys)), string(value))
			check(err)
		}
		unseen.Wait()
		return slices.Concat(all...)
	}
}

// watch starts watches of the prefix, which pass on each event from now on.
func (r resource) watch(watches int, take func(watch int, event *clientv3.Event), options ...clientv3.OpOption) {
	now, err := clients[0].Get(ctx, r.prefix)
	check(err)
	options = append(options, clientv3.WithPrefix(), clientv3.WithRev(now.Header.Revision+1))
	for watch := range watches {
		responses := clients[watch%connections].Watch(ctx, r.prefix, options...)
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

func require(holds bool, problem string) {
	if !holds {
		log.Fatal(problem)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
