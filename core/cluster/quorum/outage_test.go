package quorum

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/sim/sched"
)

// guardRecord is as much of a store as its guard needs.
type guardRecord struct {
	kv.Writer
	raw []byte
}

func (g *guardRecord) Put(_, value []byte)     { g.raw = value }
func (g *guardRecord) Get([]byte) (raw []byte) { return g.raw }

// drawVersions draws a layout and its successor, of up to six nodes in up to four zones.
func drawVersions(t *rapid.T) (before, after *layout.Version) {
	for range 2 {
		var roles []layout.Role
		for i := range rapid.IntRange(3, 6).Draw(t, "nodes") {
			zone := fmt.Sprint("z", rapid.IntRange(0, 3).Draw(t, "zone"))
			roles = append(roles, layout.Role{Node: node(i), Zone: layout.ZoneName(zone), Capacity: 1 << 20})
		}
		params := layout.Params{Replicas: rapid.IntRange(1, 3).Draw(t, "replicas"), Partitions: 4}
		next, err := layout.Assign(roles, params, after)
		if err != nil {
			t.Fatal(err)
		}
		before, after = after, next
	}
	return before, after
}

// TestOutageMatchesTallies checks that the availability reported in the status matches the verdicts that
// coordinators reach, with nodes down or lost and during a migration.
func TestOutageMatchesTallies(t *testing.T) {
	env := sched.New(sched.Options{Seed: 1}).NewEnv(rt.NodeID{99}, "replica")
	rapid.Check(t, func(t *rapid.T) {
		before, after := drawVersions(t)
		progress, down := map[rt.NodeID]migration.NodeProgress{}, map[rt.NodeID]bool{}
		for i := range 6 {
			p := migration.NodeProgress{Generation: 1, Store: []byte{1}}
			if before.IsStorageNode(node(i)) && rapid.IntRange(0, 4).Draw(t, "lost its store") > 0 {
				p.Since, p.Synced = 1, 1
			}
			switch rapid.IntRange(0, 3).Draw(t, "copied") {
			case 0:
				p = p.WithSynced(2)
			case 1:
				p.SyncedSteps = migration.StepsDone{Version: 2, Step: rapid.IntRange(1, 3).Draw(t, "step")}
			}
			p.Lost = rapid.IntRange(0, 9).Draw(t, "marked lost") == 0
			progress[node(i)], down[node(i)] = p, rapid.IntRange(0, 3).Draw(t, "down") == 0
		}
		layouts := migration.Layouts{
			Layout: after,
			Before: before,
			Stable: rapid.Uint64Range(1, 2).Draw(t, "stable"),
		}
		progressOf := func(id rt.NodeID) migration.NodeProgress { return progress[id] }
		s := migration.NewRoutingState(layouts, progressOf, nil)
		up := func(id rt.NodeID) bool { return !down[id] }
		needs := s.QuorumRequirements(up, func(rt.NodeID) bool { return true })
		for p, view := range s.Partitions {
			var want outage.FailedRequests
			write, read := NewTally(view, true), NewReadTally(view.ReadSet().ForReads())
			for _, id := range view.Targets() {
				if !up(id) {
					continue
				}
				var store guardRecord
				s.Guard(id, progress[id].Store).Put(&store)
				if inSync, err := migration.AdmitWrite(env, &store, view.Plan()); err != nil {
					t.Fatal(err)
				} else if inSync {
					write.Add(id, WriteAnswer{Vote: Newest})
				} else {
					write.Add(id, WriteAnswer{Vote: Stored})
				}
				if migration.AdmitRead(env, &store, view.Plan()) == nil {
					read.Add(id, WriteAnswer{Vote: Stored})
				}
			}
			if write.Verdict(false) != Acked {
				want.Writes = 1
			}
			if read.Verdict(false) != Acked {
				want.Reads = 1
			}
			got := outage.ClusterQuorums{Partitions: needs.Partitions[p : p+
				1]}.FailuresWithout(func(rt.NodeID) bool { return false })
			if got.Changes = false; got != want {
				t.Fatalf("partition %d, view %+v: %+v, and the answers of the replicas say %+v", p, view, got, want)
			}
		}
	})
}
