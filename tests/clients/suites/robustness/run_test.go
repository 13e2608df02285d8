// Package robustness runs the traffic and the checks of etcd's robustness tests against this program.
// Each test needs its own process, working directory and network namespace, which suite.py provides.
package robustness

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	list     = flag.Bool("list", false, "Print the names of all scenarios")
	scenario = flag.String("scenario", "", "Set the scenario of TestScenario: WORKLOAD-FAULT")
)

func TestMain(m *testing.M) {
	flag.Parse()
	if !*list {
		os.Exit(m.Run())
	}
	for workloadName := range workloads {
		for faultName := range faults {
			fmt.Printf("%s-%s\n", workloadName, faultName)
		}
	}
}

func TestScenario(t *testing.T) {
	workloadName, faultName, _ := strings.Cut(*scenario, "-")
	require.Contains(t, workloads, workloadName)
	require.Contains(t, faults, faultName)
	run(t, workloads[workloadName], faults[faultName])
}

// run records a history on three new members, and applies all checks.
func run(t *testing.T, w workload, inject fault) history {
	c := startCluster(t, "a", "b", "c")
	h := history{workload: w, reports: recordTraffic(t, c, w, inject)}
	h.save(t)
	h.assertCoverage(t)
	assert.NoError(t, checkHashes(t, c.members...), "check of hashes")
	h.persisted = persistedRequests(t, c)
	h.assertValid(t)
	return h
}
