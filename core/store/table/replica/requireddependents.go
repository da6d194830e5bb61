package replica

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// RequiredDependents names the dependents of a row that do not travel in its batch, such as the block lists of a large
// object. A replica stores or accepts the row only if it has all of them, so a quorum for the row is also one for its
// dependents.
type RequiredDependents struct {
	Table TableID `cbor:"1,keyasint"`
	// Prefix is the beginning of the sort key of every dependent.
	Prefix []byte         `cbor:"2,keyasint"`
	Runs   []DependentRun `cbor:"3,keyasint"`
	// InSyncOnly exempts replicas that are not in sync. Set it only if the dependents also belong to other rows that
	// are on a write quorum already, because such a replica then copies them before it serves reads.
	InSyncOnly bool `cbor:"4,keyasint,omitempty"`
}

// DependentRun names Count dependents. Their sort keys consist of RequiredDependents.Prefix, ID, and a number from zero
// as four big-endian bytes.
type DependentRun struct {
	ID    []byte `cbor:"1,keyasint"`
	Count uint32 `cbor:"2,keyasint"`
}

// DependentRef identifies a required dependent by the index of its run, and its number within that run.
type DependentRef struct {
	Run    uint32 `cbor:"1,keyasint,omitempty"`
	Number uint32 `cbor:"2,keyasint,omitempty"`
}

// SortKey returns the sort key of a dependent. ok is false if p does not name it.
func (p *RequiredDependents) SortKey(ref DependentRef) (sort []byte, ok bool) {
	if uint64(ref.Run) >= uint64(len(p.Runs)) || ref.Number >= p.Runs[ref.Run].Count {
		return nil, false
	}
	return binary.BigEndian.AppendUint32(slices.Concat(p.Prefix, p.Runs[ref.Run].ID), ref.Number), true
}

// missingDependentsMax limits the dependents that one MissingDependentsError names.
const missingDependentsMax = 1024

// MissingDependentsError means that a request had no effect, because the replica lacks some of its RequiredDependents.
type MissingDependentsError struct {
	Dependents []DependentRef // the first missingDependentsMax
}

// Error implements error.
func (e *MissingDependentsError) Error() string {
	return fmt.Sprintf("the replica lacks at least %d parts of the row", len(e.Dependents))
}

// checkRequiredDependents returns a *MissingDependentsError unless this replica has all of p, which may be nil.
func (tx *Tx) checkRequiredDependents(p *RequiredDependents) error {
	if p == nil {
		return nil
	}
	if p.InSyncOnly && tx.unsynced {
		return nil
	}

	var missing []DependentRef
	limit := tx.BatchLimit("table: missing parts per response", missingDependentsMax)
	for i, run := range p.Runs {
		for n := uint32(0); n < run.Count && len(missing) < limit; n++ {
			ref := DependentRef{Run: uint32(i), Number: n}
			if sort, _ := p.SortKey(ref); tx.storedRecord(p.Table, sort) == nil {
				missing = append(missing, ref)
			}
		}
	}
	if len(missing) > 0 {
		return &MissingDependentsError{Dependents: missing}
	}
	return nil
}
