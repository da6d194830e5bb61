package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/sim/sched"
)

// rollbackModel is a store that is updated, restarted, and rolled back to backups of itself.
type rollbackModel struct {
	image
	nonce, nonces uint64 // of this start, and how many there were
}

// image is the durable part of a store.
type image struct {
	boot, seq, base uint64
	trusted         bool
	updates         []int // by number
}

func (m *rollbackModel) start() {
	if m.trusted {
		m.base = m.seq
	}
	m.boot++
	m.nonces++
	m.nonce, m.trusted = m.nonces, false
}

func (m *rollbackModel) is() StoreIncarnation {
	return StoreIncarnation{Store: []byte("store"), Boot: m.boot, Nonce: m.nonce, Seq: m.seq}
}

// TestRollbackIsDetected checks that, for any history of a store, a witness that has seen lost updates
// detects the rollback before the store is verified, and that a store that was never rolled back passes.
func TestRollbackIsDetected(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := &rollbackModel{image: image{trusted: true}}
		l.start()
		var m peerStoreRecord
		var heard, backups = []int(nil), []image(nil) // heard: updates that the witness knows
		// number of updates; whether the store was rolled back
		made, rolledBack := 0, false
		for range rapid.IntRange(1, 20).Draw(t, "steps") {
			steps := []string{"update", "compare", "ping", "backup", "restart", "roll back"}
			switch rapid.SampledFrom(steps).Draw(t, "step") {
			case "update":
				made++
				l.seq, l.updates = l.seq+1, append(slices.Clone(l.updates), made)
			case "compare":
				why := m.rollbackEvidence(l.is(), l.base)
				lost := slices.ContainsFunc(heard, func(n int) bool { return !slices.Contains(l.updates, n) })
				if (lost && why == "") || (why != "" && !rolledBack) {
					t.Fatalf("%+v of %+v, base %d: %q; updates are lost: %v", m, l.is(), l.base, why, lost)
				}
				if why != "" {
					return // the store gets another id
				}
				l.trusted = true
			case "ping":
				if l.trusted {
					m, heard = m.withReport(l.is()), append(heard, l.updates...)
				}
			case "backup":
				backups = append(backups, l.image)
			case "restart":
				l.start()
			case "roll back":
				if len(backups) > 0 {
					at := rapid.IntRange(0, len(backups)-1).Draw(t, "backup")
					l.image, backups = backups[at], backups[:at+1] // later backups belong to another history
					rolledBack = true
					l.start()
				}
			}
		}
	})
}

// TestNoFalseRollback checks that neither a store that was never rolled back nor a replacement store is
// reported as rolled back.
func TestNoFalseRollback(t *testing.T) {
	l := &rollbackModel{image: image{trusted: true}}
	var m peerStoreRecord
	for boot := range 5 {
		l.start()
		for range 3 {
			if why := m.rollbackEvidence(l.is(), l.base); why != "" {
				t.Fatalf("boot %d: %s", boot, why)
			}
			l.trusted = true
			l.seq++
			m = m.withReport(l.is())
		}
	}
	other := l.is()
	other.Store = []byte("another")
	other.Boot = 1
	other.Seq = 0
	if why := m.rollbackEvidence(other, 0); why != "" {
		t.Errorf("another store: %s", why)
	}
	if m = m.withReport(other); m.Seq != 0 || m.Boot != 1 {
		t.Errorf("the record of another store is %+v", m)
	}
}

// TestStartedStoresAreUnverified checks that a started store serves no requests until witnesses confirm it,
// unless it has no witnesses (invariant 8).
func TestStartedStoresAreUnverified(t *testing.T) {
	for n, want := range map[int]bool{1: false, 3: true} {
		w := newTestCluster(t, 7, 3)
		w.form(n)
		m := w.machines[0]
		w.run(5e9)
		store := memkv.Open(m.env, m.image.Copy(), memkv.Options{})
		done := false
		m.env.Go("start", func() {
			defer func() { done = true }()
			err := store.Update(m.env.Background(), func(kw kv.Writer) error {
				_, err := MarkUnverified(kw, m.env.Self())
				return err
			})
			if err != nil {
				t.Error(err)
			}
			_ = store.View(func(r kv.Reader) error {
				g, ok := migration.ReadGuard(r)
				if !ok || g.Unverified != want || g.Synced != 1 {
					t.Errorf("%d nodes: guard %+v, want unverified %v", n, g, want)
				}
				plan := migration.Plan{Newest: 1, Anchor: 1}
				reads := migration.AdmitRead(m.env, r, plan)
				writes, err := migration.AdmitWrite(m.env, r, plan)
				source := migration.AdmitSyncSource(m.env, r, migration.SourceRequirement{Fenced: 1, Synced: 1})
				if errors.Is(reads, migration.ErrSyncing) != want || writes == want || err != nil ||
					(source != nil) != want {
					t.Errorf("%d nodes: answers reads %v, writes %v, is a source: %v", n, reads, writes,
						fmt.Sprint(source))
				}
				return nil
			})
		})
		w.within(1e10, func() bool { return done })
	}
}

// A witness stops sending a record that the node has checked, but resumes when a copy of the store has started.
func TestRunningNodeLearnsOfALaterStart(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("membership: a record is checked only once") {
		w, detected := newTestCluster(t, 0, 3, mutant), false
		w.rolledBack = func(error) { detected = true }
		w.form(3)
		a, witness := w.machines[0], w.machines[1]
		for boot := uint64(1); boot <= 2; boot++ {
			w.must(a, func(ctx context.Context, c *Cluster) error {
				inc := StoreIncarnation{Store: a.store, Boot: boot, Nonce: boot, Seq: 5}
				inc.Proof = c.signMessage(inc.signedBytes())
				witness.c.RollbackDetector().OnHeartbeat(a.env.Self(), inc)
				_ = c.gossip.gossipWith(ctx, witness.env.Self(), false)
				return nil
			})
			if detected != (boot == 2 && mutant == "") {
				t.Errorf("mutant %q, start %d: rollback detected: %t", mutant, boot, detected)
			}
		}
	}
}
