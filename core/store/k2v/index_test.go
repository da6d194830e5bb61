package k2v

import (
	"testing"

	"granary/core/lib/crdt"
	"granary/core/rt"
)

// The index reports the counts of the current replicas. A former replica may permanently keep a write that no
// other replica has, so its count is used only until a current replica has reported.
func TestIndexOfFormerReplicas(t *testing.T) {
	saw := func(low uint64, entries int64) replicaCount {
		return replicaCount{At: 1, Progress: writeProgress{Low: low}, Counts: PartitionStats{Entries: entries}}
	}
	behind := rt.NodeID{1}
	present := rt.NodeID{2}
	former := rt.NodeID{3}
	row := indexRow{crdt.Map[rt.NodeID, replicaCount]{}.JoinKey(behind, saw(5, 1)).JoinKey(present, saw(6, 2)).
		JoinKey(former, saw(7, 3))}
	for _, c := range []struct {
		replicas []rt.NodeID
		want     int64
	}{
		{replicas: []rt.NodeID{behind, present}, want: 2},
		{replicas: []rt.NodeID{behind}, want: 1},
		{replicas: []rt.NodeID{{4}}, want: 3},
	} {
		if got := row.mostCurrentCount(c.replicas).Counts.Entries; got != c.want {
			t.Errorf("replicas %v: %d entries, want %d", c.replicas, got, c.want)
		}
	}
}
