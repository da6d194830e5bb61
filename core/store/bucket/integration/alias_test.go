package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/sched"
	"granary/sim/testtier"
)

func (tc *testCluster) expectOK(err error) {
	tc.t.Helper()
	if err != nil {
		tc.t.Fatal(err)
	}
}

func (tc *testCluster) mustCreate(name string, owner identity.KeyID) bucket.Bucket {
	tc.t.Helper()
	b, err := tc.create(0, name, owner)
	tc.expectOK(err)
	return b
}

func (tc *testCluster) addAlias(i int, b bucket.Bucket, name string) error {
	return tc.on(i, func(ctx context.Context, s *bucket.Store) error { return s.Names().AddAlias(ctx, b, name) })
}

func (tc *testCluster) removeAlias(i int, b bucket.Bucket, name string) error {
	return tc.on(i, func(ctx context.Context, s *bucket.Store) error { return s.Names().RemoveAlias(ctx, b, name) })
}

func (tc *testCluster) resolve(i int, name string) (b bucket.Bucket, err error) {
	err = tc.on(i, func(ctx context.Context, s *bucket.Store) (err error) {
		b, err = s.Resolve(ctx, name)
		return err
	})
	return b, err
}

// The aliases of a deleted bucket never lead to its successor, and their names are free.
func TestAliasEndsWithItsBucket(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("bucket: an alias follows the name") {
		w := newTestCluster(t, 1, mutant)
		old := w.mustCreate("photos", "ann")
		w.expectOK(errors.Join(w.addAlias(1, old, "pictures"), w.addAlias(2, old, "pictures")))
		w.expectOK(w.addAlias(0, old, "images"))
		if b, err := w.resolve(2, "pictures"); err != nil || b.ID != old.ID || b.Name != "photos" {
			t.Fatalf("the alias leads to %+v, %v", b, err)
		}
		if _, err := w.create(2, "pictures", "ann"); !errors.Is(err, bucket.ErrBucketExists) {
			t.Errorf("a bucket with the name of an alias: %v", err)
		}

		w.expectOK(w.deleteBucket(0, "photos"))
		successor := w.mustCreate("photos", "bob")
		for i := range w.Machines {
			if _, err := w.resolve(i, "pictures"); errors.Is(err, bucket.ErrNoSuchBucket) != (mutant == "") {
				t.Errorf("mutant %q: the void alias at node %d: %v", mutant, i, err)
			}
		}
		if err := w.addAlias(1, old, "snapshots"); !errors.Is(err, bucket.ErrNoSuchBucket) {
			t.Errorf("an alias for the deleted bucket: %v", err)
		}
		if err := w.removeAlias(1, successor, "images"); !errors.Is(err, bucket.ErrNoSuchAlias) {
			t.Errorf("the removal of the predecessor's alias: %v", err)
		}
		w.mustCreate("pictures", "eve")
		w.expectOK(w.addAlias(1, successor, "images"))
	}
}

// A node that is cut off while an alias moves to another bucket does not serve the former one.
func TestMovedAliasIsNeverStale(t *testing.T) {
	w := newTestCluster(t, 2)
	from, to := w.mustCreate("first", "ann"), w.mustCreate("second", "bob")
	w.expectOK(w.addAlias(2, from, "site"))
	w.run(time.Second)
	w.isolate(2)
	w.expectOK(errors.Join(w.removeAlias(0, from, "site"), w.addAlias(0, to, "site")))
	if b, err := w.resolve(2, "site"); !errors.Is(err, quorum.ErrUnavailable) {
		t.Errorf("the node that is cut off finds %q, %v", b.Name, err)
	}
	w.expectOK(w.Net.Model().EndIsolation(w.Machines[2].Name))
	w.run(time.Minute)
	if b, err := w.resolve(2, "site"); err != nil || b.ID != to.ID {
		t.Errorf("after its return, it finds %q, %v", b.Name, err)
	}
}

func TestAliasWaitsForUpgrade(t *testing.T) {
	w := newTestClusterAt(t, 3, membership.Level7)
	err := w.addAlias(0, w.mustCreate("photos", "ann"), "pictures")
	if !errors.Is(err, membership.ErrUpgradeUnfinished) {
		t.Errorf("an alias that the previous release could not read: %v", err)
	}
}

func TestAliasIsServedOffline(t *testing.T) {
	w := newTestCluster(t, 4)
	b := w.mustCreate("blog", "ann")
	w.expectOK(w.addAlias(0, b, "example.org"))
	w.must(0, func(ctx context.Context, s *bucket.Store) error {
		return s.SetOfflineReads(ctx, b, bucket.OfflineReads{MaxAge: time.Hour})
	})
	w.run(time.Minute)
	w.isolate(2)
	w.run(time.Minute)
	w.must(2, func(ctx context.Context, s *bucket.Store) error {
		offline := s.AdmitOfflineRead(ctx, "example.org")
		if offline == nil {
			return errors.New("the read was not admitted")
		}
		found, err := offline.ResolveLocal(ctx, "example.org")
		if found.ID != b.ID {
			t.Errorf("the alias leads to %q", found.Name)
		}
		return err
	})
}

// contestedNames serve as the names of both buckets and aliases.
var contestedNames = []string{"red", "green", "blue"}

// nameClaim is a name with the bucket that it stands for.
type nameClaim struct {
	name string
	id   bucket.BucketID
}

// nameChecker checks that a name has one holder, which keeps it until somebody tries to take it away, and that an alias
// leads only to a bucket for which it was requested.
type nameChecker struct {
	t         *testing.T
	requested map[nameClaim]bool // aliases
	granted   map[nameClaim]bool // acknowledged
	// challenges counts the attempts to remove an alias or, without a name, to delete a bucket.
	challenges map[nameClaim]int
	refusals   int
}

func (c *nameChecker) recordClaim(claim nameClaim, challengesBefore int, err error) {
	if errors.Is(err, bucket.ErrBucketExists) {
		c.refusals++
	}
	if err == nil && challengesBefore == 0 && c.countChallenges(claim) == 0 {
		c.checkHolder(claim.name, claim.id)
		c.granted[claim] = true
	}
}

func (c *nameChecker) countChallenges(claim nameClaim) int {
	return c.challenges[claim] + c.challenges[nameClaim{id: claim.id}]
}

// checkHolder checks that a name is held by id, which is zero if the name is free.
func (c *nameChecker) checkHolder(name string, id bucket.BucketID) {
	for claim := range c.granted {
		if claim.name == name && claim.id != id && c.countChallenges(claim) == 0 {
			c.t.Errorf("%s stands for %v, although it was granted to %v", name, id, claim.id)
		}
	}
}

// step runs a random operation on a name.
func (c *nameChecker) step(ctx context.Context, s *bucket.Store, kind int, name, other string) {
	if kind < 2 {
		b, err := s.Create(ctx, name, identity.KeyID("owner-"+other))
		c.recordClaim(nameClaim{name, b.ID}, 0, err)
		return
	}
	b, err := s.Resolve(ctx, other)
	if err != nil {
		return
	}
	switch claim := (nameClaim{name, b.ID}); {
	case kind < 5:
		c.requested[claim] = true
		before := c.countChallenges(claim)
		c.recordClaim(claim, before, s.Names().AddAlias(ctx, b, name))
	case kind == 5 && b.Name != other:
		c.challenges[nameClaim{other, b.ID}]++
		_ = s.Names().RemoveAlias(ctx, b, other)
	default:
		c.challenges[nameClaim{id: b.ID}]++
		_ = s.Delete(ctx, b)
	}
}

func (c *nameChecker) checkLookup(name string, b bucket.Bucket, err error) {
	if err == nil && b.Name != name && !c.requested[nameClaim{name, b.ID}] {
		c.t.Errorf("%s leads to the bucket %s of %s, for which nobody has requested it", name, b.Name, b.Owner)
	}
	if err == nil || errors.Is(err, bucket.ErrNoSuchBucket) {
		c.checkHolder(name, b.ID)
	}
}

// TestAliasesUnderFaults lets three nodes compete for three names, while one of them crashes at a random moment.
func TestAliasesUnderFaults(t *testing.T) {
	testtier.SkipSlow(t)
	refusals, aliases := 0, 0
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w, random := newTestCluster(t, seed), rand.New(rand.NewPCG(seed, 0))
			c := &nameChecker{
				t:          t,
				requested:  map[nameClaim]bool{},
				granted:    map[nameClaim]bool{},
				challenges: map[nameClaim]int{},
			}
			for range 20 {
				runNameRound(w, c, random)
				for i := range w.Machines {
					for _, name := range contestedNames {
						b, err := w.resolve(i, name)
						c.checkLookup(name, b, err)
						if err == nil && b.Name != name {
							aliases++
						}
					}
				}
			}
			refusals += c.refusals
			checkNamesRecover(w)
		})
	}
	if min(refusals, aliases) < 20 {
		t.Errorf("%d refused claims and %d lookups of aliases: the operations hardly met", refusals, aliases)
	}
}

func runNameRound(w *testCluster, c *nameChecker, random *rand.Rand) {
	running := make([]bool, len(w.Machines))
	for i, m := range w.Machines {
		kind := random.IntN(7)
		name, other := contestedNames[random.IntN(3)], contestedNames[random.IntN(3)]
		running[i] = true
		m.Env.Go("test", func() {
			c.step(m.Env.Background(), m.Node.Buckets(), kind, name, other)
			running[i] = false
		})
	}
	if victim := random.IntN(2 * len(w.Machines)); victim < len(w.Machines) {
		w.run(time.Duration(random.IntN(150)) * time.Millisecond)
		w.Crash(w.Machines[victim])
		running[victim] = false
		w.run(50 * time.Millisecond)
		w.Boot(w.Machines[victim])
	}
	w.expectOK(w.Sched.RunUntil(10*time.Minute, func() bool { return !slices.Contains(running, true) }))
	w.run(time.Second)
}

// checkNamesRecover checks that the copies of all nodes come to agree, and that every name can be freed and taken.
func checkNamesRecover(w *testCluster) {
	w.run(5 * time.Minute)
	for _, name := range contestedNames {
		want, _ := w.resolve(0, name)
		w.run(time.Second)
		w.expectOK(errors.Join(w.runOnNodes([]int{0, 1, 2}, func(ctx context.Context, s *bucket.Store) error {
			got, _ := s.ResolveLocal(ctx, name)
			aliases, err := s.Names().Aliases(want.ID)
			isAlias := want.Name != "" && want.Name != name
			if got.ID != want.ID || slices.Contains(aliases, name) != isAlias {
				w.t.Errorf("%s: a node has %q with the aliases %q, want %q", name, got.Name, aliases, want.Name)
			}
			return err
		})...))

		if want.Name == name {
			w.expectOK(w.deleteBucket(1, name))
		} else if want.Name != "" {
			w.expectOK(w.removeAlias(1, want, name))
		}
		w.mustCreate(name, "last")
	}
}
