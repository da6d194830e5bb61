package health

import (
	"granary/core/cluster/membership"
	"granary/core/rt"
)

// featureDataFaults lets a node report its DataFaults to other nodes.
const featureDataFaults membership.Feature = 4

// DataFaults is a node's evidence of unreadable data. Each field corresponds to a warning in its own status.
type DataFaults struct {
	BlocksUnavailable bool `cbor:"1,keyasint,omitempty"`
	ObjectsLost       bool `cbor:"2,keyasint,omitempty"`
	RowsLost          bool `cbor:"3,keyasint,omitempty"`
	RowsUnreadable    bool `cbor:"4,keyasint,omitempty"`
	RowsUnsupported   bool `cbor:"5,keyasint,omitempty"`
	MetadataDamaged   bool `cbor:"6,keyasint,omitempty"`
}

// DataFaults returns the faults that a node has reported.
func (s ClusterSurvey) DataFaults(id rt.NodeID) DataFaults { return s.reports[id].Faults }

// IsRechecking reports whether the blocks that a node reports as unavailable are being checked again.
func (s ClusterSurvey) IsRechecking(id rt.NodeID) bool { return s.reports[id].Rechecking }
