package table

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/table/replica"
)

// A transaction whose context ends during the commit is still reported as committed, and its AfterCommit
// callbacks run. They wake polls and queue repairs, which would otherwise be lost.
func TestAfterCommitRunsDespiteCancellation(t *testing.T) {
	c := newTestCluster(t, 0, false)
	n, ran := c.nodes[0], false
	n.commit = time.Minute
	c.do(n, func(ctx context.Context) {
		ctx, cancel := n.Env.WithTimeout(ctx, time.Second)
		defer cancel()
		err := n.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			rows(markPK).AfterCommit(func() { ran = true })
			return mergeUnchecked(rows(markPK), n.marks, "k", mark{Stamp: 5})
		})
		if err != nil || !ran {
			t.Errorf("error %v, After ran: %v", err, ran)
		}
	})
}

// Tables.Apply returns at its deadline while the slow commit continues.
func TestApplyDoesNotWaitForASlowCommit(t *testing.T) {
	c := newTestCluster(t, 0, false)
	n := c.nodes[0]
	n.commit = time.Minute
	row, err := n.lists.EncodeRow([]byte("k"), mark{Stamp: 5})
	if err != nil {
		t.Fatal(err)
	}
	c.do(n, func(ctx context.Context) {
		short, cancel := n.Env.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := n.tables.Apply(short, markPK, []replica.Row{row}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the deadline's error", err)
		}
		n.Env.Sleep(ctx, n.commit)
	})
	if rows := c.localRows(n, n.lists, markPK); len(rows) != 1 {
		t.Errorf("stored %v", rows)
	}
}

// Check and Build write to their caller's variables, so they must not run after WriteIf has returned.
func TestWriteIfCallsNothingAfterItReturned(t *testing.T) {
	c := newTestCluster(t, 0, false)
	c.openConnections()
	for _, n := range c.nodes[1:] {
		c.mergeLock(n, 1) // so the first proposal fails, and the write judges this state a round trip later
	}
	n, returned := c.nodes[0], false
	c.do(n, func(ctx context.Context) {
		request, cancel := n.Env.WithCancel(ctx)
		c.Sched.After(roundTrip/2, cancel)
		_, err := n.tables.WriteIf(request, ConditionalWrite{
			Subject: "lock",
			Row:     lockRow,
			ID:      [16]byte{9},
			Check: func(*FetchResult) error {
				if returned {
					t.Error("Judge ran after WriteIf had returned")
				}
				return nil
			},
			Build: func(h replica.Head) ([]replica.Row, error) {
				row, err := n.locks.EncodeRow(lockRow.Sort, lock{Head: h, Holder: 2})
				return []replica.Row{row}, err
			},
		})
		if returned = true; !errors.Is(err, quorum.ErrUnknown) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
		n.Env.Sleep(ctx, replica.WriteTimeout)
	})
}
