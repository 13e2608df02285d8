// Command load sends the requests of a Kubernetes cluster at a fixed rate, with the official Go client of etcd.
//
//	load FLAGS URL...
//
// It creates the objects, and prints "ready". Each line of its input is then a command:
//
//	start         send the requests
//	compact       compact what precedes the previous compaction, as the API server does
//	snapshot URL  read a snapshot from this member
//
// At the end of its input, it checks the watches, and prints its figures as JSON. It exits with status 1 if a
// watch has missed a change, or if a request keeps failing.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	nodeCount = flag.Int("nodes", 5000, "number of nodes, with which objects and rates scale")
	period    = flag.Duration("period", 5*time.Minute, "time between compactions, and lifetime of events")
	step      = flag.Duration("step", 10*time.Second, "time between samples of the latency")
	caFile    = flag.String("ca", "", "certificate of the CA")
	certFile  = flag.String("cert", "", "certificate of the client")
	keyFile   = flag.String("key", "", "key of the client")
)

var (
	// The clients of three API servers. Each spreads its requests over all members.
	clients                     []*clientv3.Client
	leases, nodes, pods, events *resource
	// The lease that new events share.
	eventLease atomic.Int64
)

func main() {
	// The client shares the cores with the servers, so it should rarely collect garbage.
	debug.SetGCPercent(400)
	flag.Parse()
	for range 3 {
		clients = append(clients, connect(flag.Args()...))
	}
	leases = create("/registry/leases/", *nodeCount, 500)
	nodes = create("/registry/minions/", *nodeCount, 10_000)
	pods = create("/registry/pods/", 30**nodeCount, 6_300)
	events = create("/registry/events/", 0, 700)
	var watches []*watch
	for _, client := range clients {
		for _, r := range []*resource{leases, nodes, pods, events} {
			watches = append(watches, r.watch(client))
		}
	}
	s := newSchedule()
	s.retry(grantEventLease)
	compact := compactor()
	fmt.Println("ready")

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch command, url, _ := strings.Cut(input.Text(), " "); command {
		case "start":
			start(s)
		case "compact":
			s.running.Go(func() { s.retry(compact) })
		case "snapshot":
			s.running.Go(func() { snapshot(url) })
		default:
			log.Fatalf("unknown command %q", command)
		}
	}
	s.stop()
	for _, w := range watches {
		w.verify()
	}
	check(json.NewEncoder(os.Stdout).Encode(s.figures()))
}

// start starts the requests. The comments have their rates with 5,000 nodes.
func start(s *schedule) {
	perNode := func(interval time.Duration) time.Duration { return interval / time.Duration(*nodeCount) }
	s.begun = time.Now()
	s.every(perNode(10*time.Second), &s.single, leases.updateInTurn) // 500 a second
	s.every(perNode(5*time.Minute), &s.single, nodes.updateInTurn)   // 17
	s.every(perNode(100*time.Second), &s.single, pods.updateAny)     // 50
	s.every(perNode(200*time.Second), &s.single, createEvent)        // 25
	s.every(perNode(50*time.Second), &s.single, pods.getAny)         // 100
	// The lists grow with the nodes instead.
	s.every(5*time.Second, &s.lists, pods.listNamespace)
	s.every(*period/5, &s.single, func(int) request { return grantEventLease })
}

func connect(urls ...string) *clientv3.Client {
	files := transport.TLSInfo{TrustedCAFile: *caFile, CertFile: *certFile, KeyFile: *keyFile}
	tls, err := files.ClientConfig()
	check(err)
	client, err := clientv3.New(clientv3.Config{Endpoints: urls, TLS: tls, Logger: zap.NewNop()})
	check(err)
	return client
}

func anyClient() *clientv3.Client {
	return clients[rand.N(len(clients))]
}

func grantEventLease(ctx context.Context) error {
	// The margin lets a late request still find its lease in a short run.
	lease, err := anyClient().Grant(ctx, int64(period.Seconds())+5)
	if err == nil {
		eventLease.Store(int64(lease.ID))
	}
	return err
}

func createEvent(number int) request {
	return func(ctx context.Context) error {
		_, err := events.put(ctx, number, 0, clientv3.WithLease(clientv3.LeaseID(eventLease.Load())))
		return err
	}
}

// compactor returns a request that compacts at the revision of its previous call, or of this one.
func compactor() request {
	first, err := anyClient().Get(context.Background(), "/")
	check(err)
	var previous atomic.Int64
	previous.Store(first.Header.Revision)
	return func(ctx context.Context) error {
		now, err := anyClient().Get(ctx, "/")
		if err == nil {
			_, err = anyClient().Compact(ctx, previous.Load())
		}
		// An earlier attempt may have succeeded without a response.
		if err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		previous.Store(now.Header.Revision)
		return nil
	}
}

func snapshot(url string) {
	client, begun := connect(url), time.Now()
	defer client.Close()
	response, err := client.SnapshotWithVersion(context.Background())
	check(err)
	size, err := io.Copy(io.Discard, response.Snapshot)
	check(err)
	log.Printf("read a snapshot of %d MiB in %.1f s", size>>20, time.Since(begun).Seconds())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
