package table

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// awaitLease waits for the lease of a node, and returns how many round trips that took.
func (c *testCluster) awaitLease(n *testNode) (trips int, err error) {
	c.T.Helper()
	trips = c.do(n, func(ctx context.Context) { err = n.tables.AwaitLease(ctx) })
	return trips, err
}

// revoke marks a row dead at a majority of the voters, through n.
func (c *testCluster) revoke(n *testNode, sort string) {
	c.T.Helper()
	c.do(n, func(ctx context.Context) {
		row, err := n.lists.EncodeRow([]byte(sort), mark{Stamp: 2, Dead: true})
		if err == nil {
			_, err = n.tables.WriteOne(ctx, Write{
				Subject: "row",
				PK:      replica.GlobalPK(),
				Global:  true,
				Items:   []WriteItem{{With: []replica.Row{row}}},
			})
		}
		if err != nil {
			c.T.Error(err)
		}
	})
}

// The lease never expires in an idle cluster.
func TestIdleLeaseNeverExpires(t *testing.T) {
	c := newTestCluster(t, 1, true)
	c.openConnections()
	for range 20 {
		if err := c.Sched.Run(3700 * time.Millisecond); err != nil {
			t.Fatal(err)
		}
		for _, n := range c.nodes {
			if trips, err := c.awaitLease(n); err != nil || trips != 0 {
				t.Errorf("%s: %v after %d round trips", n.Name, err, trips)
			}
		}
	}
}

// A heartbeat carries the digest of all global rows without reading any row.
func TestHeartbeatCoversAllRows(t *testing.T) {
	c := newTestCluster(t, 4, true)
	n, rows := c.nodes[0], marks{}
	for i := range 300 {
		rows[fmt.Sprint("key ", i)] = mark{Stamp: 1}
	}
	c.mergeRows(n, n.lists, replica.GlobalPK(), rows)
	err := n.store.View(func(r kv.Reader) error {
		scope, want := n.tables.Store.MerkleView(r), merkle.Digest{}
		for _, at := range n.tables.Store.GlobalRanges() {
			want = want.Add(scope.Digest(at))
		}
		if got := n.tables.Store.GlobalDigest(r); got != want || got.Rows != int64(len(rows)) {
			t.Errorf("%v, want %v", got, want)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// A node is partitioned away while the others revoke a key. It accepts the key for at most LeaseDuration, and
// after reconnecting it learns of the revocation before it accepts any request. With an unlimited lease it
// would still accept the key.
func TestRevocationIsBounded(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("global lease: endless") {
		c := newTestCluster(t, 2, true, mutant)
		for _, n := range c.nodes {
			c.mergeRows(n, n.lists, replica.GlobalPK(), marks{"key": {Stamp: 1}})
		}
		c.openConnections()
		cut, other := c.nodes[0], c.nodes[1]
		if err := c.Model.Isolate("a"); err != nil {
			t.Fatal(err)
		}
		c.revoke(other, "key")
		acts := func() bool {
			_, err := c.awaitLease(cut)
			if err != nil && !errors.Is(err, quorum.ErrUnavailable) {
				t.Errorf("refused with %v, want unavailable", err)
			}
			return err == nil && !c.localRows(cut, cut.lists, replica.GlobalPK())["key"].Dead
		}
		if !acts() {
			t.Error("it refuses at once")
		}
		if err := c.Sched.Run(LeaseDuration); err != nil {
			t.Fatal(err)
		}
		if got := acts(); got != (mutant != "") {
			t.Errorf("mutant %q: after the lease it acts on what was revoked: %v", mutant, got)
		}
		if err := c.Model.EndIsolation("a"); err != nil {
			t.Fatal(err)
		}
		if mutant != "" {
			continue
		}
		for back, n := false, 0; !back; n++ {
			if n == 600 {
				_, err := c.awaitLease(cut)
				t.Fatalf("a minute later: %v", err)
			}
			if acts() {
				t.Error("back, and acts on what was revoked")
			}
			c.do(cut, func(context.Context) { cut.tables.endpoint.Preconnect(other.Env.Self()) })
			_, err := c.awaitLease(cut)
			back = err == nil
			if err := c.Sched.Run(100 * time.Millisecond); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A request waits for the renewal of a lease that has just expired. Later requests wait for a shorter time,
// while the node connects to the voters.
func TestRequestsWaitForExpiredLease(t *testing.T) {
	c := newTestCluster(t, 3, true)
	c.openConnections()
	if err := c.Sched.Run(2 * time.Second); err != nil {
		t.Fatal(err)
	}
	n := c.nodes[0]
	if err := c.Model.Isolate("a"); err != nil {
		t.Fatal(err)
	}
	if err := c.Sched.Run(LeaseDuration); err != nil {
		t.Fatal(err)
	}
	start := c.Sched.Now()
	if _, err := c.awaitLease(n); !errors.Is(err, quorum.ErrUnavailable) {
		t.Errorf("when the lease is over: %v", err)
	}
	if took := c.Sched.Now() - start; took < leaseWait/2 || took > leaseWait {
		t.Errorf("refused after %v, want not much less than %v", took, leaseWait)
	}
	start = c.Sched.Now()
	if _, err := c.awaitLease(n); err == nil || !strings.Contains(err.Error(), "2 of 3 replicas needed") {
		t.Errorf("later: %v", err)
	}
	if took := c.Sched.Now() - start; took > leaseRetry {
		t.Errorf("later: refused after %v, want at most %v", took, leaseRetry)
	}
	c.Model.ClearFaults()
	if err := c.Sched.Run(leaseRetry); err != nil {
		t.Fatal(err)
	}
	if trips, err := c.awaitLease(n); err != nil || trips > 8 {
		t.Errorf("healed: %v after %d round trips, want the voters to be asked", err, trips)
	}
}

// A voter does not count toward the lease if its store is not in sync or if it has a newer layout.
func TestLeaseIgnoresIneligibleVoters(t *testing.T) {
	for _, guard := range []migration.Guard{{Newest: 1, Replacement: true}, {Newest: 2, Synced: 2}} {
		c := newTestCluster(t, 4, true)
		n := c.nodes[0]
		for i, other := range c.nodes {
			g := migration.Guard{Newest: 1, Synced: 1}
			if i > 0 {
				g = guard
			}
			c.do(other, func(ctx context.Context) {
				err := other.store.Update(ctx, func(w kv.Writer) error { g.Put(w); return nil })
				if err != nil {
					t.Error(err)
				}
			})
		}
		for _, other := range c.nodes[1:] {
			c.do(n, func(context.Context) { n.tables.endpoint.Preconnect(other.Env.Self()) })
		}
		if err := c.Sched.Run(2 * LeaseDuration); err != nil {
			t.Fatal(err)
		}
		if _, err := c.awaitLease(n); !errors.Is(err, quorum.ErrUnavailable) {
			t.Errorf("voters with %+v: %v", guard, err)
		}
	}
}
