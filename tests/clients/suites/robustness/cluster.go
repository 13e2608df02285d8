package robustness

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
)

const (
	electionTimeout = 500 * time.Millisecond
	attemptTimeout  = 10 * time.Second
	waitTimeout     = time.Minute
)

// A cluster has its data and logs in the working directory.
type cluster struct {
	members []*member
	network network
}

func startCluster(t *testing.T, names ...string) *cluster {
	c := &cluster{}
	for _, name := range names {
		m := newMember(name)
		c.members = append(c.members, m)
		c.network.startProxy(t, m)
	}
	c.start(t, "new", c.members...)
	return c
}

// start starts members with this --initial-cluster-state, and waits until they vote.
func (c *cluster) start(t *testing.T, state string, members ...*member) {
	var peers []string
	for _, m := range c.members {
		peers = append(peers, m.name+"="+m.peerURL())
	}
	for _, m := range members {
		m.start(t, strings.Join(peers, ","), state)
	}
	for _, m := range members {
		m.awaitRevision(t, 1)
		waitFor(t, m.name+" to be healthy", m.checkHealth)
	}
}

// restart starts members with their first command line.
func (c *cluster) restart(t *testing.T, members ...*member) { c.start(t, "new", members...) }

func (c *cluster) without(excluded *member) []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m == excluded })
}

func (c *cluster) leader(t *testing.T) (leader *member) {
	waitFor(t, "a leader", func(ctx context.Context) error {
		for _, leader = range c.members {
			status, err := leader.client.Status(ctx, leader.EndpointsGRPC()[0])
			if err != nil || status.Leader == status.Header.MemberId {
				return err
			}
		}
		return errors.New("no member leads")
	})
	return leader
}

func (c *cluster) follower(t *testing.T) *member { return c.without(c.leader(t))[0] }

// asE2E returns members in the form that etcd's checks take.
func asE2E(members ...*member) *e2e.EtcdProcessCluster {
	result := &e2e.EtcdProcessCluster{}
	for _, m := range members {
		result.Procs = append(result.Procs, m)
	}
	return result
}

// waitFor retries an attempt until it succeeds.
func waitFor(t *testing.T, what string, attempt func(context.Context) error) {
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(t.Context(), attemptTimeout)
		err := attempt(ctx)
		cancel()
		if err == nil {
			return
		}
		if time.Since(start) > waitTimeout {
			t.Fatalf("timed out after %v waiting for %s: %v", waitTimeout, what, err)
		}
	}
}
