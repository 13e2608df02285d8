package robustness

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

// TestChecksCanFail gives each check one defect that it must find.
func TestChecksCanFail(t *testing.T) {
	h := run(t, workloads["EtcdPut"], func(*testing.T, *cluster) {})
	require.False(t, t.Failed(), "the unaltered history must be valid")

	t.Run("Linearizability", func(t *testing.T) {
		alterRead(t, h, func(revision, _ int64) bool { return revision == 0 })
		require.Equal(t, validate.Failure, h.validate(t).Linearization.Status)
	})
	t.Run("SerializableReads", func(t *testing.T) {
		alterRead(t, h, func(revision, current int64) bool { return 0 < revision && revision < current })
		require.Equal(t, validate.Failure, h.validate(t).Serializable.Status)
	})
	t.Run("Watches", func(t *testing.T) {
		dropEvent(t, h)
		require.Equal(t, validate.Failure, h.validate(t).Watch.Status)
	})
	t.Run("Hashes", func(t *testing.T) {
		// Members of two clusters, with different values at the same revision.
		var members []*member
		for _, name := range []string{"x", "y"} {
			m := startCluster(t, name).members[0]
			_, err := m.client.Put(t.Context(), "key", name)
			require.NoError(t, err)
			members = append(members, m)
		}
		require.ErrorContains(t, checkHashes(t, members...), "hash mismatch")
	})
}

// alterRead changes a value in the response to one read, until the test ends.
func alterRead(t *testing.T, h history, matches func(revision, current int64) bool) {
	for _, r := range h.reports {
		for _, operation := range r.KeyValue {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			if response.Range != nil && len(response.Range.KVs) > 0 && matches(request.Range.Revision, response.Revision) {
				override(t, &response.Range.KVs[0].Value, model.ToValueOrHash("never written"))
				return
			}
		}
	}
	t.Fatal("the history has no such read")
}

// dropEvent removes one event from the middle of a watch, until the test ends.
func dropEvent(t *testing.T, h history) {
	for _, r := range h.reports {
		for _, watch := range r.Watch {
			var batches []*[]model.WatchEvent
			for i := range watch.Responses {
				if events := &watch.Responses[i].Events; len(*events) > 0 {
					batches = append(batches, events)
				}
			}
			if len(batches) >= 3 {
				override(t, batches[1], (*batches[1])[1:])
				return
			}
		}
	}
	t.Fatal("the history has no watch with three batches of events")
}

func override[T any](t *testing.T, target *T, value T) {
	original := *target
	*target = value
	t.Cleanup(func() { *target = original })
}
