package health

import "granary/core/rt"

// ReadErrorRemedy is the beginning of all advice about read errors.
const ReadErrorRemedy = "Check the disk's cable and power supply, or the file server of a network share. If the " +
	"errors of a disk continue, stop the node, copy the disk with ddrescue, and continue with the copy."

// UnionCaution precedes all advice to give up data, if a node keeps its files on a union of disks.
const UnionCaution = "On a union of disks, the files of a missing disk look lost. Before you delete or discard " +
	"anything, make sure that every disk of the union is mounted."

// DataFaults is a node's evidence of unreadable data. Each field corresponds to a warning in its own status.
type DataFaults struct {
	BlocksUnavailable bool `cbor:"1,keyasint,omitempty"`
	ObjectsLost       bool `cbor:"2,keyasint,omitempty"`
	RowsLost          bool `cbor:"3,keyasint,omitempty"`
	RowsUnreadable    bool `cbor:"4,keyasint,omitempty"`
	RowsUnsupported   bool `cbor:"5,keyasint,omitempty"`
	MetadataDamaged   bool `cbor:"6,keyasint,omitempty"`
	// DiskReadErrors is set if a disk has failed to read rows or blocks since its last scrub without such an error.
	DiskReadErrors bool `cbor:"7,keyasint,omitempty"`
	// RowsAwaitDisk is set if rows can be neither read nor repaired because of read errors. RowsUnreadable is then set
	// too.
	RowsAwaitDisk bool `cbor:"8,keyasint,omitempty"`
}

// DataFaults returns the faults that a node has reported.
func (s ClusterSurvey) DataFaults(id rt.NodeID) DataFaults { return s.reports[id].Faults }

// IsRechecking reports whether the blocks that a node reports as unavailable are being checked again.
func (s ClusterSurvey) IsRechecking(id rt.NodeID) bool { return s.reports[id].Rechecking }
