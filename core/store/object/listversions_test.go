package object

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/sim/sched"
)

// TestVersionListingsOfLaggingReplicas lets a random replica miss each write, before and after versioning is enabled.
// Every quorum must list what a cluster that missed nothing lists.
func TestVersionListingsOfLaggingReplicas(t *testing.T) {
	keys := []Key{"a", "a\x00", "a\x00/b", "a/", "a/1", "a/2", "b", "c/1", "c/2", "d"}
	play := func(seed uint64, isLagging bool) *testCluster {
		c := newTestCluster(t, seed, 0)
		r := rand.New(rand.NewPCG(seed, 0))
		for _, state := range []bucket.Versioning{bucket.Unversioned, bucket.Versioned, bucket.Suspended} {
			if state != bucket.Unversioned {
				c.setVersioning(state)
			}
			for range 12 - 3*int(state) {
				at := r.IntN(3)
				k, size := keys[r.IntN(len(keys))], r.IntN(4)
				lagging, reconnect := c.nodes[(at+1+r.IntN(2))%3], func() {}
				if isLagging {
					reconnect = c.inject(requestFault{from: c.nodes[at], to: lagging.Name[:1], method: writeMethod})
				}
				if size == 0 {
					c.nodes[at].removes(k, "")
				} else {
					c.nodes[at].writes(k, strings.Repeat("x", size))
				}
				c.Run(time.Second)
				reconnect()
			}
		}
		return c
	}

	for seed := range uint64(4) {
		reference, c := play(seed, false).nodes[0], play(seed, true)
		for _, q := range []VersionsQuery{
			{Max: PageMax}, {Max: 1}, {Max: 2}, {Max: 3, Delimiter: "/"}, {Max: 1, Delimiter: "\x00"},
			{Max: 2, Prefix: "a\x00"}, {Max: 2, Prefix: "a", ExactKey: true}, {Max: PageMax, KeyMarker: "a"},
		} {
			want := reference.versions(q)
			for i, n := range c.nodes {
				reconnect := c.inject(requestFault{from: n, to: c.nodes[(i+1)%3].Name[:1], method: "table.list"})
				if got := n.versions(q); got != want {
					t.Errorf("seed %d, node %s, %+v:\n got %q\nwant %q", seed, n.Name, q, got, want)
				}
				reconnect()
			}
		}
	}
}

// A conditional write of an unversioned object may be decided while it is only a proposal for the object row.
func TestVersionListingFinishesWriteOfObject(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("conditional: listings ignore pending originals") {
		c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutant)
		a, b := c.nodes[0], c.nodes[1]
		a.writes("other", "x") // opens the connections
		c.Run(5 * time.Second)
		c.inject(requestFault{from: a, to: "abc", method: paxosMethod, first: 2})
		c.inject(requestFault{from: a, to: "abc", method: writeMethod})
		_ = a.do(func(ctx context.Context, s *Store) error { // the outcome is unknown
			ifAbsent := WriteOptions{Condition: Condition{Absent: true}}
			_, err := putWith(ctx, s, plainBucket, "k", []byte("first"), ifAbsent)
			return err
		})
		expectDetected(t, mutant, problemsOf(b.checkVersions("k:50* other:10*")))
	}
}

// A monotonic listing of versions shows an object that only one replica has. Later reads must not miss it, even if the
// write arrives between the listing's two scans.
func TestMonotonicVersionListingWritesBack(t *testing.T) {
	for _, hasThirdAnswer := range []bool{true, false} {
		c := &trafficTest{testCluster: newTestCluster(t, 1, 0)}
		a := c.nodes[0]
		c.a = a
		a.writes("other", "x")
		c.Run(time.Second)
		c.overwriteAt(a)
		if !hasThirdAnswer {
			c.inject(requestFault{from: a, to: "c", method: "table.list"})
			c.inject(requestFault{from: a, to: "c", method: "table.fetch"})
		}

		// Two replicas that lack the object are a quorum, which need not show it.
		var page VersionsPage
		a.must(func(ctx context.Context, s *Store) (err error) {
			q := VersionsQuery{Prefix: "k", Max: PageMax}
			page, err = s.atLevel(table.Monotonic).Lister().ListVersions(ctx, testBucket, q)
			return err
		})
		if isListed := len(page.Versions) == 1; isListed == hasThirdAnswer {
			t.Fatalf("with a third answer: %v; listed %v", hasThirdAnswer, page.Versions)
		}

		a.crash()
		if err := c.nodes[1].checkVersions("k:10* other:10*"); err != nil && !hasThirdAnswer {
			t.Error(err)
		}
	}
}

// A page that ends among the rows that it has written back is empty, but still reveals the deletions before its end.
func TestEmptyMonotonicPageFinishesDeletions(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	a, b := c.nodes[0], c.nodes[1]
	var missed []RemoveRequest
	for i := range 2 * writeBackBatch {
		missed = append(missed, RemoveRequest{Key: Key(fmt.Sprint("missed", i))})
		b.writes(missed[i].Key, "x")
	}
	c.Run(time.Second)
	reconnect := c.inject(requestFault{from: b, to: "a", method: writeMethod})
	b.Do(func(ctx context.Context) { b.store.Remove(ctx, plainBucket, missed) })
	c.Run(time.Minute)
	reconnect()

	c.setVersioning(bucket.Versioned)
	r := RemoveRequest{Key: "deleted", Version: b.writes("deleted", "x")}
	b.must(func(ctx context.Context, s *Store) error { // only the first step of a deletion
		_, result := s.removeVersion(ctx, s.editor().startVersionEdit(ctx, testBucket, r.Key, r.Version), r)
		return result.Err
	})
	budget := a.tables.NewScanBudget()
	for !budget.Exhausted() {
		c.Run(time.Second)
	}

	a.must(func(ctx context.Context, s *Store) error {
		q := table.ListRequest{PK: model.PartitionKeyOf(testBucket), Budget: budget, WithOriginals: true}
		page, err := s.atLevel(table.Monotonic).Lister().listVersionRows(ctx, testBucket, q)
		if len(page.Items) > 0 || !page.More {
			t.Errorf("%d items, more: %v; want an empty, truncated page", len(page.Items), page.More)
		}
		return err
	})
	a.expectAbsent(r.Key)
}

// A request that needs several waves deletes the versions of a key from the oldest to the newest, so that a reader
// never finds one of them current again.
func TestWavesRestoreNoDeletedVersion(t *testing.T) {
	t.Run("current version with an ID", func(t *testing.T) { testWaveOrder(t, bucket.Versioned) })
	t.Run("current null version", func(t *testing.T) { testWaveOrder(t, bucket.Suspended) })
}

// testWaveOrder deletes all but the oldest version of a key, whose newest version is written in the state last.
func testWaveOrder(t *testing.T, last bucket.Versioning) {
	c := newTestCluster(t, 1, 0)
	c.setVersioning(bucket.Versioned)
	a, b := c.nodes[0], c.nodes[1]
	a.writes("k", "kept")
	var removals []RemoveRequest
	var newest string
	for i := range 40 {
		if i == 39 {
			c.setVersioning(last)
		}
		newest = fmt.Sprintf("%0*d", InlineMax, i)
		removals = append([]RemoveRequest{{Key: "k", Version: a.writes("k", newest)}}, removals...)
	}

	var results []RemoveResult
	a.Env.Go("delete", func() { results = a.store.Remove(a.Env.Background(), versionedBucket, removals) })
	for results == nil {
		if got := b.version("k", ""); got != newest && got != "kept" {
			t.Fatalf("a read returned the version %s", strings.TrimLeft(got, "0"))
		}
	}
	b.lists("k:4*")
}
