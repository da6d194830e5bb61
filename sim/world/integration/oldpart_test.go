package integration

import (
	"context"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// The parts of an open upload count as tombstones, but anti-entropy restores one even if it is below the purge mark.
func TestOldPartOfOpenUploadIsRestored(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: a retained tombstone counts as purged") {
		w, c := withBucket(t, optionsWithSpare(2), mutant)
		m := w.Machines[0]
		c.expect(200, "PUT", c.uploadTargets()[1], []byte("part"))
		w.mustRun(t, 2*time.Minute)

		part := rowKeys(m, replica.Upload)[1]
		c.onNode(m, func(ctx context.Context, n *node.Node) error {
			uploads, at, err := n.Tables().Store.Registry().ParseKey(part)
			if err != nil {
				return err
			}
			return n.Tables().Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
				tx := rows(at.PK)
				return uploads.RemoveLost(tx, part, tx.Records().Get(part))
			})
		})
		w.mustRun(t, 15*time.Second)
		if restored := m.KV.Reader().Get(part) != nil; restored != (mutant == "") {
			t.Errorf("mutant %q: restored: %v", mutant, restored)
		}
	}
}
