package membership

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

// bootAsClone restarts a machine that belongs to no cluster with the key of another.
func (tc *testCluster) bootAsClone(m, original *machine) {
	m.env.Kill()
	m.id = original.id
	tc.boot(m)
}

func TestCloneCannotJoinWhileTheOriginalIsOnline(t *testing.T) {
	w := newTestCluster(t, 1, 4)
	w.form(3)
	clone, token := w.machines[3], w.token(w.machines[0])
	join := func(ctx context.Context, c *Cluster) error { return c.Joiner().JoinWith(ctx, token, clone.role()) }
	for _, original := range w.machines[:3] {
		clone.store = original.store
		w.bootAsClone(clone, original)
		if err := w.on(clone, join); !errors.Is(err, ErrKeyInUse) {
			t.Fatalf("a clone of %s: %v", original, err)
		}
	}

	// The token is still valid, and a connection that has yet to time out is no obstacle.
	w.machines[2].env.Kill()
	w.must(clone, join)
}

func TestSharedKeyIsReportedWhileBothMachinesRun(t *testing.T) {
	w := newTestCluster(t, 1, 4)
	w.form(3)
	original, clone := w.machines[2], w.machines[3]
	expectShared := func(when string, want bool) {
		t.Helper()
		for _, n := range w.machines[1].c.Status().Nodes {
			if n.KeyShared != (want && n.ID == original.env.Self()) {
				t.Errorf("%s, KeyShared of %s is %v", when, n.Member.Name, n.KeyShared)
			}
		}
	}

	original.env.Kill()
	w.bootAsClone(clone, original)
	w.join(clone, original.role())
	w.run(time.Minute)
	expectShared("after a replacement", false)

	w.boot(original)
	w.run(time.Minute)
	expectShared("with both machines", true)

	original.env.Kill()
	w.run(sharedKeyWindow + 10*time.Second)
	expectShared("after one has stopped", false)
}

// A later start always counts as a rollback, but only a node that was already in service suspects a clone.
func TestLaterStartNamesASecondMachine(t *testing.T) {
	for _, isVerified := range []bool{true, false} {
		w := newTestCluster(t, 0, 3)
		var reported error
		w.rolledBack = func(err error) { reported = err }
		w.form(3)
		_ = w.on(w.machines[0], func(ctx context.Context, c *Cluster) error {
			c.rollback.unverified = !isVerified
			later := StoreIncarnation{Store: c.storeID, Boot: 2, Nonce: 2, Seq: 5}
			later.Proof = c.signMessage(later.signedBytes())
			return c.rollback.checkForRollback(ctx, w.machines[1].env.Self(), &peerStoreRecord{StoreIncarnation: later})
		})
		if !errors.Is(reported, ErrRolledBack) || strings.Contains(reported.Error(), "second machine") != isVerified {
			t.Errorf("verified %v: %v", isVerified, reported)
		}
	}
}
