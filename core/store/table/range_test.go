package table

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/store/table/replica"
)

// A range read in either direction and with any page size returns, in order, exactly the rows that two of
// three replicas have. Replicas that lack a row are repaired.
func TestRangeRowsIsTheJoin(t *testing.T) {
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 1))
		c := newTestCluster(t, seed, false)
		c.openConnections()
		at, want := []marks{{}, {}, {}}, marks{}
		for range r.IntN(60) {
			k, v := randomKey(r), mark{Stamp: r.Uint64N(3)}
			want[k] = v.Join(want[k])
			lacks := r.IntN(4) // 3: none
			for i := range at {
				if i != lacks {
					at[i][k] = v.Join(at[i][k])
				}
			}
		}
		for i, n := range c.nodes {
			c.mergeRows(n, n.lists, markPK, at[i])
		}
		q := RangeRequest{PK: markPK, Reverse: r.IntN(2) == 0, Max: choose(r, 1, 2, 5, 1000)}
		if r.IntN(2) == 0 {
			q.Start, q.End = []byte("a"), []byte("b/")
		}
		expected := want.keys()
		if q.Start != nil {
			expected = slices.DeleteFunc(expected, func(k string) bool { return k < "a" || k >= "b/" })
		}
		if q.Reverse {
			slices.Reverse(expected)
		}
		n := c.nodes[r.IntN(3)]
		var got []string
		trips := c.do(n, func(ctx context.Context) {
			for page := (RangeResult[mark]{Rest: q}); !page.Whole; {
				var err error
				if page, err = ReadRange(ctx, n.tables, n.lists, page.Rest); err != nil {
					t.Error(err)
					return
				}
				for i, k := range page.Sorts {
					got = append(got, string(k))
					if page.Rows[i].Stamp != want[string(k)].Stamp {
						t.Errorf("seed %d: %q is %v, want %v", seed, k, page.Rows[i], want[string(k)])
					}
				}
			}
		})
		if !slices.Equal(got, expected) || (q.Max == 1000 && trips != 1) {
			t.Errorf("seed %d: %+v in %d round trips:\n%q, want\n%q", seed, q, trips, got, expected)
		}
		if err := c.Sched.Run(20 * time.Second); err != nil {
			t.Fatal(err)
		}
		for _, k := range expected {
			lack := 0
			for _, n := range c.nodes {
				if c.localRows(n, n.lists, markPK)[k].Stamp != want[k].Stamp {
					lack++
				}
			}
			if lack > 1 {
				t.Errorf("seed %d: %d replicas still lack %q, which was read", seed, lack, k)
			}
		}
	}
}

// Reading ranges of several partition keys together gives the same results as reading each alone, even if
// they exceed one response. If they fit into one response, the read takes one round.
func TestRanges(t *testing.T) {
	for _, long := range []bool{false, true} { // keys that fill answers
		c := newTestCluster(t, 7, false)
		c.openConnections()
		r := rand.New(rand.NewPCG(7, 1))
		var qs []RangeRequest
		var want [][]string
		for p := range 4 {
			pk := append([]byte(nil), markPK...)
			pk[len(pk)-1] += byte(p)
			all := marks{}
			for i := range 400 {
				k := fmt.Sprintf("%04d", i)
				if long {
					k += strings.Repeat("x", 4000)
				}
				all[k] = mark{Stamp: 1}
			}
			for _, n := range []int{p % 3, (p + 1) % 3} {
				c.mergeRows(c.nodes[n], c.nodes[n].lists, pk, all)
			}
			for range 3 {
				from, to := fmt.Sprintf("%04d", r.IntN(400)), fmt.Sprintf("%04d", r.IntN(400))
				q := RangeRequest{
					PK:      pk,
					Start:   []byte(min(from, to)),
					End:     []byte(max(from, to)),
					Reverse: r.IntN(2) == 0,
					Max:     choose(r, 0, 1000),
				}
				keys := slices.DeleteFunc(all.keys(),
					func(k string) bool { return k < string(q.Start) || k >= string(q.End) })
				if q.Reverse {
					slices.Reverse(keys)
				}
				qs, want = append(qs, q), append(want, keys)
			}
		}
		got, rounds := make([][]string, len(qs)), 0
		trips := c.do(c.nodes[0], func(ctx context.Context) {
			index, open := make([]int, len(qs)), qs
			for i := range index {
				index[i] = i
			}
			for len(open) > 0 {
				rounds++
				pages, err := ReadRanges(ctx, c.nodes[0].tables, c.nodes[0].lists, open)
				if err != nil {
					t.Error(err)
					return
				}
				var rest []RangeRequest
				var at []int
				for i, page := range pages {
					for _, k := range page.Sorts {
						got[index[i]] = append(got[index[i]], string(k))
					}
					if !page.Whole {
						rest, at = append(rest, page.Rest), append(at, index[i])
					}
				}
				open, index = rest, at
			}
		})
		for i := range qs {
			if !slices.Equal(got[i], want[i]) {
				t.Errorf("long keys %v: range %d shows %d keys, want %d", long, i, len(got[i]), len(want[i]))
			}
		}
		if long != (rounds > 1) || (!long && trips != 1) {
			t.Errorf("long keys %v: %d rounds, %d round trips", long, rounds, trips)
		}
	}
}

// A read from the nearest replica takes no round trip and sees only that replica, while other ranges of the
// same call still use a quorum. If that replica is unresponsive or refuses, the next replica answers.
func TestNearestRange(t *testing.T) {
	c := newTestCluster(t, 1, false)
	c.openConnections()
	n := c.nodes[0]
	c.mergeRows(n, n.lists, markPK, marks{"here": {Stamp: 1}})
	for _, other := range c.nodes[1:] {
		c.mergeRows(other, other.lists, markPK, marks{"there": {Stamp: 1}})
	}
	type result struct {
		keys       string
		roundTrips int
	}
	wantRead := func(want result, qs ...RangeRequest) {
		t.Helper()
		var got []string
		trips := c.do(n, func(ctx context.Context) {
			pages, err := ReadRanges(ctx, n.tables, n.lists, qs)
			for _, page := range pages {
				got = append(got, fmt.Sprintf("%s", page.Sorts))
			}
			if err != nil {
				t.Error(err)
			}
		})
		if strings.Join(got, "") != want.keys || trips != want.roundTrips {
			t.Errorf("%s in %d round trips, want %s in %d", got, trips, want.keys, want.roundTrips)
		}
	}
	nearest := RangeRequest{PK: markPK, Nearest: true}
	wantRead(result{keys: "[here]", roundTrips: 0}, nearest)
	wantRead(result{keys: "[here][here there]", roundTrips: 1}, nearest, RangeRequest{PK: markPK})

	// The local replica refuses the read, and then one of the others is cut off too.
	nearest.Start = []byte("t")
	c.setGuard(n, migration.Guard{Newest: 9, ReadFence: 9, Synced: 9})
	wantRead(result{keys: "[there]", roundTrips: 1}, nearest)
	c.cut(c.nodes[1].Name)
	wantRead(result{keys: "[there]", roundTrips: 1}, nearest)
}

// If a replica of any set has a newer layout, the ranges are read again with that layout. The retries
// terminate, and the read fails immediately if too few replicas can answer.
func TestRangesRetryWithNewerLayout(t *testing.T) {
	c := newTestCluster(t, 1, false)
	c.openConnections()
	n := c.nodes[0]
	qs := []RangeRequest{{PK: []byte("p")}, {PK: []byte("q")}}
	before, after := c.View, c.View
	before.Live = []layout.QuorumSet{layout.MajorityQuorumSet(1, c.View.Live[0].Nodes)}
	after.Layout, after.Live = 2, []layout.QuorumSet{layout.MajorityQuorumSet(2, c.View.Live[0].Nodes)}
	for _, other := range c.nodes {
		c.setGuard(other, migration.Guard{Newest: 2, ReadFence: 2, Synced: 2})
	}
	learnt, enough := 0, 1
	c.learn = func() { learnt++ }
	c.views = func(p layout.Prefix) (migration.View, error) {
		if p == layout.PrefixOf([]byte("p")) || learnt >= enough {
			return after, nil
		}
		return before, nil
	}
	ask := func() (err error) {
		c.do(n, func(ctx context.Context) { _, err = ReadRanges(ctx, n.tables, n.lists, qs) })
		return err
	}
	if err := ask(); err != nil || learnt != 1 {
		t.Errorf("one newer layout: learnt %d times, %v", learnt, err)
	}
	learnt, enough = 0, 1000
	if err := ask(); !errors.Is(err, migration.ErrOldLayout) || learnt < 2 || learnt > len(c.nodes) {
		t.Errorf("replicas that tell no newer layout: learnt %d times, %v", learnt, err)
	}
	learnt = 0
	if err := c.Model.Isolate("c"); err != nil {
		t.Fatal(err)
	}
	start := c.Sched.Now()
	if err := ask(); !errors.Is(err, migration.ErrOldLayout) || c.Sched.Now()-start > replica.ReadTimeout/2 {
		t.Errorf("two of three refuse: %v after %v", err, c.Sched.Now()-start)
	}
	none := errors.New("no layout")
	c.views = func(layout.Prefix) (migration.View, error) { return migration.View{}, none }
	c.do(n, func(ctx context.Context) {
		if _, err := ReadRange(ctx, n.tables, n.lists, qs[0]); !errors.Is(err, none) {
			t.Errorf("without a layout: %v", err)
		}
	})
}

// Callbacks registered with AfterCommit run once the transaction is durable, and not if it fails.
func TestAfterCommit(t *testing.T) {
	c := newTestCluster(t, 1, false)
	n := c.nodes[0]
	c.do(n, func(ctx context.Context) {
		ran := 0
		change := func(fail error) error {
			return n.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
				tx := rows(markPK)
				tx.AfterCommit(func() { ran++ })
				tx.Records().Put([]byte("\x01own"), []byte("x"))
				if err := n.lists.Merge(tx, []byte("k"), mark{Stamp: 1}); err != nil {
					return err
				}
				return fail
			})
		}
		if err := change(fmt.Errorf("refused")); err == nil || ran != 0 {
			t.Errorf("%v, ran %d times", err, ran)
		}
		if err := change(nil); err != nil || ran != 1 {
			t.Errorf("%v, ran %d times", err, ran)
		}
	})
	if got := c.localRows(n, n.lists, markPK); got["k"].Stamp != 1 {
		t.Errorf("stored %v", got)
	}
}
