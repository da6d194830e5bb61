// Package history records the requests of concurrent clients of real processes, for the checkers of sim/check.
//
// This package is not public API, and may change at any time.
package history

import (
	"slices"
	"sync"
	"time"

	"granary/sim/check"
)

// Recorder records the requests and responses of clients for the checkers. It is safe for concurrent use.
type Recorder struct {
	began time.Time

	mu        sync.Mutex
	history   check.History
	lastValue uint64
}

// NewRecorder returns an empty Recorder, whose times count from now.
func NewRecorder() *Recorder { return &Recorder{began: time.Now()} }

// NewContentID returns a unique content ID for a write.
func (r *Recorder) NewContentID() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastValue++
	return r.lastValue
}

// BeginOp records the start of an operation and returns its index in the history.
func (r *Recorder) BeginOp(op check.Op) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.history.Begin(time.Since(r.began), op)
}

// EndOp records the completion of operation i. If change is not nil, it is called first to fill in the result.
func (r *Recorder) EndOp(i int, o check.Outcome, change func(*check.Op)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if change != nil {
		change(&r.history.Ops[i])
	}
	r.history.End(time.Since(r.began), i, o)
}

// NextEvent returns a new event number in the history's logical order.
func (r *Recorder) NextEvent() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.history.Tick()
}

// Snapshot returns a copy of the history so far. Operations that are in progress have an unknown outcome.
func (r *Recorder) Snapshot() *check.History {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.history
	h.Ops = slices.Clone(h.Ops)
	return &h
}
