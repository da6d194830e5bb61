package object

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// TestAcknowledgedWriteSurvivesEveryCut interrupts the coordinator of an unversioned conditional write at every
// combination of points, one for each replica. If the write fails, the client repeats it at another node. Once it is
// acknowledged, it must survive each of the events that discard or resolve proposals.
func TestAcknowledgedWriteSurvivesEveryCut(t *testing.T) {
	const proposed = "conditional: a proposal of a quorum is acknowledged"
	for _, tc := range []struct {
		name    string
		mutants []string
		play    func(*versionCluster) error
	}{
		{name: "version during enabling", mutants: []string{proposed}, play: playVersionDuringEnabling},
		{name: "version after enabling", mutants: []string{proposed}, play: playVersionAfterEnabling},
	} {
		for _, mutant := range sched.MutantsToTest(tc.mutants...) {
			t.Run(tc.name, func(t *testing.T) {
				var broken []string
				for _, cuts := range allCuts() {
					if err := tc.play(acknowledgeDespiteCuts(t, mutant, cuts)); err != nil {
						broken = append(broken, fmt.Sprintf("%v: %v", cuts, err))
					}
				}
				if (broken != nil) != (mutant != "") {
					t.Errorf("mutant %q: the broken promises are: %q", mutant, broken)
				}
			})
		}
	}
}

// allCuts returns the combinations of how many Paxos requests of a write reach each of three replicas. The requests are
// at most the fast proposal, Accept, the decision, and the decision with its rows.
func allCuts() (all [][3]int) {
	counts := []int{0, 2, 3, 4, 1}[:testtier.Repetitions(4, 5)]
	for _, a := range counts {
		for _, b := range counts {
			for _, c := range counts {
				all = append(all, [3]int{a, b, c})
			}
		}
	}
	return all
}

// newClusterWithOldObject returns a cluster whose unversioned bucket has the content "old" in the key "k".
func newClusterWithOldObject(t *testing.T, mutant string) *versionCluster {
	cluster := newClusterOf(t, 66, 0, flat(), table.GCConfig{}, mutant)
	c := &versionCluster{testCluster: cluster, a: cluster.nodes[0], b: cluster.nodes[1], c: cluster.nodes[2]}
	for _, n := range c.nodes { // also opens the connections
		n.writes("k", "old")
	}
	c.Run(time.Second)
	return c
}

// acknowledgeDespiteCuts returns a cluster that has acknowledged the replacement of "old" with "first" in the key "k".
func acknowledgeDespiteCuts(t *testing.T, mutant string, cuts [3]int) *versionCluster {
	c := newClusterWithOldObject(t, mutant)
	var old Info
	c.a.must(func(ctx context.Context, s *Store) (err error) {
		old, err = s.Head(ctx, testBucket, "k", "")
		return err
	})
	write := func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, plainBucket, "k", []byte("first"),
			WriteOptions{Condition: Condition{ETag: old.ETag, RequestID: []byte("request")}})
		return err
	}

	for i, n := range c.nodes {
		c.inject(requestFault{from: c.a, to: n.Name[:1], method: paxosMethod, first: cuts[i] + 1})
	}
	if c.a.do(write) != nil {
		c.b.must(write)
	}
	c.Run(time.Second)
	return c
}

// A version is written before the pending writes have been completed. Until anti-entropy has run, the null version may
// have a single copy.
func playVersionDuringEnabling(c *versionCluster) error {
	c.setVersioning(bucket.Versioned)
	c.c.writes("k", "second")

	for _, peer := range []*testNode{c.a, c.b} {
		c.c.must(func(ctx context.Context, s *Store) error {
			_, err := s.tables.Repairer.Sync(ctx, peer.ID, []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
				migration.SourceRequirement{}, func(context.Context, int) error { return nil })
			return err
		})
	}
	return c.c.expectVersion(NullVersion, "first")
}

// The listing that completes the pending writes does not hear from b. A version follows, and then a is lost.
func playVersionAfterEnabling(c *versionCluster) error {
	c.setVersioning(bucket.Versioned)
	reconnect := c.inject(requestFault{from: c.c, to: "b", method: "table.list"})
	c.c.must(func(ctx context.Context, s *Store) error {
		return FinishConditionalWrites(ctx, s.tables, s.rows, testBucket, nil)
	})
	reconnect()

	c.c.writes("k", "second")
	c.isolate(c.a)
	return c.c.expectVersion(NullVersion, "first")
}

// A version erases a decided write before any replica has learned it. The write succeeds, and becomes the null version.
func TestDecidedWriteIsStoredBehindVersion(t *testing.T) {
	c := newClusterWithOldObject(t, "")
	c.inject(requestFault{from: c.a, to: "c", method: paxosMethod})
	c.inject(requestFault{from: c.a, to: "ab", method: paxosMethod, first: 3, last: 3})
	deliver := c.inject(requestFault{from: c.a, to: "ab", method: paxosMethod, first: 4, holds: true})
	c.err = errRunning
	c.a.Env.Go("write", func() {
		_, c.err = putWith(c.a.Env.Background(), c.a.store, plainBucket, "k", []byte("first"),
			WriteOptions{Condition: Condition{ETag: "*"}})
	})
	c.Run(time.Second)

	c.setVersioning(bucket.Versioned)
	c.c.writes("k", "second")
	deliver()
	c.Run(time.Second)
	c.requireSuccess()

	c.isolate(c.a)
	if err := c.c.expectVersion(NullVersion, "first"); err != nil {
		t.Error(err)
	}
}
