package health

import "granary/core/rt"

// FailedDisk is a block disk or a data directory that its node cannot fully use.
type FailedDisk struct {
	Path   string `cbor:"1,keyasint"`
	IsHung bool   `cbor:"2,keyasint,omitempty"`
}

// SetFailedDisks records the disks that this node reports to others.
func (m *Monitor) SetFailedDisks(disks []FailedDisk) { m.failedDisks.Store(&disks) }

// FailedDisks returns the failed disks that a node has reported.
func (s ClusterSurvey) FailedDisks(node rt.NodeID) []FailedDisk { return s.reports[node].FailedDisks }
