package netsim

import (
	"slices"
	"sort"
	"time"
)

// sharedLink is a link with limited bandwidth, shared by all packets that traverse it.
//
// Invariant: busy holds disjoint, non-adjacent intervals in ascending order. No two packets therefore use the
// link at the same time, and the bytes carried in any interval are at most rate × duration.
type sharedLink struct {
	rate  BitRate       // the mean, if there is a curve
	curve *rateCurve    // nil if the rate is constant
	queue time.Duration // longest wait before a packet is dropped; 0 means unlimited
	busy  []busyInterval
}

// busyInterval is a half-open time interval [start, end) during which a link is busy.
type busyInterval struct{ start, end time.Duration }

// withLimits returns a link with sl's reservations, the given queue, and either a constant rate or a schedule. A
// nil link has unlimited bandwidth.
func (sl *sharedLink) withLimits(rate BitRate, schedule *Schedule[BitRate], queue time.Duration) *sharedLink {
	curve := newRateCurve(schedule)
	if curve != nil {
		rate = curve.meanRate()
	}
	l := newSharedLink(rate)
	if l != nil {
		l.curve, l.queue = curve, queue
		if sl != nil {
			l.busy = sl.busy
		}
	}
	return l
}

// isFull reports whether n bytes that reach the link at the given time find its queue full.
func (sl *sharedLink) isFull(at time.Duration, n int) bool {
	if sl.queue == 0 {
		return false
	}
	_, slot := sl.findSlot(at, n)
	if sl.curve != nil {
		// A modem's buffer has a fixed size, so packets wait longer while the link is slow.
		return sl.curve.bitsBetween(at, slot.start) > sl.rate.bitsIn(sl.queue)
	}
	return slot.start-at > sl.queue
}

// transmitEnd returns when n bytes have been transmitted, if their transmission begins at start.
func (sl *sharedLink) transmitEnd(start time.Duration, n int) time.Duration {
	if sl.curve != nil {
		return sl.curve.transmitEnd(start, n)
	}
	return start + sl.rate.transmitTime(n)
}

// reserveSlot reserves the first free interval at or after at that fits n bytes (n >= 1), and discards
// intervals that ended before now. now must never decrease, and at must not be before now. at may decrease
// between calls, because a packet with a long delay can reach a shared link after one that was sent later.
func (sl *sharedLink) reserveSlot(now, at time.Duration, n int) busyInterval {
	sl.dropExpired(now)
	i, taken := sl.findSlot(at, n)
	sl.insertSlot(i, taken)
	return taken
}

// findSlot returns the first free interval for n bytes at or after at, and its insertion index in busy.
func (sl *sharedLink) findSlot(at time.Duration, n int) (int, busyInterval) {
	i := sort.Search(len(sl.busy), func(i int) bool { return sl.busy[i].end > at })
	slot := busyInterval{at, sl.transmitEnd(at, n)}
	for ; i < len(sl.busy) && sl.busy[i].start < slot.end; i++ {
		slot = busyInterval{sl.busy[i].end, sl.transmitEnd(sl.busy[i].end, n)}
	}
	return i, slot
}

func (sl *sharedLink) dropExpired(now time.Duration) {
	i := 0
	for i < len(sl.busy) && sl.busy[i].end <= now {
		i++
	}
	sl.busy = sl.busy[i:]
}

// insertSlot inserts s before busy[i] and merges it with adjacent intervals.
func (sl *sharedLink) insertSlot(i int, s busyInterval) {
	if i > 0 && sl.busy[i-1].end == s.start {
		i--
		s.start = sl.busy[i].start
		sl.busy = slices.Delete(sl.busy, i, i+1)
	}
	if i < len(sl.busy) && sl.busy[i].start == s.end {
		sl.busy[i].start = s.start
		return
	}
	sl.busy = slices.Insert(sl.busy, i, s)
}
