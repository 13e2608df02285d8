// Command load sends a load with the official Go client of etcd.
//
//	load NAME SECONDS URL...
//
// It writes what the load needs, and prints "ready". For each empty line of its input, it then runs a round of
// so many seconds, and prints the number of operations, their seconds, and their latency in seconds: the
// median, the 99th and the 99.9th percentile, and the maximum.
//
// Some loads must first restore what the last round has used up. The line "prepare" does that ahead of the
// round, and prints "ready" again. The program exits with status 1 after the first error.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const connections = 4

var (
	ctx     = context.Background()
	clients []*clientv3.Client
)

var (
	small        = resource{prefix: "/registry/events/", keys: 10_000, bytes: 256}
	few          = resource{prefix: "/registry/events/", keys: 1000, bytes: 256}
	many         = resource{prefix: "/registry/events/", keys: 50_000, bytes: 256}
	compared     = resource{prefix: "/registry/events/", keys: 5000, bytes: 256}
	nodeLeases   = resource{prefix: "/registry/leases/", keys: 130_000, bytes: 500}
	pods         = resource{prefix: "/registry/pods/", keys: 20_000, bytes: 4 << 10}
	largePods    = resource{prefix: "/registry/pods/", keys: 20_000, bytes: 8 << 10}
	configs      = resource{prefix: "/registry/configmaps/", keys: 20_000, bytes: 1 << 10, encrypted: true}
	largeSecrets = resource{prefix: "/registry/secrets/", keys: 20_000, bytes: 8 << 10, encrypted: true}
	secrets      = resource{prefix: "/registry/secrets/", keys: 1000, bytes: 64 << 10, encrypted: true}
)

// Each function writes what a load needs, and returns it. ../rows.rs has their titles.
var loads = map[string]func() load{
	"put-1":          func() load { return small.puts(1) },
	"put-256":        func() load { return small.puts(256) },
	"put-large":      func() load { return secrets.puts(8) },
	"put-with-lists": func() load { pods.create(); return pods.puts(16).beside(pods.lists(2)) },
	"steady":         func() load { return largePods.scheduledPuts(500, 3).beside(compactor(5 * time.Second)) },
	"steady-random":  func() load { largeSecrets.create(); return schedule(500, largeSecrets.put) },
	"leases":         func() load { return nodeLeases.updates(100, 3) },
	"pods":           func() load { return pods.updates(100, 3) },
	"deep-keys":      func() load { return deepCreates(8) },
	"delete":         func() load { return many.deletes(64) },
	"delete-prefix":  func() load { return prefixDeletes(1000, 100) },
	"delete-million": func() load { return largeDeletes(1_000_000) },

	"get-1":            func() load { pods.create(); return pods.gets(1) },
	"get":              func() load { pods.create(); return pods.gets(64) },
	"get-serializable": func() load { pods.create(); return pods.gets(64, clientv3.WithSerializable()) },
	"get-old":          func() load { return pods.oldGets(16) },
	"get-earlier":      func() load { return configs.earlierGets(16) },
	"txn-read":         func() load { pods.create(); return pods.readTxns(64, 4) },
	"list":             func() load { pods.create(); return pods.lists(2) },
	"list-keys":        func() load { pods.create(); return pods.lists(2, clientv3.WithKeysOnly()) },
	"list-old":         pods.oldFirstPages,
	"list-stream":      func() load { pods.create(); return pods.streamedLists() },
	"count":            func() load { pods.create(); return pods.counts(2) },

	"watches":        func() load { return small.watchedPuts(5*time.Millisecond, 1000) },
	"watch-create":   func() load { return small.shortWatches(16) },
	"watch-catch-up": func() load { return small.catchUps(8, 5000) },

	"grant":             func() load { return grants(64) },
	"revoke":            func() load { return revokes(16, 5000, 10) },
	"time-to-live":      func() load { return grant(5000).timesToLive(64) },
	"list-leases":       func() load { return grant(5000).lists(2) },
	"keep-alive-1":      func() load { return grant(100).keepAlives(1) },
	"keep-alive":        func() load { return grant(5000).keepAlives(64) },
	"keep-alive-steady": func() load { return singleRenewals(3000) },
	"keep-alive-stream": func() load { return grant(5000).streamedKeepAlives(64, 1) },
	"keep-alive-batch":  func() load { return grant(5000).streamedKeepAlives(connections, 100) },
	"lock":              func() load { return locks(16, 16) },
	"lock-contended":    func() load { return locks(8, 1) },

	"authenticate": func() load { logIn(small.prefix); return authentications(4) },
	"put-as-user":  func() load { logIn(small.prefix); return small.puts(64) },
	"get-as-user":  func() load { small.create(); logIn(small.prefix); return small.gets(64) },

	"compact":  func() load { return few.compactions(300) },
	"snapshot": func() load { pods.create(); return snapshots() },
	"hash":     func() load { pods.create(); return hashes() },
	"status":   func() load { small.create(); return statuses(16) },
	"members":  func() load { return memberLists(16) },

	// For ../../counts.rs.
	"idle":               idle,
	"paced-put":          func() load { return paced(atLeader, few.put) },
	"paced-put-follower": func() load { return paced(atFollower, few.put) },
	"paced-get":          func() load { few.create(); return paced(atLeader, few.get) },
	"paced-get-follower": func() load { few.create(); return paced(atFollower, few.get) },
	"renewals":           func() load { return renewals(3000, 3000) },
	"renewals-shared":    func() load { return renewals(3000, connections) },

	// For ../../stages.rs.
	"slow-apply": func() load { compared.create(); return compared.comparingPuts(256) },
}

func main() {
	// The client shares the cores with the servers, so it should rarely collect garbage.
	debug.SetGCPercent(400)
	require(len(os.Args) > 3, "usage: load NAME SECONDS URL...")
	create, known := loads[os.Args[1]]
	require(known, "unknown load "+os.Args[1])
	seconds := must(strconv.Atoi(os.Args[2]))
	connect(os.Args[3:])
	load := create()
	fmt.Println("ready")
	prepare := sync.OnceFunc(load.prepare)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		prepare()
		if input.Text() == "prepare" {
			fmt.Println("ready")
			continue
		}
		measure(load, time.Duration(seconds)*time.Second)
		prepare = sync.OnceFunc(load.prepare)
	}
}

// measure runs a round, and prints its figures.
func measure(load load, duration time.Duration) {
	begun := time.Now()
	latencies := load.run(begun.Add(duration))
	took := time.Since(begun)
	slices.Sort(latencies)
	at := func(permille int) float64 {
		return latencies[min(len(latencies)*permille/1000, len(latencies)-1)].Seconds()
	}
	fmt.Println(len(latencies), took.Seconds(), at(500), at(990), at(999), at(1000))
}

// connect connects to the members in turn, beginning with the leader.
func connect(urls []string) {
	dial := func(url string) *clientv3.Client {
		return must(clientv3.New(clientv3.Config{Endpoints: []string{url}}))
	}
	leader := slices.IndexFunc(urls, func(url string) bool {
		client := dial(url)
		defer client.Close()
		status := must(client.Status(ctx, url))
		return status.Leader == status.Header.MemberId
	})
	require(leader >= 0, "no member is the leader")
	for number := range connections {
		clients = append(clients, dial(urls[(leader+number)%len(urls)]))
	}
}

// clientOf returns the connection of a worker.
func clientOf(worker int) *clientv3.Client {
	return clients[worker%connections]
}

// revision returns the current revision, by a linearizable read.
func revision(client *clientv3.Client) int64 {
	return must(client.Get(ctx, small.prefix)).Header.Revision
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

func must[T any](result T, err error) T {
	check(err)
	return result
}
