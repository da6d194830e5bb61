package health

import (
	"cmp"
	"fmt"

	"granary/core/layout"
)

// CodingStatus describes the erasure code of the layout, and the full copies that wait to be trimmed to fragments.
type CodingStatus struct {
	// Code is the erasure code, in the form "k+m".
	Code string `json:"code"`
	// Durability tells people which failures coded objects survive while all replicas are healthy.
	Durability string `json:"durability"`
	// TrimBlocks and TrimBytes are the number and size of the copies in the trim queues of the connected nodes.
	TrimBlocks int64 `json:"trim_blocks"`
	TrimBytes  int64 `json:"trim_bytes"`
	// TrimWaiting is the reason why one of the nodes cannot trim. It is empty if none is waiting.
	TrimWaiting string `json:"trim_waiting,omitempty"`
}

// Coding returns the state of erasure coding, or nil if the layout has no code.
func (s ClusterSurvey) Coding() *CodingStatus {
	v := s.cluster.Layout
	if !v.Params.HasCode() {
		return nil
	}
	out := &CodingStatus{Code: v.Params.CodeName(), Durability: describeDurability(v)}
	for _, n := range s.cluster.Nodes {
		if r := s.reports[n.ID].Trimming; r.Blocks > 0 {
			out.TrimBlocks, out.TrimBytes = out.TrimBlocks+r.Blocks, out.TrimBytes+r.Bytes
			out.TrimWaiting = cmp.Or(out.TrimWaiting, r.Waiting)
		}
	}
	return out
}

// describeDurability compares the code of layout version v with full copies, and states the number of spare
// fragments after the loss of the zone with the most.
func describeDurability(v *layout.Version) string {
	perZone := 0
	for p := range layout.Partition(v.Params.Partitions) {
		perZone = max(perZone, v.MaxReplicasPerZone(p))
	}
	text := fmt.Sprintf("coded objects are about as durable as %d copies", v.Params.Parity()+1)
	switch spare := v.Params.Parity() - perZone; {
	case spare < 0:
		return text + ", and do not survive the loss of a zone"
	case spare == 0:
		return text + "; after the loss of a zone, one more fault loses data"
	default:
		return text + fmt.Sprintf("; they survive the loss of a zone, and of %d more of their nodes", spare)
	}
}
