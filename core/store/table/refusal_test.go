package table

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/store/table/replica"
)

// A write is refused after one replica has accepted its proposal. The refusal is reported only once that
// proposal can no longer be decided.
func TestRefusalIsFinal(t *testing.T) {
	for _, finisher := range []string{"after the refusal", "before the refusal"} {
		c := newTestCluster(t, 0, false)
		c.openConnections()
		a, b, far := c.nodes[0], c.nodes[1], c.nodes[2]
		stamp := func() (ballot replica.Ballot) {
			ballot.Stamp = max(a.tables.clock.Last(), b.tables.clock.Last(), b.tables.clock.Wall()) + 1
			return ballot
		}
		mine := &replica.Proposal{Ballot: stamp()}
		mine.Head = replica.Head{}.Next(mine.Ballot.Stamp, [16]byte{1})
		row, _ := b.locks.EncodeRow(lockRow.Sort, lock{Head: mine.Head, Holder: 1})
		mine.Rows = []replica.Row{row}
		accept := func(n *testNode) {
			ask := &replica.PaxosRequest{Phase: replica.Accept, Row: lockRow, Ballot: stamp(), Proposal: mine}
			n.Env.Go("accept", func() {
				if _, err := n.tables.handlePaxos(n.Env.Background(), n.Env.Self(), ask); err != nil {
					t.Error(err)
				}
			})
		}
		accept(far)
		c.Run(time.Second)
		if err := c.Model.Cut(b.Name, far.Name); err != nil {
			t.Fatal(err)
		}
		var result error
		c.do(b, func(ctx context.Context) {
			write := &proposer{paxosClient: paxosClient{Tables: b.tables, row: lockRow}, proposal: mine,
				usedSlowPath: true}
			write.Check = func(*FetchResult) error {
				if finisher == "after the refusal" {
					_ = c.Model.Isolate(b.Name)
					return errHeld
				}
				accept(a)
				accept(far)
				return errors.Join(errHeld, b.Env.Sleep(ctx, time.Second))
			}
			_, result = write.trySlowPath(ctx)
		})
		if errors.Is(result, errHeld) {
			t.Errorf("the write is refused, but another node can decide it %s", finisher)
		}
		c.Sched.Stop()
	}
}
