package robustness

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
)

const linearizationTimeout = 5 * time.Minute

// A history has what the clients of a run observed, and what the members persisted.
type history struct {
	workload  workload
	reports   []report.ClientReport
	persisted []model.EtcdRequest
}

// checkHashes compares the members by HashKV.
func checkHashes(t *testing.T, members ...*member) error {
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	return client.CheckEndOfTestHashKV(ctx, asE2E(members...))
}

// validate checks linearizability, the guarantees of watches, and serializable reads.
func (h history) validate(t *testing.T) validate.RobustnessResult {
	config := validate.Config{ExpectRevisionUnique: h.workload.traffic.ExpectUniqueRevision()}
	return validate.ValidateAndReturnVisualize(zaptest.NewLogger(t), config, h.reports, h.persisted, linearizationTimeout)
}

// assertValid requires the success of each check, since a skipped one reports no error.
func (h history) assertValid(t *testing.T) {
	result := h.validate(t)
	for name, check := range map[string]validate.Result{
		"assumptions":        result.Assumptions,
		"linearizability":    result.Linearization.Result,
		"watches":            result.Watch,
		"serializable reads": result.Serializable,
	} {
		if check.Status == validate.Unknown {
			t.Errorf("check of %s: skipped", name)
		} else if check.Status != validate.Success {
			t.Errorf("check of %s: %v", name, check)
		}
	}
}

// assertCoverage requires input for each check, since the checks ignore failed reads and empty watches.
func (h history) assertCoverage(t *testing.T) {
	var writes, reads, pastReads, events int
	failures := map[string]int{}
	for _, r := range h.reports {
		events += r.WatchEventCount()
		for _, operation := range r.KeyValue {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			switch {
			case response.Error != "":
				failures[response.Error]++
			case response.Range != nil && request.Range.Revision != 0:
				pastReads++
			case response.Range != nil:
				reads++
			case response.Txn != nil && !request.IsRead():
				writes++
			}
		}
	}
	t.Logf("recorded %d writes, %d reads, %d reads at a revision, %d events", writes, reads, pastReads, events)
	assert.Positive(t, writes, "writes")
	assert.Positive(t, reads, "reads")
	assert.Positive(t, events, "events")
	if h.workload.readsPast {
		assert.Positive(t, pastReads, "reads at a revision")
	}
	for failure, count := range failures {
		t.Logf("%d requests failed: %s", count, failure)
		assert.NotContains(t, failure, "Unimplemented")
	}
}

// save writes what the clients observed to report/, in the format of etcd's tools.
func (h history) save(t *testing.T) {
	detail := report.TrafficDetail{ExpectUniqueRevision: h.workload.traffic.ExpectUniqueRevision()}
	saved, err := report.NewTestReport(zap.NewNop(), "report", nil, &detail)
	require.NoError(t, err)
	saved.SetClientReports(h.reports)
	require.NoError(t, saved.SaveEtcdData())
}
