package object

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// TestAcknowledgedWriteSurvivesEveryCut interrupts the coordinator of an unversioned conditional write at every
// combination of points, one for each replica. If the write fails, the client repeats it at another node. Once it is
// acknowledged, it must survive each of the events that discard or resolve proposals.
func TestAcknowledgedWriteSurvivesEveryCut(t *testing.T) {
	for _, tc := range []struct {
		name    string
		mutants []string
		play    func(*versionCluster) error
	}{
		{
			name:    "version during enabling",
			play:    playVersionDuringEnabling,
			mutants: []string{"conditional: a write is acknowledged before it is stored"},
		},
		{name: "version after enabling", play: playVersionAfterEnabling},
	} {
		for _, mutant := range withControl(sched.MutantsToTest(tc.mutants...)) {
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
// at most the fast proposal, Accept and the decision.
func allCuts() (all [][3]int) {
	counts := []int{0, 1, 2, 3}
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
	c.atPreviousLevel = sched.MutantsBuilt // the mutants act like the coordinators of earlier versions

	for _, n := range c.nodes { // also opens the connections
		n.writes("k", "old")
	}
	c.Run(time.Second)
	return c
}

// newRepeatableWrite returns a request that replaces the current content of the key "k" with "first".
func (c *versionCluster) newRepeatableWrite() func(context.Context, *Store) error {
	condition := Condition{ETag: c.a.head("").ETag, RequestID: []byte("request")}
	return func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, plainBucket, "k", []byte("first"), WriteOptions{Condition: condition})
		return err
	}
}

// mustEndUnknown runs a write whose outcome must be unknown.
func (n *testNode) mustEndUnknown(write func(context.Context, *Store) error) {
	n.c.T.Helper()
	if err := n.do(write); !errors.Is(err, quorum.ErrUnknown) {
		n.c.T.Errorf("the write returned %v, want an unknown outcome", err)
	}
}

// acknowledgeDespiteCuts returns a cluster that has acknowledged the replacement of "old" with "first" in the key "k".
func acknowledgeDespiteCuts(t *testing.T, mutant string, cuts [3]int) *versionCluster {
	c := newClusterWithOldObject(t, mutant)
	write := c.newRepeatableWrite()
	for i, n := range c.nodes {
		c.inject(requestFault{from: c.a, to: n.Name[:1], method: paxosMethod, first: cuts[i] + 1})
	}
	if c.a.do(write) != nil {
		c.b.must(write)
	}
	c.Run(time.Second)
	return c
}

// A version is written before the pending writes have been completed, and then a is lost.
func playVersionDuringEnabling(c *versionCluster) error {
	c.setVersioning(bucket.Versioned)
	c.c.writes("k", "second")
	c.isolate(c.a)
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
	deliver := c.inject(requestFault{from: c.a, to: "ab", method: paxosMethod, first: 3, holds: true})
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

// An unversioned write is decided without c, and its coordinator fails. Once another request has found it, it must
// survive a version that overlaps the enabling of versioning, and the loss of a.
func TestFoundWriteSurvivesEnabling(t *testing.T) {
	const proposed = "conditional: a read returns a version that is only proposed"
	for _, tc := range []struct {
		name, mutant string
		// unaware names the replicas that miss the decision, and unread the one that the second request cannot read.
		unaware, unread string
		repeats         bool
	}{
		{name: "read of proposals", mutant: proposed, unaware: "ab", unread: "c"},
		{name: "retry on proposals", mutant: proposed, unaware: "b", unread: "c", repeats: true},
		{
			name:    "retry on one row",
			mutant:  "conditional: a retry finds a single copy",
			unaware: "b",
			unread:  "b",
			repeats: true,
		},
	} {
		for _, mutant := range withControl(sched.MutantsToTest(tc.mutant)) {
			t.Run(tc.name, func(t *testing.T) {
				c := newClusterWithOldObject(t, mutant)
				for _, n := range c.nodes { // the mutants lose the write only with the coordinators of earlier versions
					n.tables.StoreLocallyFirstForTest()
				}
				request := c.newRepeatableWrite()
				reconnect := c.inject(requestFault{from: c.a, to: "c", method: paxosMethod})
				deliver := c.inject(requestFault{from: c.a, to: tc.unaware, method: paxosMethod, first: 3})
				c.a.mustEndUnknown(request)
				c.Run(time.Second)
				reconnect()
				deliver()

				if !tc.repeats {
					request = revealByRead
				}
				c.inject(requestFault{from: c.a, to: tc.unread, method: fetchMethod})
				c.a.must(func(ctx context.Context, s *Store) error {
					defer c.isolate(c.a) // before its read repair
					return request(ctx, s)
				})
				c.Run(time.Minute)

				if broken := playVersionDuringEnabling(c); (broken != nil) != (mutant != "") {
					t.Errorf("mutant %q: the broken promise is: %v", mutant, broken)
				}
			})
		}
	}
}

// Only a learns of a decision. Repair brings the row to the others, but a is lost before they have copied its event.
func TestRepairedConditionalWriteHasEvent(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("revert: a repaired conditional write has no event") {
		c := newClusterWithOldObject(t, mutant)
		c.setBucket(bucket.Unversioned, versionConsumer)
		c.inject(c.loseDecisions("bc"))
		c.a.mustEndUnknown(c.newRepeatableWrite())
		c.isolate(c.a)
		before := c.b.changes(versionConsumer)

		row, err := c.a.store.rows.Objects.EncodeRow([]byte("k"), c.a.rows().objects["k"])
		if err != nil {
			t.Fatal(err)
		}
		c.b.update(func(open func([]byte) *replica.Tx) error {
			_, err := open(model.PartitionKeyOf(testBucket)).MergeFrom(replica.AntiEntropy, []replica.Row{row})
			return err
		})
		if after := c.b.changes(versionConsumer); (after == before) != (mutant != "") {
			t.Errorf("mutant %q: the events are %q", mutant, after)
		}
	}
}
