package integration

import (
	"context"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/sim/sched"
)

// revokedWhileCutOff revokes a key while A is cut off from the others. It returns the status of A's answers
// to that key: at once, when A's lease has expired, and when A is connected again. The request lists buckets,
// which costs no round trip, so only the lease delays the answer.
func revokedWhileCutOff(t *testing.T, mutants ...string) (soon, later, back int) {
	t.Helper()
	w, c := newBucket(t, 1, mutants...)
	a, b := w.Machines[0], w.Machines[1]
	thief := &client{t: t, w: w}
	c.ok(w.manage(b, func(ctx context.Context, s *bucket.Store) (err error) {
		if thief.key, err = s.Identities().CreateKey(ctx, "thief", false); err == nil {
			_, err = s.ChangeGrant(ctx, "photos", thief.key.ID, func(g *bucket.Grant) { g.Read = true })
		}
		return err
	}))
	w.mustRun(t, 5*time.Second)
	c.ok(w.Net.Model().Isolate(a.Name))
	c.ok(w.manage(b, func(ctx context.Context, s *bucket.Store) error {
		return s.Identities().DeleteKey(ctx, thief.key.ID)
	}))
	deleted := w.Sched.Now()
	if got := thief.from(1).do("GET", "/", nil).Code; got != 403 {
		t.Errorf("where it was deleted: %d, want 403", got)
	}
	soon = thief.from(0).do("GET", "/", nil).Code
	w.mustRun(t, deleted+table.LeaseDuration-w.Sched.Now())
	later = thief.from(0).do("GET", "/", nil).Code
	c.ok(w.Net.Model().EndIsolation(a.Name))
	w.mustRun(t, 30*time.Second)
	return soon, later, thief.from(0).do("GET", "/", nil).Code
}

// A revoked key remains valid for at most one lease period on any node. After that, a partitioned node denies
// requests for keys and buckets until it reconnects.
func TestRevocationReachesCutOffNode(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("global lease: endless") {
		soon, later, back := revokedWhileCutOff(t, mutant)
		if soon != 200 || back != 403 || (later != 503 && mutant == "") || (later != 200 && mutant != "") {
			t.Errorf("mutant %q: at once %d, want 200; after the lease %d, want 503; back again %d, want 403",
				mutant, soon, later, back)
		}
	}
}
