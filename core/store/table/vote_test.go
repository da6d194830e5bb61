package table

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
)

// put is a write of one voted mark.
func put(sort string) Write {
	return Write{Subject: fmt.Sprintf("mark %q", sort), PK: markPK}
}

// voted adds the voted row of t to w. It appends the stamp of each attempt to stamps.
func (n *testNode) voted(w Write, stamps *[]hlc.Stamp) Write {
	sort := strings.TrimSuffix(strings.TrimPrefix(w.Subject, "mark \""), "\"")
	w.Items = []WriteItem{{Voted: func(s hlc.Stamp) ([]replica.Row, error) {
		*stamps = append(*stamps, s)
		row, err := n.marks.EncodeRow([]byte(sort), mark{Stamp: uint64(s)})
		return []replica.Row{row}, err
	}}}
	return w
}

func futureMark(w *testCluster, d time.Duration) mark {
	at := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(w.Sched.Now() + d)
	return mark{Stamp: uint64(hlc.At(at))}
}

// A write is retried once with a higher timestamp if two of three replicas have a newer row, but not if only
// one has.
func TestRetryWithHigherStamp(t *testing.T) {
	for seed := range uint64(3) {
		c := newTestCluster(t, seed, false)
		c.openConnections()
		n := c.nodes[0]
		for behind, rounds := range []int{1, 1, 2, 2} {
			sort := fmt.Sprintf("behind%d", behind)
			newer := futureMark(c, 24*time.Hour)
			for _, other := range c.nodes[3-behind:] {
				c.mergeRows(other, other.marks, markPK, marks{sort: newer})
			}
			var stamps []hlc.Stamp
			trips := c.do(n, func(ctx context.Context) {
				stamp, err := n.tables.WriteOne(ctx, n.voted(put(sort), &stamps))
				if err != nil || stamp != stamps[len(stamps)-1] {
					t.Errorf("%s: %v, %v", sort, stamp, err)
				}
				if rounds == 2 && uint64(stamp) <= newer.Stamp {
					t.Errorf("%s: stamp %v is below what it replaces", sort, stamp)
				}
			})
			if trips != rounds || len(stamps) != rounds {
				t.Errorf("seed %d: %s: %d round trips, stamps %v, want %d", seed, sort, trips, stamps, rounds)
			}
		}
		// The far stamps of those keys do not make this one unwritable.
		var stamps []hlc.Stamp
		c.do(n, func(ctx context.Context) {
			if _, err := n.tables.WriteOne(ctx, n.voted(put("other"), &stamps)); err != nil ||
				len(stamps) != 1 {
				t.Errorf("another key afterwards: %v, stamps %v", err, stamps)
			}
		})
	}
}

// A write that one replica finds superseded waits only briefly for another that has just fallen silent, and no longer
// than the hedge delay for one that is known to be offline.
func TestRetryWithSilentReplica(t *testing.T) {
	const tripsPerAttempt = 4 // longer than the hedge delay
	for _, test := range []struct {
		silence  time.Duration
		tripsMax int
	}{{0, 5 * tripsPerAttempt}, {10 * time.Second, 2 * tripsPerAttempt}} {
		c := newTestCluster(t, 1, false)
		c.openConnections()
		n, peer := c.nodes[0], c.nodes[1]
		c.mergeRows(peer, peer.marks, markPK, marks{"k": futureMark(c, time.Hour)})
		slow := netsim.Degradation{Delay: (tripsPerAttempt - 1) * roundTrip}
		if err := errors.Join(c.Model.Degrade("b", "a", slow), c.Model.Isolate("c")); err != nil {
			t.Fatal(err)
		}
		c.Run(test.silence)

		var stamps []hlc.Stamp
		var err error
		trips := c.do(n, func(ctx context.Context) { _, err = n.tables.WriteOne(ctx, n.voted(put("k"), &stamps)) })
		if err != nil || len(stamps) != 2 || trips > test.tripsMax {
			t.Errorf("after %v of silence: %d attempts in %d round trips: %v", test.silence, len(stamps), trips, err)
		}
	}
}

// The early vote of the coordinator's replica does not overlook a newer row that it had before the write began.
func TestEarlyVoteSeesEarlierWrites(t *testing.T) {
	c := newTestCluster(t, 1, false)
	c.openConnections()
	newer := futureMark(c, time.Hour)
	for _, n := range c.nodes[:2] {
		c.mergeRows(n, n.marks, markPK, marks{"k": newer})
	}

	n := c.nodes[0]
	w := n.voted(put("k"), new([]hlc.Stamp))
	w.Replaceable = true
	c.do(n, func(ctx context.Context) {
		if stamp, err := n.tables.WriteOne(ctx, w); err != nil || uint64(stamp) <= newer.Stamp {
			t.Errorf("got timestamp %d, want one above %d: %v", stamp, newer.Stamp, err)
		}
	})
}

// A failed write returns on time, names the missing replicas, and reports whether it may have taken effect.
func TestWriteErrors(t *testing.T) {
	c := newTestCluster(t, 5, false)
	c.openConnections()
	n := c.nodes[0]
	write := func(limit time.Duration, sort string) (err error) {
		var stamps []hlc.Stamp
		c.do(n, func(ctx context.Context) {
			ctx, cancel := n.Env.WithTimeout(ctx, limit)
			defer cancel()
			_, err = n.tables.WriteOne(ctx, n.voted(put(sort), &stamps))
		})
		return err
	}
	if err := write(0, "k"); !errors.Is(err, quorum.ErrUnavailable) || errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("without time: %v", err)
	}
	if err := write(time.Second, "refused"); !errors.Is(err, &replica.Refusal{Code: "no"}) {
		t.Errorf("refused: %v", err)
	}
	for _, zone := range []string{"b", "c"} {
		if err := c.Model.Isolate(zone); err != nil {
			t.Fatal(err)
		}
	}
	err := write(time.Second, "k")
	if !errors.Is(err, quorum.ErrUnknown) || strings.Count(err.Error(), "no answer") != 2 ||
		!strings.Contains(err.Error(), "2 of 3 replicas needed, 0 answered") {
		t.Errorf("two silent: %v", err)
	}
	c.do(n, func(ctx context.Context) {
		ctx, cancel := n.Env.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err = n.tables.Fetch(ctx, "row", markPK, []byte("k"), "mark k", ReadOptions{}); err == nil {
			t.Error("read by one of three")
		}
	})
	if !errors.Is(err, quorum.ErrUnavailable) || errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("read: %v", err)
	}
}

// The error reports when a quorum answered only after the deadline.
func TestLateAnswers(t *testing.T) {
	c := newTestCluster(t, 5, false)
	n := c.nodes[0]
	c.do(n, func(context.Context) {
		tally := quorum.NewTally(c.View, true)
		for _, other := range c.nodes {
			tally.Add(other.Env.Self(), quorum.WriteAnswer{Vote: quorum.Newest})
		}
		err := n.tables.writeError(&writeAttempt{Write: put("k")}, tally)
		if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, quorum.ErrUnknown) {
			t.Errorf("got %v", err)
		}
	})
}

// A panic while building the rows of a write results in an unknown outcome instead of a hang.
func TestPanicInAWrite(t *testing.T) {
	c := newTestCluster(t, 6, false)
	n := c.nodes[0]
	c.do(n, func(ctx context.Context) {
		w := put("k")
		w.Items = []WriteItem{{Voted: func(hlc.Stamp) ([]replica.Row, error) { panic(rt.InjectedPanic("oops")) }}}
		if _, err := n.tables.WriteOne(ctx, w); !errors.Is(err, quorum.ErrUnknown) {
			t.Errorf("got %v", err)
		}
	})
}

// A replica that is catching up may get an acknowledged write, and report that it is in sync, between its early vote
// and the merge. It must not then vote Newest for an older write.
func TestUnsyncedReplicaDoesNotVoteEarly(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("table: an unsynced store votes early") {
		c := newTestCluster(t, 1, false, mutant)
		n, older := c.nodes[0], futureMark(c, 0)
		row, err := n.marks.EncodeRow([]byte("k"), older)
		if err != nil {
			t.Fatal(err)
		}
		batch := replica.Batch{
			PK:       markPK,
			Items:    [][]replica.Row{{row}},
			Plan:     migration.Plan{Newest: 1, Anchor: 1},
			StampMax: hlc.StampMax,
		}

		c.replaceStore(n)
		c.do(n, func(context.Context) { batch.WasNewest = n.tables.Store.PreviewVotes(batch, hlc.Stamp(older.Stamp)) })
		c.mergeRows(n, n.marks, markPK, marks{"k": futureMark(c, time.Second)})
		c.setGuard(n, inSync)
		c.do(n, func(ctx context.Context) {
			answers, err := n.tables.Store.Merge(ctx, batch)
			if err != nil || (answers[0].Vote == quorum.Newest) != (mutant != "") {
				t.Errorf("mutant %q: got %+v, %v", mutant, answers, err)
			}
		})
	}
}
