package replica

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// RequiredParts names the parts of a row that do not travel in its batch, such as the block lists of a large object.
// A replica stores or accepts the row only if it has all of them, so a quorum for the row is also one for its parts.
type RequiredParts struct {
	Table TableID `cbor:"1,keyasint"`
	// Prefix is the beginning of the sort key of every part.
	Prefix []byte    `cbor:"2,keyasint"`
	Runs   []PartRun `cbor:"3,keyasint"`
	// InSyncOnly exempts replicas that are not in sync. Set it only if the parts also belong to other rows that are on
	// a write quorum already, because such a replica then copies them before it serves reads.
	InSyncOnly bool `cbor:"4,keyasint,omitempty"`
}

// PartRun names Count parts. Their sort keys consist of RequiredParts.Prefix, ID, and a number from zero as four
// big-endian bytes.
type PartRun struct {
	ID    []byte `cbor:"1,keyasint"`
	Count uint32 `cbor:"2,keyasint"`
}

// PartRef identifies a required part by the index of its run, and its number within that run.
type PartRef struct {
	Run    uint32 `cbor:"1,keyasint,omitempty"`
	Number uint32 `cbor:"2,keyasint,omitempty"`
}

// SortKey returns the sort key of a part. ok is false if p does not name it.
func (p *RequiredParts) SortKey(ref PartRef) (sort []byte, ok bool) {
	if uint64(ref.Run) >= uint64(len(p.Runs)) || ref.Number >= p.Runs[ref.Run].Count {
		return nil, false
	}
	return binary.BigEndian.AppendUint32(slices.Concat(p.Prefix, p.Runs[ref.Run].ID), ref.Number), true
}

// missingPartsMax limits the parts that one MissingPartsError names.
const missingPartsMax = 1024

// MissingPartsError means that a request had no effect, because the replica lacks some of its RequiredParts.
type MissingPartsError struct {
	Parts []PartRef // the first missingPartsMax
}

// Error implements error.
func (e *MissingPartsError) Error() string {
	return fmt.Sprintf("the replica lacks at least %d parts of the row", len(e.Parts))
}

// checkRequiredParts returns a *MissingPartsError unless this replica has all of p, which may be nil.
func (tx *Tx) checkRequiredParts(p *RequiredParts) error {
	if p == nil || p.InSyncOnly && tx.unsynced {
		return nil
	}

	var missing []PartRef
	limit := tx.BatchLimit("table: missing parts per response", missingPartsMax)
	for i, run := range p.Runs {
		for n := uint32(0); n < run.Count && len(missing) < limit; n++ {
			ref := PartRef{Run: uint32(i), Number: n}
			if sort, _ := p.SortKey(ref); tx.storedRecord(p.Table, sort) == nil {
				missing = append(missing, ref)
			}
		}
	}
	if len(missing) > 0 {
		return &MissingPartsError{Parts: missing}
	}
	return nil
}
