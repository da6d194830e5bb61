package membership

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/sched"
)

// beginReplacingFirstNode returns a cluster that has applied a layout in which machine 3 replaces machine 0. No
// machine does its part in the migration, so none has transferred its registers or raises a read fence.
func beginReplacingFirstNode(t *testing.T, mutant string) *testCluster {
	w := newTestCluster(t, 48, 4, mutant)
	w.form(3)
	w.stay = true
	w.join(w.machines[3], w.machines[3].role())
	w.must(w.machines[0], func(ctx context.Context, c *Cluster) error {
		staged := c.LayoutChanger().StageRoleRemoval(ctx, c.env.Self())
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return errors.Join(staged, err)
	})
	w.within(time.Minute, func() bool { return w.agree(4) })
	return w
}

// One read fence moves the reads, but leaves the old set live, because the other two replicas can still serve it.
func TestSingleReadFence(t *testing.T) {
	const (
		retires = "migration: one read fence retires a set"
		drops   = "migration: rows are dropped before the old set is retired"
		trusts  = "gc: the old set is trusted until it is retired"
	)
	for _, mutant := range sched.MutantsToTest(retires, drops, trusts) {
		w := beginReplacingFirstNode(t, mutant)
		leaving, fenced := w.machines[0], w.machines[1]
		for _, m := range w.machines[1:] {
			w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 2) })
		}
		w.must(fenced, func(ctx context.Context, c *Cluster) error {
			return c.mergeOwnProgress(ctx, migration.NodeProgress{ReadFenced: 2})
		})
		w.within(time.Minute, func() bool { return w.agree(4) })

		if isRetired := !leaving.c.Layouts().Migrating(); isRetired != (mutant == retires) {
			t.Errorf("mutant %q: the old set is retired: %v", mutant, isRetired)
		}
		if _, _, n := leaving.c.DroppableRanges(); (n > 0) != (mutant == retires || mutant == drops) {
			t.Errorf("mutant %q: the leaving node may drop %d partitions", mutant, n)
		}
		if isTrusted := fenced.c.IsInSyncReplica(leaving.env.Self(), 0); isTrusted != (mutant == trusts) {
			t.Errorf("mutant %q: the leaving node's old rows are accepted: %v", mutant, isTrusted)
		}
	}
}

// A replacement store that is going to serve the old set needs a read quorum of other nodes of that set, even where
// reads have moved on.
func TestSourcesOfReplacementStore(t *testing.T) {
	const (
		skipsOldSet = "migration: a replacement serves a set that it has not asked"
		countsSelf  = "migration: a replacement is its own source"
	)
	for _, mutant := range sched.MutantsToTest(skipsOldSet, countsSelf) {
		w := beginReplacingFirstNode(t, mutant)
		for _, m := range w.machines[1:] {
			w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetStepsDone(ctx, 2, layout.GlobalStep) })
		}
		restored := w.machines[0]
		restored.env.Kill()
		restored.store = []byte("restored")
		w.boot(restored)
		w.run(10 * time.Second)

		self := restored.env.Self()
		work, _ := restored.c.PendingMigration()
		routing := restored.c.Routing()
		if work.Version != 1 || routing.Global.ReadSet().Version != 2 {
			t.Fatalf("work %+v, global view %+v", work, routing.Global)
		}
		global, _ := work.SyncTargetFor(self, routing.Global)
		if (global.Set.Version == 2) != (mutant == skipsOldSet) {
			t.Errorf("mutant %q: the global tables are copied from version %d", mutant, global.Set.Version)
		}
		partition, _ := work.SyncTargetFor(self, routing.Partitions[0])
		isCopied := func(id rt.NodeID) bool { return id == w.machines[1].env.Self() }
		if enough := partition.HasEnoughSources(isCopied); enough != (mutant == countsSelf) {
			t.Errorf("mutant %q: one source is enough: %v", mutant, enough)
		}
	}
}

// beginGrowing returns a cluster that has applied the layout with which it grows from one node to three, and an earlier
// image of the first node. No machine does its part in the migration.
func beginGrowing(t *testing.T, mutant string) (*testCluster, *memkv.DiskImage) {
	w := newTestCluster(t, 48, 3, mutant)
	w.form(1)
	w.stay = true
	w.join(w.machines[1], w.machines[1].role())
	image := w.machines[0].image.Copy()
	w.join(w.machines[2], w.machines[2].role())
	w.within(time.Minute, func() bool { return w.agree(3) && w.machines[0].c.LayoutNumber() == 2 })
	return w, image
}

// restore restarts a machine from an image, with a new store ID.
func (tc *testCluster) restore(m *machine, image *memkv.DiskImage) {
	m.env.Kill()
	m.image, m.store = image, []byte("restored")
	tc.boot(m)
}

// Once the only store of the old set has been replaced, reads use the new set as soon as it is readable.
func TestReadsLeaveReplacedSoleStore(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: reads stay on a sole store that was replaced") {
		w, image := beginGrowing(t, mutant)
		w.restore(w.machines[0], image)
		for _, m := range w.machines[1:] {
			w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 2) })
		}
		w.run(10 * time.Second)

		version := w.machines[0].c.Routing().Partitions[0].ReadSet().Version
		if (version == 1) != (mutant != "") {
			t.Errorf("mutant %q: reads use version %d", mutant, version)
		}
	}
}

// The first node ends the growth while the third is away, and is then restored. Only the second knows of the end. The
// other two must learn of it, although the new set is no longer readable.
func TestRestoredNodeLearnsOfRetirement(t *testing.T) {
	w, image := beginGrowing(t, "")
	first := w.machines[0]
	second := w.machines[1]
	third := w.machines[2]
	third.env.Kill()
	for _, m := range w.machines[:2] {
		w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 2) })
	}
	w.must(first, func(ctx context.Context, c *Cluster) error { return c.SetRegistersTransferred(ctx, 2) })
	w.within(2*stragglerTimeout, func() bool { return !second.c.Layouts().Migrating() })

	second.env.Kill()
	w.restore(first, image)
	w.must(first, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 1) })
	w.boot(second)
	w.run(10 * time.Second)
	w.boot(third)
	w.within(time.Minute, func() bool { return w.agree(3) && !third.c.Layouts().Migrating() })
}

// A member that has attributed the lost store's fence to its replacement, as version 0.2 does, drops that record for
// the one that the replacement has signed.
func TestUnsignedFenceIsDropped(t *testing.T) {
	w := beginReplacingFirstNode(t, "")
	restored, member := w.machines[1], w.machines[2]
	w.restore(restored, restored.image)
	id := restored.env.Self()
	w.within(time.Minute, func() bool { return w.agree(4) && member.c.docs.doc.progressOf(id).Generation == 2 })

	w.must(member, func(ctx context.Context, c *Cluster) error {
		return c.updateDocument(ctx, func(now document, _ hlc.Stamp) (document, error) {
			inherited := now.progressOf(id)
			inherited.ReadFenced, inherited.RegistersTransferred = 2, 2
			return progressDelta(id, inherited), nil
		})
	})
	w.within(time.Minute, func() bool { return w.agree(4) && member.c.docs.doc.progressOf(id).ReadFenced == 0 })
}

// A node has read-fenced the first steps of a migration, and misses its end. It may have dropped those partitions, so
// it must keep rejecting their reads when it learns of the next layout.
func TestReadFenceOutlivesItsMigration(t *testing.T) {
	w := beginReplacingFirstNode(t, "")
	leaving, operator := w.machines[0], w.machines[1]
	readFirstLayout := func(_ context.Context, c *Cluster) error {
		return c.store.View(func(r kv.Reader) error {
			return migration.AdmitRead(c.env, r, migration.Plan{Newest: 1, Anchor: 1})
		})
	}
	w.must(leaving, readFirstLayout)
	w.must(leaving, func(ctx context.Context, c *Cluster) error {
		steps := migration.StepsDone{Version: 2, Step: layout.GlobalStep + 1}
		return c.mergeOwnProgress(ctx, migration.NodeProgress{ReadFencing: steps})
	})
	if err := w.on(leaving, readFirstLayout); !errors.Is(err, migration.ErrOldLayout) {
		t.Fatalf("during the migration: %v", err)
	}

	leaving.env.Kill()
	for _, m := range w.machines[1:] {
		w.must(m, func(ctx context.Context, c *Cluster) error {
			return errors.Join(c.SetSynced(ctx, 2), c.SetRegistersTransferred(ctx, 2))
		})
	}
	w.within(time.Minute, func() bool { return !operator.c.Layouts().Migrating() })
	w.must(operator, func(ctx context.Context, c *Cluster) error {
		role := operator.role()
		role.Node, role.Capacity = c.env.Self(), 2*role.Capacity
		staged := c.LayoutChanger().StageRole(ctx, role)
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return errors.Join(staged, err)
	})
	w.run(10 * time.Second)

	w.boot(leaving)
	w.within(time.Minute, func() bool { return leaving.c.LayoutNumber() == 3 })
	if err := w.on(leaving, readFirstLayout); !errors.Is(err, migration.ErrOldLayout) {
		t.Errorf("during the next migration: %v", err)
	}
}

// beginDrainingOnlyNode returns a cluster with one replica that has applied a layout in which machine 1 replaces
// machine 0. Machine 2 has the given role. No machine does its part in the migration.
func beginDrainingOnlyNode(t *testing.T, role func(*machine) layout.Role) *testCluster {
	w := newTestCluster(t, 48, 3)
	w.form(1)
	w.stay = true
	w.must(w.machines[0], func(ctx context.Context, c *Cluster) error {
		return c.LayoutChanger().StageRoleRemoval(ctx, c.env.Self())
	})
	w.join(w.machines[1], w.machines[1].role())
	w.join(w.machines[2], role(w.machines[2]))
	w.must(w.machines[0], func(ctx context.Context, c *Cluster) error {
		_, err := c.LayoutChanger().ApplyStaged(ctx)
		return err
	})
	w.within(time.Minute, func() bool { return w.agree(3) })
	return w
}

// The fence of a removed node does not count. A member that has missed the end of the migration must derive it even if
// no other node of the old layout is left.
func TestRetirementOutlivesRemovedNodes(t *testing.T) {
	for _, isRemoved := range []bool{false, true} {
		w := beginDrainingOnlyNode(t, (*machine).gateway)
		leaving := w.machines[0]
		successor := w.machines[1]
		gateway := w.machines[2]
		gateway.env.Kill()
		w.must(leaving, func(ctx context.Context, c *Cluster) error { return c.SetRegistersTransferred(ctx, 2) })
		w.must(successor, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 2) })
		w.within(time.Minute, func() bool { return !successor.c.Layouts().Migrating() })
		if isRemoved {
			id := leaving.env.Self()
			w.must(successor, func(ctx context.Context, c *Cluster) error {
				return c.Remover().RemoveEmptyMember(ctx, id)
			})
		}
		leaving.env.Kill()

		w.boot(gateway)
		w.run(2 * lossTimeout)
		if gateway.c.Layouts().Migrating() {
			t.Errorf("removed: %v: the gateway still waits for %+v", isRemoved, gateway.c.Status().Change)
		}
	}
}

// beginFencing returns a migration in which every old replica may raise its read fence as soon as it learns that
// machine 3 is in sync. Only machine 1 has learned that, and machines 0 and 2 are down. If isReplaced is set, machine 1
// has lost its store just before. image is an earlier state of machine 1.
func beginFencing(t *testing.T, mutant string, isReplaced bool) (w *testCluster, image *memkv.DiskImage) {
	w = beginReplacingFirstNode(t, mutant)
	markSynced := func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 2) }
	for _, m := range w.machines[:3] {
		w.must(m, func(ctx context.Context, c *Cluster) error { return c.SetRegistersTransferred(ctx, 2) })
	}
	w.must(w.machines[2], markSynced)
	w.within(time.Minute, func() bool { return w.agree(4) })
	image = w.machines[1].image.Copy()

	w.machines[0].env.Kill()
	w.machines[2].env.Kill()
	if isReplaced {
		w.restore(w.machines[1], image.Copy())
	}
	w.must(w.machines[1], markSynced)
	w.must(w.machines[3], markSynced)
	w.run(10 * time.Second)
	return w, image
}

// A node loses two stores in a row, and both replacements get the same generation. A member that prefers the record of
// the first must not retire the old set while the second serves it.
func TestReplacementFencesLast(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a replacement fences first") {
		w, image := beginFencing(t, mutant, true)
		leaving := w.machines[0]
		replaced := w.machines[1]
		staying := w.machines[2]
		added := w.machines[3]
		added.env.Kill()
		replaced.env.Kill()
		replaced.image, replaced.store = image, []byte("another store")
		for _, m := range w.machines[:3] {
			w.boot(m)
		}
		w.must(replaced, func(ctx context.Context, c *Cluster) error { return c.SetSynced(ctx, 1) })
		w.within(time.Minute, func() bool { return w.agree(3) })

		// Two replicas of the old set have no read fence, and are out of reach while the third raises its own.
		leaving.env.Kill()
		replaced.env.Kill()
		w.boot(added)
		w.run(time.Minute)
		if added.c.docs.doc.progressOf(staying.env.Self()).ReadFenced != 2 {
			t.Fatal("the third replica has no read fence")
		}
		if isRetired := !added.c.Layouts().Migrating(); isRetired != (mutant != "") {
			t.Errorf("mutant %q: the old set is retired: %v", mutant, isRetired)
		}
	}
}

// A member that admits a replacement store cannot know whether its response arrives. It must not count on that store to
// enforce the fence of the lost one, while the store could still get in sync with the old set.
func TestInviterPassesOnNoFirstFence(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: a replacement inherits the first fence") {
		w, _ := beginFencing(t, mutant, false)
		replaced, inviter := w.machines[1], w.machines[3]
		id := replaced.env.Self()
		if inviter.c.docs.doc.progressOf(id).ReadFenced != 2 {
			t.Fatal("the first store has no read fence")
		}

		w.restore(replaced, memkv.NewDiskImage())
		token := w.token(inviter)
		replaced.env.Go("join", func() {
			_ = replaced.c.Joiner().JoinWith(replaced.env.Background(), token, replaced.role())
		})
		w.within(time.Minute, func() bool { return inviter.c.docs.doc.progressOf(id).Generation == 2 })
		replaced.env.Kill()
		if isCounted := inviter.c.docs.doc.progressOf(id).ReadFenced == 2; isCounted != (mutant != "") {
			t.Errorf("mutant %q: the inviter counts the lost fence: %v", mutant, isCounted)
		}
	}
}

// A node loses its store, and rejoins through a member that has missed its first join. The new store must count as a
// replacement from the start.
func TestRejoinThroughOutdatedMember(t *testing.T) {
	w := newTestCluster(t, 48, 4)
	w.form(3)
	inviter, added := w.machines[2], w.machines[3]
	token := w.token(inviter)
	inviter.env.Kill()
	w.join(added, added.role())
	w.run(10 * time.Second)

	// The join reaches the inviter before any gossip does.
	for _, m := range w.machines[:2] {
		err := w.net.Model().Degrade(m.name, inviter.name, netsim.Degradation{Delay: 300 * time.Millisecond})
		if err != nil {
			t.Fatal(err)
		}
	}
	w.restore(added, memkv.NewDiskImage())
	w.boot(inviter)
	w.must(added, func(ctx context.Context, c *Cluster) error { return c.Joiner().JoinWith(ctx, token, added.role()) })
	if p := inviter.c.docs.doc.progressOf(added.env.Self()); !p.IsReplacement() {
		t.Errorf("the new store has generation %d, and is no replacement", p.Generation)
	}
}

// As above, but the member reaches no other. It records nothing, and the token works once the others are back.
func TestRejoinThroughIsolatedMember(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: an unconfirmed store counts as the first") {
		w := newTestCluster(t, 48, 4, mutant)
		w.form(3)
		others := w.machines[:2]
		inviter := w.machines[2]
		added := w.machines[3]
		token := w.token(inviter)
		inviter.env.Kill()
		w.join(added, added.role())
		w.run(10 * time.Second)

		for _, m := range others {
			m.env.Kill()
		}
		w.restore(added, memkv.NewDiskImage())
		w.boot(inviter)
		join := func(ctx context.Context, c *Cluster) error { return c.Joiner().JoinWith(ctx, token, added.role()) }
		err := w.on(added, join)
		isRefused := errors.Is(err, ErrNotReady) && !inviter.c.docs.doc.isMember(added.env.Self())
		if isRefused != (mutant == "") {
			t.Fatalf("mutant %q: a join without a quorum: %v", mutant, err)
		}
		if !isRefused {
			continue
		}

		for _, m := range others {
			w.boot(m)
		}
		w.run(30 * time.Second)
		w.must(added, join)
		if p := added.c.docs.doc.progressOf(added.env.Self()); !p.IsReplacement() {
			t.Errorf("the new store has generation %d, and is no replacement", p.Generation)
		}
	}
}

// A member without a layout may have missed everything, so it admits no unknown node without the founder.
func TestJoinBeforeFirstLayoutNeedsFounder(t *testing.T) {
	w := newTestCluster(t, 48, 3)
	founder := w.machines[0]
	inviter := w.machines[1]
	added := w.machines[2]
	w.found(3, 0)
	w.join(inviter, inviter.role())
	token := w.token(inviter)
	join := func(ctx context.Context, c *Cluster) error { return c.Joiner().JoinWith(ctx, token, added.role()) }
	founder.env.Kill()
	if err := w.on(added, join); !errors.Is(err, ErrNotReady) {
		t.Errorf("a join without the founder: %v", err)
	}
	w.boot(founder)
	w.run(10 * time.Second)
	w.must(added, join)
}

// A known node rejoins without a quorum, which may depend on it.
func TestRejoinNeedsNoQuorum(t *testing.T) {
	w := newTestCluster(t, 48, 3)
	w.form(3)
	w.machines[2].env.Kill()
	w.restore(w.machines[1], memkv.NewDiskImage())
	w.join(w.machines[1], w.machines[1].role())
}
