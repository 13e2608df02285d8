package robustness

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
)

// The minimum length of each phase of a run: before, during and after the fault.
const (
	phaseDuration  = time.Second
	phaseRevisions = 50
)

func init() {
	// A debug build on a busy machine often misses the default of 200 ms. A read that times out is not
	// checked, and each such write multiplies the orders that the search for a linearization tries.
	traffic.RequestTimeout = time.Second
}

// A workload is one of etcd's kinds of traffic, at one of its rates.
type workload struct {
	traffic traffic.Traffic
	rate    traffic.KeyValue
	// Whether it reads at given revisions. The check of serializable reads examines only such reads.
	readsPast bool
}

var workloads = map[string]workload{
	"EtcdPut":                {traffic.EtcdPut, traffic.KeyValueHigh, true},
	"EtcdPutDeleteLease":     {traffic.EtcdPutDeleteLease, traffic.KeyValueMedium, true},
	"EtcdDelete":             {traffic.EtcdDelete, traffic.KeyValueMedium, false},
	"Kubernetes":             {traffic.Kubernetes, traffic.KeyValueHigh, true},
	"KubernetesCreateDelete": {traffic.KubernetesCreateDelete, traffic.KeyValueMedium, true},
}

func (w workload) profile() traffic.Profile {
	// A busy machine must not fail a run, so awaitTraffic requires an amount instead of a rate.
	w.rate.MinimalQPS = 0
	return traffic.Profile{KeyValue: &w.rate, Watch: &traffic.WatchDefault, Compaction: &traffic.CompactionDefault}
}

// awaitTraffic waits until these members have applied the writes of one phase.
func awaitTraffic(t *testing.T, members []*member) {
	start := members[0].awaitRevision(t, 1)
	time.Sleep(phaseDuration)
	for _, m := range members {
		m.awaitRevision(t, start+phaseRevisions)
	}
}

// recordTraffic injects a fault while a workload runs, and returns what the clients observed.
func recordTraffic(t *testing.T, c *cluster, w workload, inject fault) []report.ClientReport {
	logger, members := zaptest.NewLogger(t), asE2E(c.members...)
	start, ids := time.Now(), identity.NewIDProvider()
	clients, watchers := client.NewSet(ids, start), client.NewSet(ids, start)
	defer clients.Close()

	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	injected, lastRevision := make(chan report.FailpointInjection, 1), make(chan int64, 1)
	running.Go(func() {
		defer close(lastRevision)
		reports := traffic.SimulateTraffic(ctx, t, logger, members, w.profile(), w.traffic, injected, clients)
		lastRevision <- report.OperationsMaxRevision(reports)
	})
	// Not part of `running`: the collector does not return when its context is cancelled.
	collected := make(chan error, 1)
	go func() {
		collected <- client.CollectClusterWatchEvents(context.Background(), client.CollectClusterWatchEventsParam{
			Lg: zap.NewNop(), Endpoints: members.EndpointsGRPC(), MaxRevisionChan: lastRevision, ClientSet: watchers,
		})
	}()

	awaitTraffic(t, c.members)
	injection := report.FailpointInjection{Start: time.Since(start)}
	inject(t, c)
	injection.End = time.Since(start)
	// Two phases, since clients back off before they reconnect to a member.
	awaitTraffic(t, c.members)
	awaitTraffic(t, c.members)
	injected <- injection

	select {
	case err := <-collected:
		require.NoError(t, err, "cannot collect the events of all members")
	case <-time.After(waitTimeout):
		t.Fatalf("timed out after %v waiting for the event of the last write on all members", waitTimeout)
	}
	return slices.Concat(clients.Reports(), watchers.Reports())
}
