package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
	"granary/sim/testtier"
)

func sorted(m marks) []string { return slices.Sorted(maps.Keys(m)) }

// randomMarks returns n rows or fewer. Most are the same for all draws from one seed.
func randomMarks(r *rand.Rand, seed uint64, n int) marks {
	rows, same := marks{}, rand.New(rand.NewPCG(seed, 32))
	for range n {
		key, stamp := fmt.Sprint(same.IntN(n)), 1+same.Uint64N(9)
		switch r.IntN(20) {
		case 0:
		case 1:
			rows[key] = mark{Stamp: 1 + r.Uint64N(20), Dead: r.IntN(2) == 0}
		default:
			rows[key] = mark{Stamp: stamp}
		}
	}
	return rows
}

// One sync session makes two replicas identical in every table, whatever their initial rows.
func TestSyncIsAJoin(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(6) {
		c := newCluster(t, seed)
		a, b := c.nodes[0], c.nodes[1]
		r := rand.New(rand.NewPCG(seed, 31))
		n := []int{3, 300, 3000}[r.IntN(3)]
		each := func(f func(id string, x, y replica.Table[mark], pk []byte)) {
			for _, pk := range [][]byte{{1}, {2}, {3}} {
				f(fmt.Sprint(pk, " voted"), a.voted, b.voted, pk)
				f(fmt.Sprint(pk, " not voted"), a.plain, b.plain, pk)
			}
		}
		want := map[string]marks{}
		each(func(id string, x, y replica.Table[mark], pk []byte) {
			mine, theirs := randomMarks(r, seed, n), randomMarks(r, seed, n)
			c.mergeRows(a, x, pk, mine)
			c.mergeRows(b, y, pk, theirs)
			want[id] = maps.Clone(mine)
			for k, v := range theirs {
				want[id][k] = want[id][k].join(v)
			}
		})
		done := c.mustSync(a, b)
		each(func(id string, x, y replica.Table[mark], pk []byte) {
			at, bt := c.localRows(a, x, pk), c.localRows(b, y, pk)
			if !maps.EqualFunc(at, want[id], mark.equal) || !maps.EqualFunc(bt, want[id], mark.equal) {
				t.Errorf("seed %d, %s: %d and %d rows, want %d", seed, id, len(at), len(bt), len(want[id]))
			}
		})
		c.checkDigests(a)
		c.checkDigests(b)
		if again := c.mustSync(a, b); again.Rounds != 1 || again.Received+again.Sent > 0 {
			t.Errorf("seed %d: after %+v, once more: %+v", seed, done, again)
		}
	}
}

// Two stores that differ in 10 of a bucket's 100,000 rows converge with few round trips and little traffic.
func TestSyncOfFewDifferences(t *testing.T) {
	testtier.SkipSlow(t)
	const rows = 100_000
	c := newCluster(t, 2)
	a, b := c.nodes[0], c.nodes[1]
	all := marks{}
	for i := range rows {
		all[fmt.Sprintf("photos/2026/%06d.jpg", i)] = mark{Stamp: 5}
	}
	keys := sorted(all)
	for i, n := range []*node{a, b} {
		mine := maps.Clone(all)
		for j := range 10 {
			switch key := keys[(j*7919+17)%rows]; {
			case j < 4 && i == j%2:
				delete(mine, key)
			case j >= 4 && i == j%2:
				mine[key] = mark{Stamp: 6}
			}
		}
		c.mergeRows(n, n.voted, markPK, mine)
	}
	done := c.mustSync(a, b)
	t.Logf("%+v", done)
	if done.Rounds > 6 || done.Bytes > 128<<10 || done.Received != 8 || done.Sent != 5 {
		t.Errorf("%+v", done) // of 10, a has 2 alone and b 2; of the others each has 3 newer ones
	}
	if again := c.mustSync(b, a); again.Rounds != 1 {
		t.Errorf("not equal: %+v", again)
	}
}

// A replica votes on a row from anti-entropy as it would on a coordinator's write: permanently Newest if the
// row was the newest on arrival, and otherwise Superseded.
func TestSyncedRowsGetTheirVotes(t *testing.T) {
	c := newCluster(t, 3)
	a, b := c.nodes[0], c.nodes[1]
	c.mergeRows(a, a.voted, markPK, marks{"new": {Stamp: 50}, "old": {Stamp: 50}})
	c.mergeRows(b, b.voted, markPK, marks{"old": {Stamp: 60}})
	c.mustSync(b, a)
	vote := func(sort string, stamp uint64) (v quorum.Vote) {
		b.Do(func(ctx context.Context) {
			row, err := b.voted.EncodeRow([]byte(sort), mark{Stamp: stamp})
			if err != nil {
				t.Error(err)
				return
			}
			answers, err := b.Rows.Merge(ctx, replica.Batch{
				PK:       markPK,
				Items:    [][]replica.Row{{row}},
				StampMax: hlc.StampMax,
			})
			if err != nil {
				t.Error(err)
				return
			}
			v = answers[0].Vote
		})
		return v
	}
	for _, tt := range []struct {
		sort  string
		stamp uint64
		want  quorum.Vote
	}{
		{sort: "new", stamp: 50, want: quorum.Newest},
		{sort: "new", stamp: 49, want: quorum.Superseded},
		{sort: "new", stamp: 51, want: quorum.Newest},
		{sort: "new", stamp: 50, want: quorum.Newest},
		{sort: "old", stamp: 50, want: quorum.Superseded},
		{sort: "old", stamp: 60, want: quorum.Newest},
	} {
		if got := vote(tt.sort, tt.stamp); got != tt.want {
			t.Errorf("%s@%d: vote %v, want %v", tt.sort, tt.stamp, got, tt.want)
		}
	}
}

// A replica without free space reports that it is full, but still merges deletions, in both directions and
// across several messages. It receives the other rows once space is available.
func TestFullReplicaStillMergesDeletions(t *testing.T) {
	for _, asks := range []bool{false, true} {
		c := newCluster(t, 3)
		a, b := c.nodes[0], c.nodes[1]
		content, before := mark{Stamp: 2, Pad: make([]byte, answerBytesMax/3)}, mark{Stamp: 1}
		all, has := marks{}, marks{}
		for i := range 5 {
			gone, late := fmt.Sprintf("%d deleted", i), fmt.Sprintf("%d written", i)
			all[gone], has[gone] = mark{Stamp: 2, Dead: true}, before
			all[late] = content
		}
		c.mergeRows(a, a.plain, markPK, all)
		c.mergeRows(b, b.plain, markPK, has)
		from, to := a, b
		if asks {
			from, to = b, a
		}
		b.full = fmt.Errorf("%w: a test", replica.ErrFull)
		if _, err := c.sync(from, to); !errors.Is(err, replica.ErrFull) {
			t.Errorf("full replica asks %v: %v", asks, err)
		}
		for key, got := range c.localRows(b, b.plain, markPK) {
			if !got.Dead || len(got.Pad) > 0 {
				t.Errorf("full replica asks %v: it has %q: %+v", asks, key, got)
			}
		}
		c.checkDigests(b)
		b.full = nil
		if _, err := c.sync(from, to); err != nil {
			t.Errorf("with room, full replica asks %v: %v", asks, err)
		}
		if got := c.localRows(b, b.plain, markPK); len(got) != len(all) {
			t.Errorf("with room, full replica asks %v: %d rows, want %d", asks, len(got), len(all))
		}
	}
}

// Rows that are spread over many hash prefixes, as block references are, move by the hundred in each round trip.
func TestSyncOfScatteredRows(t *testing.T) {
	testtier.SkipSlow(t)
	const rows = 2048
	c := newCluster(t, 0)
	a, b := c.nodes[0], c.nodes[1]
	for i := range rows {
		c.mergeRows(b, b.plain, []byte{byte(i)}, marks{fmt.Sprint(i): mark{Stamp: 5}})
	}
	if done := c.mustSync(a, b); done.Received != rows || done.Rounds > 5 {
		t.Errorf("%+v", done)
	}
}

// Equal rows need one comparison and no list of keys, although the nodes disagree on their usage.
func TestSyncIgnoresUsage(t *testing.T) {
	c, _ := newPopulatedCluster(t, 1, 100)
	if done := c.mustSync(c.nodes[0], c.nodes[1]); done.Rounds != 1 || done.Bytes > 100 {
		t.Errorf("%+v", done)
	}
}

// A peer that needs a long time to catch up does not keep the other peers from being repaired.
func TestSlowPeerDoesNotStarveOthers(t *testing.T) {
	testtier.SkipSlow(t)
	c, rows := newCluster(t, 1), marks{}
	a := c.nodes[0]
	b := c.nodes[1]
	slow := c.nodes[2]
	for i := range 10_000 {
		rows[fmt.Sprintf("%04d", i)] = mark{Stamp: 5}
	}
	c.mergeRows(b, b.plain, markPK, rows)
	rows["missed"] = mark{Stamp: 5}
	c.mergeRows(a, a.plain, markPK, rows)

	a.Do(func(context.Context) {
		a.antiEntropy.job.SetSpeedLimit(500)
		a.antiEntropy.addHint(slow.ID)
		a.StartAntiEntropy()
	})
	c.Run(4 * time.Minute)

	if got := len(c.localRows(slow, slow.plain, markPK)); got == 0 || got == len(rows) {
		t.Fatalf("the slow peer has %d rows, but should be catching up", got)
	}
	if got := len(c.localRows(b, b.plain, markPK)); got != len(rows) {
		t.Errorf("the other peer has %d rows, want %d", got, len(rows))
	}
}
