package repair

import (
	"bytes"
	"errors"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// This file keeps track of the rows that the disk has failed to read. DESIGN.md, "Read errors", has the rules.

// errMayBeLastCopy means that a row which the disk fails to read is not replaced, although the other replicas have
// answered.
var errMayBeLastCopy = errors.New("the disk cannot read the row, which may be the last copy of a write")

// readErrorState describes the read errors since the last scrub pass that had none.
type readErrorState struct {
	// Rows counts the rows that have entered the repair queue after a read error. It is an estimate: a row can enter
	// repeatedly, and not every increase is stored.
	Rows int64 `cbor:"1,keyasint,omitempty"`
	// Recent is set if a read has failed since the latest pass began.
	Recent bool `cbor:"2,keyasint,omitempty"`
}

// readErrorHistory holds a node's readErrorState, of which the scrub stores a copy. It is safe for concurrent use.
type readErrorHistory struct {
	lock      rt.Locker
	state     readErrorState
	needsPass bool // the disk may have recovered since the latest pass began
}

func (h *readErrorHistory) current() (state readErrorState, needsPass bool) {
	h.lock.Lock()
	defer h.lock.Unlock()
	return h.state, h.needsPass
}

// restore adds the state from before a restart, during which the disk may have been fixed.
func (h *readErrorHistory) restore(stored readErrorState) {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.state.Rows = max(h.state.Rows, stored.Rows)
	h.state.Recent = h.state.Recent || stored.Recent
	h.needsPass = h.needsPass || stored.Recent
}

// recordError notes a failed read, and reports whether it is the first since the latest pass began.
func (h *readErrorHistory) recordError(isNewRow bool) (isFirst bool) {
	h.lock.Lock()
	defer h.lock.Unlock()
	if isNewRow || h.state.Rows == 0 {
		h.state.Rows++
	}
	isFirst = !h.state.Recent
	h.state.Recent = true
	return isFirst
}

// recordRecovery notes that a queued row has become readable without a repair, and reports whether a pass is needed.
func (h *readErrorHistory) recordRecovery() (needsPass bool) {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.needsPass = h.state.Recent
	return h.needsPass
}

func (h *readErrorHistory) beginPass() {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.state.Recent = false
	h.needsPass = false
}

// endPass reports whether the pass was the first without read errors after some with them.
func (h *readErrorHistory) endPass() (hasRecovered bool) {
	h.lock.Lock()
	defer h.lock.Unlock()
	hasRecovered = h.state.Rows > 0 && !h.state.Recent
	if hasRecovered {
		h.state.Rows = 0
	}
	return hasRecovered
}

// OnReadsRecovered sets a function that the scrub calls when all rows are readable again after read errors. It corrects
// what was derived from the rows meanwhile, and must not block. Call OnReadsRecovered before the node starts.
func (r *Repairer) OnReadsRecovered(f func()) { r.onReadsRecovered = f }

// inferReadErrors returns the stored read errors. Below feature level 6, a node stored no count, and asked for a scan
// of all rows instead. If none was corrupt, the cause must have been a read error.
func (s scrubState) inferReadErrors() readErrorState {
	if s.ReadErrors.Rows == 0 && s.Corrupt == 0 && bytes.Equal(s.Resume, []byte{rowkey.First}) {
		return readErrorState{Rows: 1, Recent: true}
	}
	return s.ReadErrors
}

// HasRecordedReadErrors reports whether a store has had read errors since its last scrub pass without any. Its digests
// may then be wrong until a node has scrubbed it.
func HasRecordedReadErrors(r kv.Reader) bool {
	state, _, err := scrubRecord.Get(r)
	return err == nil && state.inferReadErrors().Rows > 0
}

// CountReadErrors estimates the number of rows that this node's disk has failed to read since the last scrub pass
// without such an error, even if they have been repaired.
//
// Errors: errors of the store.
func (r *Repairer) CountReadErrors() (int64, error) {
	stored, _, err := r.scrub.loadState()
	state, _ := r.Unreadable.readErrors.current()
	return max(state.Rows, stored.inferReadErrors().Rows), err
}

// CountRowsAwaitingDisk returns the number of this node's rows that can be neither read nor repaired until a disk
// recovers from its read errors. The node remembers only a few thousand of them.
func (r *Repairer) CountRowsAwaitingDisk() int {
	return r.Unreadable.countVerdicts(func(l replica.Loss) bool { return l == replica.ReadFailed })
}
