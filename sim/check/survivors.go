package check

import (
	"fmt"
	"slices"

	"granary/core/store/block/local"
)

// Violation kinds after the loss of more nodes than the quorums tolerate.
const (
	// SurvivorsNotServing means that the survivors do not serve data that is on their disks.
	SurvivorsNotServing ViolationKind = "surviving data not served"
	// WrongHealth means that a status hides a loss that a client has been told of, or reports one falsely.
	WrongHealth ViolationKind = "status is wrong about lost data"
	// ServedWithoutQuorum means that a minority served a request before the other nodes were declared lost.
	ServedWithoutQuorum ViolationKind = "served without a quorum"
)

// SurvivingRow is the row of an object on one node that survived the loss of others. A list of the rows of a key
// begins with the newest.
type SurvivingRow struct {
	ETag string // empty for a deletion
	// Restorable is set if the survivors together have a copy or enough fragments of every block.
	Restorable bool
}

// NewestRow returns the first of the rows of a key, or a deletion if there are none.
func NewestRow(rows []SurvivingRow) SurvivingRow {
	if len(rows) == 0 {
		return SurvivingRow{Restorable: true}
	}
	return rows[0]
}

// CanRestore reports whether the files of a block include a copy or enough fragments.
func CanRestore(files []local.Holding) bool {
	return slices.Contains(files, fullCopy) || enoughFragments(files)
}

// SurvivorsServe checks the Gets and Heads of a history against the rows that survived a loss. Every read must return
// the newest surviving row of its key. Only a Get may fail, and only if the row's blocks did not survive.
//
// unsettled lists the writes that the loss may have left undecided. A key with such a write may also have the result of
// that write or any older surviving state, and its Gets may fail. No read may ever return wrong bytes.
func SurvivorsServe(reads *History, rows map[string][]SurvivingRow, unsettled []Op) (all []Violation) {
	for i, op := range reads.Ops {
		want := NewestRow(rows[op.Key])
		mayFail, legal := !want.Restorable, op.ETag == want.ETag
		for _, w := range unsettled {
			if w.Key == op.Key && w.Kind.isWrite() {
				mayFail = true
				legal = legal || op.Absent || op.Value == w.Value ||
					slices.ContainsFunc(rows[op.Key], func(r SurvivingRow) bool { return r.ETag == op.ETag })
			}
		}

		switch {
		case op.Mismatch != "":
			all = append(all, Violation{Kind: WrongBytes, Key: op.Key, Op: -1, By: -1, Text: op.String()})
		case op.Outcome == OK && !legal, op.Outcome != OK && (op.Kind == Head || !mayFail):
			all = append(all, Violation{
				Kind: SurvivorsNotServing,
				Key:  op.Key,
				Op:   -1,
				By:   -1,
				Text: fmt.Sprintf(
					"read %d at %v: %v, but the newest of %d surviving rows has the ETag %q", i, op.CalledAt, op,
					len(rows[op.Key]), want.ETag),
			})
		}
	}
	return all
}
