package object

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
)

// keyHistory holds the rows of three successive writes of the key "k", for delivery to single replicas.
type keyHistory struct {
	object    []replica.Row // an unversioned object with the content "old"
	tombstone []replica.Row // its deletion
	version   []replica.Row // the object row of a later write with versioning
	written   model.Version // the state in object
}

func (c *testCluster) newKeyHistory() keyHistory {
	c.T.Helper()
	a := c.nodes[0]
	object := model.Version{ID: VersionID{1}, Stamp: a.now(), State: model.StateComplete, Size: 3, Inline: true}
	tombstone := model.Version{ID: VersionID{2}, Stamp: a.now(), State: model.StateMarker}

	// The version stays above a watermark that a test sets right away.
	version := object
	version.ID = VersionID{3}
	version.Stamp = a.now().Add(30 * time.Second)
	version.Versioning = bucket.Versioned
	return keyHistory{
		object:    a.batch("k", object, []byte("old")),
		tombstone: a.batch("k", tombstone, nil),
		version:   a.batch("k", version, []byte("new")),
		written:   object,
	}
}

// receive merges batches of rows as if they came from the source of a copy.
func (n *testNode) receive(batches ...[]replica.Row) {
	n.c.T.Helper()
	for _, rows := range batches {
		n.deliverRows(replica.Bootstrap, rows)
	}
}

// purgeAlone moves a node's purge mark to the present, and purges its tombstones.
func (n *testNode) purgeAlone() {
	n.c.T.Helper()
	now := n.now()
	n.must(func(ctx context.Context, _ *Store) error {
		return n.tables.Store.AdoptPurgeMark(ctx, model.HashPrefixOf(testBucket), now)
	})
}

// holdsOldObject reports whether a node has the object of a keyHistory, in its object row or as the null version.
func (n *testNode) holdsOldObject(h keyHistory) bool {
	rows := n.rows()
	return slices.ContainsFunc(append(rows.versions, rows.objects["k"]), func(row model.ObjectRow) bool {
		return row.Winner.ID == h.written.ID && row.Winner.Exists()
	})
}

// An unversioned object is the null version, whichever of its key's writes a replica receives first or misses.
func TestUnversionedObjectIsNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: an unversioned object is not the null version",
		"versions: an overwritten object is discarded", "versions: a copy discards the overwritten object",
		"versions: a late object is discarded", "versions: an overwritten tombstone is discarded") {
		var problems []string
		check := func(name, want string, deliver func(n *testNode, h keyHistory)) {
			c := newClusterOf(t, 80, 0, flat(), quick(), mutant)
			defer c.Sched.Stop()
			h := c.newKeyHistory()
			for _, n := range c.nodes {
				deliver(n, h)
			}
			if got := c.nodes[0].version("k", NullVersion); got != want {
				problems = append(problems, fmt.Sprintf("%s: the null version is %q, want %q", name, got, want))
			}
		}

		check("current", "old", func(n *testNode, h keyHistory) { n.receive(h.object) })
		check("overwritten", "old", func(n *testNode, h keyHistory) { n.receive(h.object, h.version) })
		check("late", "old", func(n *testNode, h keyHistory) { n.receive(h.version, h.object) })
		check("missed deletion", "-", func(n *testNode, h keyHistory) {
			if n.receive(h.object); n != n.c.nodes[0] {
				n.receive(h.tombstone)
			}
			n.receive(h.version)
		})
		expectDetected(t, mutant, problems)
	}
}

// becomeReplacement marks a node's store as one that is not in sync.
func (n *testNode) becomeReplacement() {
	n.c.T.Helper()
	n.must(func(ctx context.Context, _ *Store) error {
		return n.local.Update(ctx, func(w kv.Writer) error {
			migration.Guard{Newest: 1, ReadFence: 1, Replacement: true}.Put(w)
			return nil
		})
	})
}

// copyWithEvent has a node copy another, and runs event after the given number of round trips of the session. It
// reports whether the copy had that many.
func (n *testNode) copyWithEvent(source *testNode, emergency bool, roundTrips int, event func()) (happened bool) {
	n.c.T.Helper()
	done := false
	pause := func(ctx context.Context, _ int) error {
		if roundTrips--; roundTrips != 0 {
			return nil
		}
		happened = true
		return n.Env.Sleep(ctx, 5*time.Second)
	}
	n.Env.Go("copy", func() {
		_, err := n.tables.TakeOver(n.Env.Background(), source.ID, []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
			migration.SourceRequirement{Fenced: 1, Synced: 1, Emergency: emergency}, pause)
		if done = true; err != nil {
			n.c.T.Error(err)
		}
	})

	n.c.await("the start of the copy", time.Minute, func() bool { return happened || done })
	if happened {
		event()
	}
	n.c.await("the copy", time.Minute, func() bool { return done })
	return happened
}

// copyRace is a state of two replicas, and an event that happens while one copies the other.
type copyRace struct {
	name         string
	setup, event func(source, copier *testNode, h keyHistory)
	wantObject   bool
	emergency    bool // the copier offers no rows, and so cannot make the source convert the object
}

var copyRaces = []copyRace{
	{
		name:       "the source converts the object",
		wantObject: true,
		setup:      func(source, _ *testNode, h keyHistory) { source.receive(h.object) },
		event:      func(source, _ *testNode, h keyHistory) { source.receive(h.version) },
	},
	{
		name:       "the copier converts the object first",
		wantObject: true,
		setup:      func(source, _ *testNode, h keyHistory) { source.receive(h.object); source.purgeAlone() },
		event:      func(_, copier *testNode, h keyHistory) { copier.receive(h.version) },
	},
	{
		name:       "the source converts the object later",
		wantObject: true,
		emergency:  true,
		setup: func(source, copier *testNode, h keyHistory) {
			source.receive(h.object)
			source.purgeAlone()
			copier.receive(h.object, h.version)
		},
		event: func(source, _ *testNode, h keyHistory) { source.receive(h.version) },
	},
	{
		name:  "the copier converts a purged object",
		setup: func(source, copier *testNode, h keyHistory) { copier.receive(h.object); source.purgeAlone() },
		event: func(_, copier *testNode, h keyHistory) { copier.receive(h.version) },
	},
	{
		name:       "the copier converts a deletion that no other replica ever had",
		wantObject: true,
		setup: func(source, copier *testNode, h keyHistory) {
			source.receive(h.object)
			source.purgeAlone()
			copier.receive(h.tombstone)
		},
		event: func(_, copier *testNode, h keyHistory) { copier.receive(h.version) },
	},
	{
		name:  "a restored store offers a purged object",
		setup: func(source, copier *testNode, h keyHistory) { copier.receive(h.version); source.purgeAlone() },
		event: func(_, copier *testNode, h keyHistory) { copier.deliverRows(replica.Unsynced, h.object) },
	},
	{
		name:  "the source purges the tombstone",
		setup: func(source, copier *testNode, h keyHistory) { copier.receive(h.object); source.receive(h.tombstone) },
		event: func(source, _ *testNode, _ keyHistory) { source.purgeAlone() },
	},
	{
		name:  "only the copier has the deletion of the null version",
		setup: func(source, _ *testNode, h keyHistory) { source.receive(h.object, h.version); source.purgeAlone() },
		event: func(_, copier *testNode, h keyHistory) {
			removed := h.written.AsNullVersion()
			removed.State, removed.Amended = model.StateRemoved, replica.Head{Stamp: copier.now(), ID: VersionID{4}}
			copier.update(func(open func([]byte) *replica.Tx) error {
				return copier.store.rows.Versions.Merge(open(model.PartitionKeyOf(testBucket)), model.NullSortKey("k"),
					model.ObjectRow{Winner: removed})
			})
		},
	},
}

// A copy ends with a live object and without a deleted one, at whichever of its messages the object moves to the row of
// the null version. These are counterexamples of sim/spec/versions.pml.
func TestConversionDuringCopy(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: a copy compares only once", "gc: a copy removes a converted row",
		"versions: a closed object becomes the null version", "gc: a copy outlives a purge",
		"gc: a copy undoes a recent change", "gc: what a deleted row hid stays away", "gc: a rolled-back store joins") {
		var problems []string
		for _, race := range copyRaces {
			for roundTrips, happened := 1, true; happened; roundTrips++ {
				c := newClusterOf(t, 81, 0, flat(), quick(), mutant)
				source := c.nodes[0]
				copier := c.nodes[1]
				h := c.newKeyHistory()
				source.receive(source.batch("other", h.written, []byte("any"))) // so that the copy has a row to pull
				race.setup(source, copier, h)
				copier.becomeReplacement()

				event := func() { race.event(source, copier, h) }
				happened = copier.copyWithEvent(source, race.emergency, roundTrips, event)
				if happened && copier.holdsOldObject(h) != race.wantObject {
					problems = append(problems, fmt.Sprintf("%s after %d round trips", race.name, roundTrips))
				}
				if mutant == "" {
					c.checkContentRows()
				}
				c.Sched.Stop()
			}
		}
		expectDetected(t, mutant, problems)
	}
}

// A replica that has missed the last step of a GC round copies another for a new layout. A stale store may copy it
// meanwhile, and needs either the tombstone or the watermark to learn of the deletion.
func TestReplicaInSyncKeepsTombstoneDuringCopy(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: a replica in sync removes rows in a copy") {
		var problems []string
		for roundTrips, happened := 1, true; happened; roundTrips++ {
			c := newClusterOf(t, 84, 0, flat(), quick(), mutant)
			source := c.nodes[0]
			copier := c.nodes[1]
			stale := c.nodes[2]
			h := c.newKeyHistory()
			source.purgeAlone()
			copier.receive(h.tombstone)
			stale.receive(h.object)
			stale.becomeReplacement()

			happened = copier.copyWithEvent(source, false, roundTrips, func() {
				stale.copyWithEvent(copier, false, 0, nil)
			})
			if happened && stale.holdsOldObject(h) {
				problems = append(problems, fmt.Sprintf("the object survives after %d round trips", roundTrips))
			}
			c.Sched.Stop()
		}
		expectDetected(t, mutant, problems)
	}
}

// A replica has missed a deletion, and the tombstone moves to the row of the null version during a GC round. The round
// must deliver it all the same, because anti-entropy may not run again before the purge.
func TestConversionDuringRound(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: a round compares only once") {
		var problems []string
		for delay := time.Duration(0); delay < 16*roundTrip; delay += roundTrip {
			c := newClusterOf(t, 82, 0, flat(), quick(), mutant)
			coordinator := c.nodes[0]
			lagging := c.nodes[2]
			h := c.newKeyHistory()
			coordinator.receive(h.tombstone)
			c.nodes[1].receive(h.tombstone)
			lagging.receive(h.object)

			coordinator.Jobs.Find(repair.AntiEntropyJob).Pause()
			coordinator.tables.Start()
			c.await("the round", 10*time.Minute, func() bool { return coordinator.tables.Store.GCStepCount() > 0 })
			c.Run(delay)
			coordinator.receive(h.version)
			c.Run(5 * time.Second)

			if lagging.gcState().Watermark == 0 {
				t.Fatal("the round has not ended")
			}
			if lagging.holdsOldObject(h) {
				problems = append(problems, fmt.Sprintf("a write after %v leaves the deleted object", delay))
			}
			c.Sched.Stop()
		}
		expectDetected(t, mutant, problems)
	}
}

// The coordinator of a version's deletion fails before it updates the object row, and the job runs only after a purge.
// The pending deletion is still there for it to finish.
func TestPendingDeletionIsNotPurged(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a pending deletion is purged") {
		c := newClusterOf(t, 83, 0, flat(), quick(), mutant)
		c.setVersioning(bucket.Versioned)
		a := c.nodes[0]
		name := a.writes("k", "deleted")
		a.must(func(ctx context.Context, s *Store) error {
			_, result := s.removeVersion(ctx, s.editor().startVersionEdit(ctx, testBucket, "k", name), RemoveRequest{})
			return result.Err
		})
		c.purge()
		c.startAll()
		c.Run(30 * time.Second)

		var problems []string
		if got := a.version("k", ""); got != "-" {
			problems = append(problems, "the object is "+got)
		}
		expectDetected(t, mutant, problems)
	}
}
