package replica

import (
	"context"
	"slices"

	"granary/core/cluster/feature"
	"granary/core/cluster/migration"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
)

// A monotonic read may return a state only if no later read can miss it. Replies from a write quorum prove that. This
// file lets a replica remember other evidence, for the reads that get no such replies.
//
// Source: ../DESIGN.md, "Marks".

// FeatureLinearizable enables the standings of rows, and the write path on which every write takes effect once.
const FeatureLinearizable feature.Feature = 8

// Standing is a replica's knowledge of whether other replicas have the state of its row.
type Standing uint8

// The standings of a row.
const (
	// Inherited means that the state was stored before FeatureLinearizable.
	Inherited Standing = iota
	// Unconfirmed means that the replica knows nothing. It is always safe to assume this.
	Unconfirmed
	// Established is like Unconfirmed, but the replica had the state before it learned of the reader's newest layout.
	Established
	// Marked means that a write quorum of every live replica set has had the state as its newest.
	Marked
)

// Known implements codec.Enum.
func (s Standing) Known() bool { return s <= Marked }

// The keys of the fields of storedRow that hold its standing.
const (
	fieldStoredInLayout = 6
	fieldIsMarked       = 7
)

// StandingOf returns the standing of a stored record, which may be nil, for a reader with the given plan.
func (t *typedTable[T]) StandingOf(stored []byte, plan migration.Plan) Standing {
	_, payload, err := codec.Open(stored, t.def.Kind)
	if err != nil {
		return Unconfirmed
	}
	if PickAt(payload, fieldIsMarked) != nil {
		return Marked
	}
	field := PickAt(payload, fieldStoredInLayout)
	if field == nil {
		return Inherited
	}
	if _, layout, _, ok := cborHead(field); ok && layout < plan.Newest {
		return Established
	}
	return Unconfirmed
}

// Standing returns the standing of a local row.
func (s *Store) Standing(r *Reader, id TableID, sort []byte, plan migration.Plan) Standing {
	schema, err := s.registry.Schema(id)
	if err != nil || !schema.HasStandings() {
		return Unconfirmed
	}
	return schema.StandingOf(r.storedRecord(id, sort), plan)
}

// HasStandings implements Schema.
func (t *typedTable[T]) HasStandings() bool { return t.def.Standings }

// Mark names a state of a row that has reached a write quorum.
type Mark struct {
	Table TableID `cbor:"1,keyasint"`
	Sort  []byte  `cbor:"2,keyasint"`
	Head  Head    `cbor:"3,keyasint"`
}

// MarksOf returns a Mark for each of the rows whose table has standings.
func (r *Registry) MarksOf(rows []Row) (marks []Mark) {
	for _, row := range rows {
		schema, err := r.Schema(row.Table)
		if err != nil || !schema.HasStandings() {
			continue
		}
		if state, err := schema.State(row.Value); err == nil {
			marks = append(marks, Mark{Table: row.Table, Sort: row.Sort, Head: state.Head})
		}
	}
	return marks
}

// StoreMarks marks those local rows that still are in the given states.
func (s *Store) StoreMarks(ctx context.Context, pk []byte, marks []Mark) error {
	return s.kv.Update(ctx, func(w kv.Writer) error {
		for _, m := range marks {
			schema, err := s.registry.Schema(m.Table)
			if err != nil {
				return err
			}
			if err := schema.storeMark(w, NewReader(w, pk).KeyOf(m.Table, m.Sort), m.Head); err != nil {
				return err
			}
		}
		return nil
	})
}

// storeMark implements Schema.
func (t *typedTable[T]) storeMark(w kv.Writer, key []byte, head Head) error {
	stored := w.Get(key)
	if stored == nil || !t.def.Standings {
		return nil
	}
	rec, err := codec.Load[storedRow](stored, t.def.Kind)
	if err != nil {
		return WrapUnreadable(key, t.wrapDecodeError(err))
	}
	state, err := t.State(rec.Row)
	if err != nil {
		return WrapUnreadable(key, err)
	}
	if state.Head != head || rec.IsMarked {
		return nil
	}
	rec.StoredInLayout, rec.IsMarked = 0, true
	if stored, err = t.seal(rec); err == nil {
		w.Put(key, stored)
	}
	return err
}

// knownStanding is the standing of a state that a transaction may store in any row.
type knownStanding struct {
	head     Head
	standing Standing
}

// AdoptStanding lets the transaction store the state of a row from another replica with the standing that it has there.
func (tx *Tx) AdoptStanding(row Row, standing Standing) {
	if !tx.hasStandings() {
		return
	}
	for _, m := range tx.registry.MarksOf([]Row{row}) {
		tx.standings = append(tx.standings, knownStanding{m.Head, standing})
	}
}

func (tx *Tx) hasStandings() bool {
	return tx.store != nil && tx.store.features.Has(FeatureLinearizable)
}

// headOf returns the head of a row whose table has standings, and the zero Head for any other.
func (t *typedTable[T]) headOf(v *T) Head {
	switch {
	case v == nil || !t.def.Standings:
		return Head{}
	case t.Voted():
		return t.def.Head(*v)
	}
	return t.def.Last(*v)
}

// updateStanding sets the standing of a record whose head changes from was to is. The state that is replaced keeps its
// standing if a hook moves it to another row.
func (tx *Tx) updateStanding(rec *storedRow, was, is Head) {
	if is == (Head{}) || !tx.hasStandings() {
		return
	}
	standing := Unconfirmed
	if i := slices.IndexFunc(tx.standings, func(k knownStanding) bool { return k.head == is }); i >= 0 {
		standing = tx.standings[i].standing
	}
	if was == is && standing != Marked {
		return
	}

	switch {
	case was == Head{} || was == is:
	case rec.IsMarked:
		tx.standings = append(slices.Clip(tx.standings), knownStanding{was, Marked})
	case rec.StoredInLayout == 0:
		tx.standings = append(slices.Clip(tx.standings), knownStanding{was, Inherited})
	}
	rec.StoredInLayout, rec.IsMarked = 0, standing == Marked
	if standing != Marked && standing != Inherited {
		guard, _ := migration.ReadGuard(tx.w)
		rec.StoredInLayout = max(guard.Newest, 1)
	}
}
