package integration

import (
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/node"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// TestMigrationKeepsOldK2VSiblings: a node copies a replica that has missed the newest value of a K2V item. An
// older sibling, which is below the GC watermark and live on both, must survive. That holds for a node that
// took part in the last GC round, and for one whose watermark is behind that of the source.
func TestMigrationKeepsOldK2VSiblings(t *testing.T) {
	for _, watermarkBehind := range []bool{false, true} {
		f := newK2VGCCluster(t, "")
		f.insert(0, "sk", "", k2v.Value("old"))
		f.insert(0, "deleted", f.insert(0, "deleted", "", k2v.Value("x")), nil) // causes a GC round
		f.collectedBut(1)
		target, source := f.Machines[0], f.Machines[2]
		f.Crash(source)
		f.insert(0, "sk", "", k2v.Value("new"))
		f.OptionsForTest().PauseAntiEntropy = true
		for _, m := range f.Machines[:2] { // drops the hints, which would bring the new value to the source
			f.Crash(m)
		}
		for _, m := range f.Machines {
			f.BootIfDown(m)
		}
		f.mustRun(t, 10*time.Second)
		pk, _ := f.exportItems(target)
		f.do("take over", func(ctx context.Context) error {
			return f.RunOn(ctx, target, func(ctx context.Context, n *node.Node) error {
				if watermarkBehind {
					if err := forgetWatermark(ctx, n.Tables().Store, layout.PrefixOf(pk)); err != nil {
						return err
					}
				}
				done, err := n.Tables().TakeOver(ctx, source.ID, []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
					migration.SourceRequirement{}, func(context.Context, int) error { return nil })
				if err == nil && done.Sent == 0 {
					err = fmt.Errorf("the replicas did not differ: %+v", done)
				}
				return err
			})
		})
		if got := f.readOnAllNodes("sk"); strings.Count(got, `"old"`) != 1 || strings.Count(got, `"new"`) != 1 {
			t.Errorf("watermark behind: %v: reads show %s, want both values", watermarkBehind, got)
		}
	}
}

// forgetWatermark leaves only the closed timestamp of a GC state. It starts from an empty state, because a store
// refuses to lower its marks.
func forgetWatermark(ctx context.Context, s *replica.Store, p layout.Prefix) error {
	var closed replica.GCState
	err := s.KV().Update(ctx, func(w kv.Writer) error {
		defer w.Delete(binary.BigEndian.AppendUint16([]byte(keyspace.GCState), uint16(p)))
		return replica.EachGCState(w, p, p, func(g replica.GCState) bool {
			closed = replica.GCState{Prefix: p, Closed: g.Closed}
			return false
		})
	})
	if err != nil {
		return err
	}
	return s.ChangeGCStates(ctx, 1, []layout.Prefix{p}, func(g *replica.GCState) error {
		*g = closed
		return nil
	})
}
