package replica

import (
	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
)

// RowID identifies a row within its partition key.
type RowID struct {
	Table TableID `cbor:"1,keyasint"`
	Sort  []byte  `cbor:"2,keyasint"`
}

// SpaceNeed is the check of free space that a write must pass.
type SpaceNeed uint8

// The needs of a write.
const (
	NeedsNoSpace      SpaceNeed = iota // a deletion, which a full replica admits from its allowance
	NeedsRowSpace                      // a write that adds rows
	NeedsContentSpace                  // a write whose rows hold content
)

// Known implements codec.Enum.
func (n SpaceNeed) Known() bool { return n <= NeedsContentSpace }

// FloorQuery announces a plain write of voted rows to a replica.
type FloorQuery struct {
	PK    []byte         `cbor:"1,keyasint"`
	Rows  []RowID        `cbor:"2,keyasint"`
	Plan  migration.Plan `cbor:"3,keyasint,omitzero"`
	Space SpaceNeed      `cbor:"4,keyasint,omitempty"`
}

// ReadFloor returns, for each row, the timestamp that a write must exceed to be the newest on this replica.
//
// Errors: ErrFull if the replica would refuse the write for lack of space; those of any read.
func (s *Store) ReadFloor(q *FloorQuery) (floors []hlc.Stamp, err error) {
	if q.Space != NeedsNoSpace {
		if err := s.space.checkFreeSpace(q.Space == NeedsContentSpace); err != nil {
			return nil, err
		}
	}
	err = s.kv.View(func(r kv.Reader) error {
		if err := migration.AdmitRead(s.env, r, q.Plan); err != nil {
			return err
		}
		reader := NewReader(r, q.PK)
		gc, err := reader.GCState()
		if err != nil {
			return err
		}
		for _, row := range q.Rows {
			head, err := s.readLocalHead(reader, Row{Table: row.Table, Sort: row.Sort})
			if err != nil {
				return WrapUnreadable(reader.KeyOf(row.Table, row.Sort), err)
			}
			floors = append(floors, max(gc.Closed, head.RootStamp()))
		}
		return nil
	})
	return floors, err
}
