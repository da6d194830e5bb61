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
	rate  BitRate
	queue time.Duration // longest wait before a packet is dropped; 0 means unlimited
	busy  []busyInterval
}

// busyInterval is a half-open time interval [start, end) during which a link is busy.
type busyInterval struct{ start, end time.Duration }

// withLimits returns a link with p's reservations and the given rate and queue. A nil link has unlimited
// bandwidth.
func (p *sharedLink) withLimits(rate BitRate, queue time.Duration) *sharedLink {
	l := newSharedLink(rate)
	if l != nil {
		l.queue = queue
		if p != nil {
			l.busy = p.busy
		}
	}
	return l
}

// isFull reports whether n bytes that reach the link at the given time would wait longer than its queue.
func (p *sharedLink) isFull(at time.Duration, n int) bool {
	if p.queue == 0 {
		return false
	}
	_, slot := p.findSlot(at, n)
	return slot.start-at > p.queue
}

// reserveSlot reserves the first free interval at or after at that fits n bytes (n >= 1), and discards
// intervals that ended before now. now must never decrease, and at must not be before now. at may decrease
// between calls, because a packet with a long delay can reach a shared link after one that was sent later.
func (p *sharedLink) reserveSlot(now, at time.Duration, n int) busyInterval {
	p.dropExpired(now)
	i, taken := p.findSlot(at, n)
	p.insertSlot(i, taken)
	return taken
}

// findSlot returns the first free interval for n bytes at or after at, and its insertion index in busy.
func (p *sharedLink) findSlot(at time.Duration, n int) (int, busyInterval) {
	need := p.rate.transmitTime(n)
	i := sort.Search(len(p.busy), func(i int) bool { return p.busy[i].end > at })
	start := at
	for ; i < len(p.busy) && p.busy[i].start < start+need; i++ {
		start = max(start, p.busy[i].end)
	}
	return i, busyInterval{start, start + need}
}

func (p *sharedLink) dropExpired(now time.Duration) {
	i := 0
	for i < len(p.busy) && p.busy[i].end <= now {
		i++
	}
	p.busy = p.busy[i:]
}

// insertSlot inserts s before busy[i] and merges it with adjacent intervals.
func (p *sharedLink) insertSlot(i int, s busyInterval) {
	if i > 0 && p.busy[i-1].end == s.start {
		i--
		s.start = p.busy[i].start
		p.busy = slices.Delete(p.busy, i, i+1)
	}
	if i < len(p.busy) && p.busy[i].start == s.end {
		p.busy[i].start = s.start
		return
	}
	p.busy = slices.Insert(p.busy, i, s)
}
