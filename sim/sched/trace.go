package sched

import (
	"fmt"
	"math/bits"
	"runtime/debug"
)

// CheckpointInterval is the number of events between two checkpoints of the trace hash.
const CheckpointInterval = 1024

// traceHasher is the running hash over all events of a run.
type traceHasher struct {
	hash        uint64
	count       uint64
	checkpoints []uint64
	window      [2]uint64
	events      []string
}

// mixHash mixes x into h. The multiplication makes the result order-dependent, and the rotation propagates
// high bits into low bits.
func mixHash(h, x uint64) uint64 {
	h = (h ^ x) * 0x9fb21c651e98df25
	return h ^ bits.RotateLeft64(h, 29)
}

func (t *traceHasher) addEvent(s *Sched, kind string, values ...uint64) {
	h := mixHash(t.hash, uint64(len(kind))<<32|uint64(len(values)))
	for i := range len(kind) {
		h = mixHash(h, uint64(kind[i]))
	}
	for _, v := range values {
		h = mixHash(h, v)
	}
	t.hash = h
	if t.count >= t.window[0] && t.count < t.window[1] {
		t.recordEventDetails(s, kind, values)
	}
	t.count++
	if t.count%CheckpointInterval == 0 {
		t.checkpoints = append(t.checkpoints, h)
	}
}

// recordEventDetails stores a detailed description of an event. It copies values so that the slice does not escape
// to the heap for events that are not recorded.
func (t *traceHasher) recordEventDetails(s *Sched, kind string, values []uint64) {
	kept := append([]uint64(nil), values...)
	who, stack := "scheduler", ""
	if s.cur != nil {
		who = fmt.Sprintf("%s/%s#%d", s.cur.env.name, s.cur.name, s.cur.id)
		if s.cur.running {
			stack = "\n" + string(debug.Stack())
		}
	}
	t.events = append(t.events, fmt.Sprintf("%d %v %s %s %x%s", t.count, s.now, who, kind, kept, stack))
}

// FirstDifference compares the recorded events of two runs, and describes the first one that differs.
func FirstDifference(a, b []string) string {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return fmt.Sprintf("first differing event:\n  one:   %s\n  other: %s", a[i], b[i])
		}
	}
	if len(a) != len(b) {
		return fmt.Sprintf("one run has %d events in the window, the other %d", len(a), len(b))
	}
	return "the recorded events are the same"
}
