package table

import (
	"bytes"
	"slices"

	"github.com/zeebo/blake3"
)

// deadRun replaces consecutive dead rows, such as tombstones, in a replica's answer. The coordinator may ignore
// these rows only if every answer of the quorum has the same run. Otherwise one of them may be the deletion of a
// row that another replica still reports as live.
//
// Source: DESIGN.md, "Listings".
type deadRun struct {
	_      struct{} `cbor:",toarray"`
	After  []byte   // the last sort key that the replica examined before the run
	Digest [32]byte // covers the sort keys and values of the rows
}

// runPolicy selects the dead rows that a replica replaces with runs. The zero value selects none.
type runPolicy struct {
	// Verbatim is the number of dead rows at the start of an answer that are sent in full. It is at least 1, so
	// that a round advances even if every run is disputed.
	Verbatim int `cbor:"1,keyasint"`
	// Rows is the maximum length of a run.
	Rows int `cbor:"2,keyasint"`
}

// newRunPolicy returns the policy for a round. A few dead rows are always sent in full, so that a recent deletion
// does not cost a round trip. After a dispute, the next round starts at the disputed run and needs all its rows.
func newRunPolicy(runRows int, disputed bool) runPolicy {
	if disputed {
		return runPolicy{Verbatim: runRows, Rows: runRows}
	}
	return runPolicy{Verbatim: max(runRows/16, 1), Rows: runRows}
}

// runBuilder collects the runs of one answer.
type runBuilder struct {
	policy   runPolicy
	runs     []deadRun
	size     int // of the runs, in bytes
	verbatim int // dead rows sent in full
	open     int // rows in the last run, or 0 if it has ended
	hash     *blake3.Hasher
	buf      []byte
}

// absorbRow adds a row to a run and returns true, or returns false if the row must be sent in full. previous is
// the last sort key examined before the row.
func (b *runBuilder) absorbRow(previous, sort, row []byte, dead bool) bool {
	if !dead || b.policy.Rows <= 0 {
		b.endRun()
		return false
	}
	if b.verbatim < b.policy.Verbatim {
		b.verbatim++
		return false
	}

	if b.hash == nil {
		b.hash = blake3.New()
	}
	if b.open == 0 {
		run := deadRun{After: bytes.Clone(previous)}
		b.runs, b.size = append(b.runs, run), b.size+len(run.After)+len(run.Digest)
	}
	b.buf = packRow(b.buf[:0], sort, row, false)
	_, _ = b.hash.Write(b.buf) // cannot fail
	b.open++
	if b.open == b.policy.Rows {
		b.endRun()
	}
	return true
}

func (b *runBuilder) endRun() {
	if b.open > 0 {
		copy(b.runs[len(b.runs)-1].Digest[:], b.hash.Sum(b.buf[:0]))
		b.hash.Reset()
		b.open = 0
	}
}

// finish returns the runs in the order of the scan.
func (b *runBuilder) finish() []deadRun {
	b.endRun()
	return b.runs
}

// findDisputes compares the runs in the answers of a quorum. For each answer with a run that another answer
// lacks, it calls cut with the last sort key before the first such run. The answer is usable only up to that key.
func findDisputes(runs [][]deadRun, cut func(answer int, after []byte)) {
	votes := map[[32]byte]int{}
	for _, answer := range runs {
		for _, run := range answer {
			votes[run.Digest]++
		}
	}
	for i, answer := range runs {
		if j := slices.IndexFunc(answer, func(run deadRun) bool { return votes[run.Digest] < len(runs) }); j >= 0 {
			cut(i, answer[j].After)
		}
	}
}
