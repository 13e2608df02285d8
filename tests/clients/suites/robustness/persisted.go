package robustness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/robustness/model"
)

// The parts of an exported log that the workloads cause: see log/src/recording/mod.rs.
type (
	line struct {
		Part     *struct{}
		Commands []command
	}
	command struct {
		From    *struct{ Do command }
		As      *identified
		Txn     *txn
		Lease   *lease
		Compact *model.CompactRequest
	}
	identified struct {
		ID string
		Do command
	}
	txn struct {
		If         []condition
		Then, Else []json.RawMessage
	}
	condition struct {
		Range, Result string
		Target        struct{ Version, Modified int64 }
	}
	step struct {
		Put    *struct{ Key, Value, Lease string }
		Delete string
	}
	lease struct {
		ID     string
		Change json.RawMessage
	}
)

// persistedRequests returns the requests in the log, also the refused ones. All members must have the same.
func persistedRequests(t *testing.T, c *cluster) []model.EtcdRequest {
	requests := toRequests(t, exportLog(t, c.members[0]))
	for _, m := range c.members[1:] {
		require.Equal(t, requests, toRequests(t, exportLog(t, m)), "logs of %s and %s", c.members[0].name, m.name)
	}
	return requests
}

// exportLog waits for the whole log: a member that received a checkpoint fetches earlier commands later.
func exportLog(t *testing.T, m *member) (commands []command) {
	waitFor(t, "the whole log of "+m.name, func(ctx context.Context) error {
		var stderr strings.Builder
		export := exec.CommandContext(ctx, program, "log", "export", "-d", m.dataDir())
		export.Stderr = &stderr
		output, err := export.Output()
		if err != nil {
			return fmt.Errorf("%w: %s", err, stderr.String())
		}
		commands = nil
		for text := range bytes.Lines(output) {
			var batch line
			require.NoError(t, json.Unmarshal(text, &batch), "cannot parse %s", text)
			if batch.Part != nil {
				return errors.New("its beginning is missing")
			}
			commands = append(commands, batch.Commands...)
		}
		return nil
	})
	return commands
}

// toRequests omits the commands that etcd's model does not have, such as those about members.
func toRequests(t *testing.T, commands []command) (requests []model.EtcdRequest) {
	executed := map[string]bool{}
	var add func(command)
	add = func(c command) {
		switch {
		case c.From != nil:
			add(c.From.Do)
		// A retry can be in the log again under the same id, and is not executed again.
		case c.As != nil && !executed[c.As.ID]:
			executed[c.As.ID] = true
			add(c.As.Do)
		case c.Txn != nil:
			requests = append(requests, c.Txn.toRequest(t))
		case c.Lease != nil:
			requests = append(requests, c.Lease.toRequest(t))
		case c.Compact != nil:
			requests = append(requests, model.EtcdRequest{Type: model.Compact, Compact: c.Compact})
		}
	}
	for _, c := range commands {
		add(c)
	}
	return requests
}

func (x txn) toRequest(t *testing.T) model.EtcdRequest {
	request := model.TxnRequest{OperationsOnSuccess: toWrites(t, x.Then), OperationsOnFailure: toWrites(t, x.Else)}
	for _, c := range x.If {
		require.Equal(t, "equal", c.Result, "the model has no other comparison")
		request.Conditions = append(request.Conditions, model.EtcdCondition{
			Key: singleKey(t, c.Range), ExpectedVersion: c.Target.Version, ExpectedRevision: c.Target.Modified,
		})
	}
	return model.EtcdRequest{Type: model.Txn, Txn: &request}
}

// toWrites omits reads: the log has only a mark for them, and the checks replay only writes.
func toWrites(t *testing.T, steps []json.RawMessage) (writes []model.EtcdOperation) {
	for _, text := range steps {
		if string(text) == `"read"` {
			continue
		}
		var s step
		require.NoError(t, json.Unmarshal(text, &s), "cannot parse the step %s", text)
		switch {
		case s.Put != nil:
			put := model.PutOptions{Key: s.Put.Key, Value: model.ToValueOrHash(s.Put.Value), LeaseID: leaseID(t, s.Put.Lease)}
			writes = append(writes, model.EtcdOperation{Type: model.PutOperation, Put: put})
		case s.Delete != "":
			deletion := model.DeleteOptions{Key: singleKey(t, s.Delete)}
			writes = append(writes, model.EtcdOperation{Type: model.DeleteOperation, Delete: deletion})
		default:
			t.Fatalf("the model has no step like %s", text)
		}
	}
	return writes
}

func (l lease) toRequest(t *testing.T) model.EtcdRequest {
	id := leaseID(t, l.ID)
	if string(l.Change) == `"revoke"` {
		return model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &model.LeaseRevokeRequest{LeaseID: id}}
	}
	require.Contains(t, string(l.Change), `"grant"`, "the model has no other change of a lease")
	return model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: id}}
}

func leaseID(t *testing.T, hex string) int64 {
	if hex == "" {
		return 0
	}
	id, err := strconv.ParseUint(hex, 16, 64)
	require.NoError(t, err)
	return int64(id)
}

func singleKey(t *testing.T, keyRange string) string {
	start, end, _ := strings.Cut(keyRange, ",")
	require.Equal(t, start+"%00", end, "the model compares and deletes only single keys")
	key, err := url.PathUnescape(start)
	require.NoError(t, err)
	return key
}
