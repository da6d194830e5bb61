package migration

import (
	"slices"
	"testing"

	"granary/core/rt"
)

// The progress names a node that is leaving the layout unless it is offline and the others can do without it.
func TestProgressOmitsDeadLeavingNode(t *testing.T) {
	threeReplicas, oneReplica := modelLayout{0, 2, 3}, modelLayout{0, 0, 1}
	for _, tt := range []struct {
		name    string
		before  modelLayout
		offline []byte
		want    bool
	}{
		{name: "online", before: threeReplicas, want: true},
		{name: "offline alone", before: threeReplicas, offline: []byte{0}, want: false},
		{name: "offline with another replica", before: threeReplicas, offline: []byte{0, 1}, want: true},
		{name: "the only replica", before: oneReplica, offline: []byte{0}, want: true},
	} {
		m := migrationModel{before: tt.before.assign(t, nil)}
		m.after = modelLayout{1, 3, 3}.assign(t, m.before)
		n := modelNode{generation: 1, since: 1, synced: 1}
		routing := m.routing(modelState{stable: 1, nodes: [5]modelNode{n, n, n, n}})

		p := routing.Progress(func(id rt.NodeID) bool { return !slices.Contains(tt.offline, id[0]) })
		leaving := modelNodeID(0)
		transferring, fencing := slices.Contains(p.Transferring, leaving), slices.Contains(p.Fencing, leaving)
		if transferring != tt.want || fencing != tt.want {
			t.Errorf("%s: awaited to transfer: %v, to fence: %v; want %v", tt.name, transferring, fencing, tt.want)
		}
	}
}
