package robustness

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// A fault disturbs a cluster under traffic, and returns when all members run again.
type fault func(*testing.T, *cluster)

var faults = map[string]fault{
	"KillLeader":      func(t *testing.T, c *cluster) { kill(t, c, c.leader(t)) },
	"KillFollower":    func(t *testing.T, c *cluster) { kill(t, c, c.follower(t)) },
	"KillAll":         killAll,
	"PauseLeader":     pauseLeader,
	"StopLeader":      stopLeader,
	"IsolateLeader":   func(t *testing.T, c *cluster) { isolate(t, c, c.leader(t)) },
	"IsolateFollower": func(t *testing.T, c *cluster) { isolate(t, c, c.follower(t)) },
	"MoveLeader":      moveLeader,
	"ReplaceLeader":   func(t *testing.T, c *cluster) { replace(t, c, c.leader(t)) },
	"ReplaceFollower": replaceLostFollower,
}

func kill(t *testing.T, c *cluster, m *member) {
	m.signal(t, syscall.SIGKILL)
	m.awaitExit(t)
	awaitTraffic(t, c.without(m))
	c.restart(t, m)
}

func killAll(t *testing.T, c *cluster) {
	for _, m := range c.members {
		m.signal(t, syscall.SIGKILL)
	}
	for _, m := range c.members {
		m.awaitExit(t)
	}
	c.restart(t, c.members...)
}

func pauseLeader(t *testing.T, c *cluster) {
	leader := c.leader(t)
	leader.signal(t, syscall.SIGSTOP)
	awaitTraffic(t, c.without(leader))
	leader.signal(t, syscall.SIGCONT)
}

func stopLeader(t *testing.T, c *cluster) {
	leader := c.leader(t)
	leader.signal(t, syscall.SIGTERM)
	require.Zero(t, leader.awaitExit(t), "exit status of %s", leader.name)
	awaitTraffic(t, c.without(leader))
	c.restart(t, leader)
}

func isolate(t *testing.T, c *cluster, m *member) {
	t.Logf("isolating %s", m.name)
	c.network.isolated.Store(m)
	defer c.network.isolated.Store(nil)
	awaitTraffic(t, c.without(m))

	// This also fails if the members bypass the proxies.
	ctx, cancel := context.WithTimeout(t.Context(), electionTimeout)
	defer cancel()
	_, err := m.client.Get(ctx, "probe")
	require.Error(t, err, "%s served a linearizable read while it was isolated", m.name)
}

// moveLeader makes each member the leader, twice.
func moveLeader(t *testing.T, c *cluster) {
	for turn := range 2 * len(c.members) {
		successor := c.members[turn%len(c.members)]
		waitFor(t, "a handover to "+successor.name, func(ctx context.Context) error {
			_, err := c.leader(t).client.MoveLeader(ctx, successor.id.Load())
			if err == nil && c.leader(t) != successor {
				return errors.New("another member leads")
			}
			return err
		})
		time.Sleep(200 * time.Millisecond)
	}
}

func replaceLostFollower(t *testing.T, c *cluster) {
	follower := c.follower(t)
	follower.signal(t, syscall.SIGKILL)
	replace(t, c, follower)
}

// replace removes a member, and adds one without data at the same addresses.
func replace(t *testing.T, c *cluster, m *member) {
	t.Logf("replacing %s", m.name)
	remaining, removedID := c.without(m), m.id.Load()
	waitFor(t, "the removal of "+m.name, func(ctx context.Context) error {
		_, err := remaining[0].client.MemberRemove(ctx, removedID)
		return ignore(err, rpctypes.ErrMemberNotFound)
	})
	m.awaitExit(t)
	require.NoError(t, os.Rename(m.dataDir(), m.dataDir()+".removed"))
	awaitTraffic(t, remaining)

	waitFor(t, "the addition of "+m.name, func(ctx context.Context) error {
		_, err := remaining[0].client.MemberAdd(ctx, []string{m.peerURL()})
		return ignore(err, rpctypes.ErrPeerURLExist)
	})
	c.start(t, "existing", m)
	require.NotEqual(t, removedID, m.id.Load(), "id of the new member")
}

// ignore drops the error that a retry gets if an earlier attempt took effect.
func ignore(err, duplicate error) error {
	if errors.Is(err, duplicate) {
		return nil
	}
	return err
}
