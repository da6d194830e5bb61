package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

const (
	gateway = 3
	// collectionTime is enough for a cluster of withCollection to collect a deleted row.
	collectionTime = 8 * time.Second
)

// withCollection runs a scenario on three storage nodes and a gateway with fast garbage collection. The scenario must
// succeed, and must fail with each of the mutants.
func withCollection(t *testing.T, scenario func(*testCluster) error, mutants ...string) {
	t.Helper()
	testtier.SkipSlow(t)
	for _, mutant := range sched.MutantsToTest(mutants...) {
		o := world.DefaultOptions(1, netsim.UniformTopology("town", 4, 1, netsim.Path{Delay: time.Millisecond},
			netsim.Path{}))
		o.Gateways, o.GC = []string{"d1"}, table.GCConfig{WriteMax: 3 * time.Second, Interval: 2 * time.Second}
		if mutant != "" {
			o.Sched.Mutants = []string{mutant}
		}
		w := formTestCluster(t, o)
		if err := scenario(w); (err != nil) != (mutant != "") {
			t.Errorf("with mutant %q: %v", mutant, err)
		}
		if faults, err := w.CheckIntegrity(); mutant == "" && (err != nil || len(faults) > 0) {
			t.Errorf("offline check: %v, %v", faults, err)
		}
	}
}

func (tc *testCluster) deleteKey(id identity.KeyID) {
	tc.t.Helper()
	tc.must(0, func(ctx context.Context, s *identity.Store) error { return s.DeleteKey(ctx, id) })
}

// expectCopies checks in how many stores an ID occurs.
func (tc *testCluster) expectCopies(id identity.KeyID, want int) error {
	lacks := func(m *world.Machine) bool { return !m.ContainsText(string(id)) }
	if got := len(slices.DeleteFunc(slices.Clone(tc.Machines), lacks)); got != want {
		return fmt.Errorf("%s occurs in %d stores, want %d", id, got, want)
	}
	return nil
}

func (tc *testCluster) birthOf(id identity.KeyID) (born hlc.Stamp) {
	tc.t.Helper()
	tc.must(0, func(ctx context.Context, s *identity.Store) error {
		lifetime, err := s.LifetimeOf(ctx, id)
		born = lifetime.Born
		return err
	})
	return born
}

// A key is collected once an offline gateway is removed, and not before. Its neighbors stay.
func TestCollectionWaitsForEveryMember(t *testing.T) {
	withCollection(t, func(w *testCluster) error {
		before := w.createKey(0, 0)
		k := w.createKey(1, 0)
		after := w.createKey(2, 0)
		w.run(time.Second)
		w.Kill(w.Machines[gateway])
		w.deleteKey(k.ID)
		w.run(2 * collectionTime)
		if err := w.expectCopies(k.ID, 4); err != nil {
			return err
		}
		w.must(0, func(ctx context.Context, _ *identity.Store) error {
			_, err := w.Machines[0].Node.Cluster().Remover().RemoveNow(ctx, w.Machines[gateway].ID)
			return err
		})
		w.run(3 * collectionTime)
		return errors.Join(w.expectCopies(k.ID, 1), w.expectCopies(before.ID, 4), w.expectCopies(after.ID, 4))
	}, "gc: gateways need not confirm", "gc: deleted keys stay")
}

// A delayed rotation does not revive a collected key, although its timestamp is newer than the deletion's. Neither
// does a restored storage node or gateway.
func TestCollectedKeyStaysDeleted(t *testing.T) {
	withCollection(t, func(w *testCluster) (failed error) {
		k := w.createKey(0, 0)
		w.run(time.Second)
		rotate := identity.DelayRotationForTest(w.Machines[0].Node.Identities(), k.ID)
		restored := []int{1, gateway}
		var restores []func()
		for _, i := range restored {
			m, image := w.Machines[i], w.Machines[i].Backup()
			restores = append(restores, func() { w.Crash(m); w.RollBack(m, image); w.Boot(m) })
		}
		w.deleteKey(k.ID)
		w.run(collectionTime)

		w.must(0, func(ctx context.Context, _ *identity.Store) error { return rotate(ctx) })
		failed = w.expectCopies(k.ID, 0)
		for _, restore := range restores {
			restore()
		}
		for wait := time.Millisecond; wait < 2*collectionTime; wait *= 2 {
			w.run(wait)
			for _, m := range slices.DeleteFunc(slices.Clone(w.Machines), (*world.Machine).Down) {
				s, env := m.Node.Buckets(), m.Env
				env.Go("look up", func() { // it ends without a result if the node restarts
					if _, err := s.Identities().Key(env.Background(), k.ID); err == nil {
						failed = fmt.Errorf("%s has accepted the key", m.Name)
					}
				})
			}
		}
		return errors.Join(failed, w.expectCopies(k.ID, 0))
	}, "gc: a range tombstone admits late rows", "gc: a range tombstone spares live copies")
}

// A node learns of a deletion even if its source collects the tombstone in the middle of the copy.
func TestCopyOverlapsCollection(t *testing.T) {
	withCollection(t, func(w *testCluster) error {
		k := w.createKey(0, 0)
		born, source := w.birthOf(k.ID), w.Machines[0]
		w.run(time.Second)
		w.must(0, func(ctx context.Context, s *identity.Store) error {
			return identity.DeleteLocallyForTest(ctx, s, k.ID)
		})
		return w.on(gateway, func(ctx context.Context, s *identity.Store) error {
			tables := w.Machines[gateway].Node.Tables()
			_, err := tables.Repairer.TakeOver(ctx, source.ID, tables.Store.GlobalRanges(),
				migration.SourceRequirement{},
				func(ctx context.Context, _ int) error {
					source.Env.Go("collect", func() {
						ranges := []replica.BirthRange{{First: born, Last: born}}
						if err := source.Node.Tables().Store.PutRangeTombstones(source.Env.Background(),
							ranges); err != nil {
							t.Error(err)
						}
					})
					return w.Machines[gateway].Env.Sleep(ctx, time.Millisecond)
				})
			if local, _ := s.LocalKey(k.ID); local.ID != "" {
				return errors.New("the key is still live after the copy")
			}
			return err
		})
	}, "gc: a copy misses a new range tombstone")
}

// A range is refused by a node that has a live row in it, and fails the creation of a row that it would cover.
func TestRangeSparesLiveKeys(t *testing.T) {
	withCollection(t, func(w *testCluster) error {
		born := w.birthOf(w.createKey(0, 0).ID)
		return w.on(0, func(ctx context.Context, s *identity.Store) error {
			if identity.ConfirmBirthForTest(ctx, s, born) == nil {
				return errors.New("the birth of a live key was confirmed")
			}
			err := w.Machines[0].Node.Tables().Store.CreateWithBirth(ctx,
				func(born hlc.Stamp) error { return identity.ConfirmBirthForTest(ctx, s, born) })
			if !errors.Is(err, quorum.ErrUnknown) {
				return fmt.Errorf("an overtaken creation returned %v", err)
			}
			return nil
		})
	}, "gc: a live key is confirmed as deleted", "gc: an overtaken creation succeeds")
}

// The running requests of a collected key, and the links that its interrupted deletion has left, are refused. The links
// stay so after the key is imported again. The imported key is not collected, and neither is the name of a user.
func TestCollectedKeyLeavesNothingUsable(t *testing.T) {
	withCollection(t, func(w *testCluster) error {
		k, user := w.createKey(0, 0), identity.UserID("annabel")
		var link identity.Key
		var running *identity.Caller
		w.must(0, func(ctx context.Context, s *identity.Store) error {
			var errs [3]error
			link, errs[0] = s.PutKey(ctx, identity.Key{
				Parent:  k.ID,
				Expires: w.Env.Wall().Add(time.Hour),
				Share:   &identity.Share{Bucket: "photos"},
			})
			running, errs[1] = s.CallerFor(ctx, k.ID, "")
			_, errs[2] = s.CreateIdentity(ctx, identity.Key{ID: user})
			return errors.Join(append(errs[:], s.DeleteKey(ctx, user), identity.DeleteLocallyForTest(ctx, s, k.ID))...)
		})
		w.run(collectionTime)
		if w.birthOf(k.ID) != 0 {
			return errors.New("the key was not collected")
		}
		for _, when := range []string{"before", "after"} {
			w.must(0, func(ctx context.Context, s *identity.Store) error {
				if _, ok := s.RecheckCaller(running); ok && when == "before" {
					t.Error("a running request of the key continues")
				}
				if _, err := s.CallerFor(ctx, link.ID, ""); !errors.Is(err, identity.ErrDenied) {
					t.Errorf("the link %s the import: %v", when, err)
				}
				_, err := s.PutKey(ctx, k)
				return err
			})
		}
		w.run(collectionTime)
		_, err := w.secrets(gateway, k.ID)
		return errors.Join(err, w.expectCopies(user, 4))
	})
}

// A forged range cannot keep the cluster from creating keys.
func TestRangeTombstoneInTheFuture(t *testing.T) {
	withCollection(t, func(w *testCluster) error {
		forge := func(last hlc.Stamp) error {
			return w.on(0, func(ctx context.Context, _ *identity.Store) error {
				return w.Machines[0].Node.Tables().Store.PutRangeTombstones(ctx,
					[]replica.BirthRange{{First: 1, Last: last}})
			})
		}
		if err := forge(hlc.StampMax); !errors.Is(err, hlc.ErrAhead) {
			t.Errorf("a range without an end: %v", err)
		}
		err := forge(hlc.At(w.Env.Wall()).Add(24 * time.Hour))
		k := w.createKey(0, 0)
		w.run(collectionTime)
		return errors.Join(err, w.expectCopies(k.ID, 4))
	})
}

// A wider range replaces a narrower one whose record is damaged on every node, and so cannot be repaired.
func TestDamagedRangeTombstoneIsReplaced(t *testing.T) {
	withCollection(t, func(w *testCluster) error {
		w.deleteKey(w.createKey(0, 0).ID)
		w.run(collectionTime)
		for i, m := range w.Machines {
			w.must(i, func(ctx context.Context, _ *identity.Store) error {
				return m.Node.Tables().Store.KV().Update(ctx, func(tx kv.Writer) error {
					at := replica.RangeTombstoneKeys()
					key := kv.Keys(tx, at.Lo, at.Hi)[0]
					value := slices.Clone(tx.Get(key))
					value[len(value)-1] ^= 1
					tx.Put(key, value)
					return nil
				})
			})
		}
		k := w.createKey(0, 0)
		w.deleteKey(k.ID)
		w.run(collectionTime)
		return w.expectCopies(k.ID, 0)
	})
}

// A new user completes the interrupted deletion of the previous one, so that the IDs of its keys can be used again.
func TestKeyOfHalfDeletedUserCanBeImported(t *testing.T) {
	user := identity.Key{ID: identity.UserID("annabel"), ReuseName: true}
	newTestCluster(t, 1).must(0, func(ctx context.Context, s *identity.Store) error {
		_, err := s.CreateIdentity(ctx, user)
		key, errKey := s.PutKey(ctx, identity.Key{Parent: user.ID})
		if err := errors.Join(err, errKey, identity.DeleteLocallyForTest(ctx, s, user.ID)); err != nil {
			return err
		}

		_, err = s.CreateIdentity(ctx, user)
		_, errKey = s.PutKey(ctx, identity.Key{ID: key.ID, Secret: key.Secret, Parent: user.ID, ReuseName: true})
		_, errUse := s.CallerFor(ctx, key.ID, "")
		return errors.Join(err, errKey, errUse)
	})
}
