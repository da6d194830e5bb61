// Package diskmodel emulates a 7,200 rpm desktop disk with a write cache, as a block device with ext4 or XFS on it.
// The data goes to an image file at once, and only the answers are delayed.
//
// The disk transfers 150 MB/s. Moving the head costs 8 ms for a read and 4 ms for a cached write, and a flush costs
// another 4 ms. Unlike a real disk, it does not reorder waiting reads, so concurrent reads are somewhat too slow.
//
// A [Fault] makes reads or writes fail in chosen ranges, below the kernel's real file system and page cache.
package diskmodel

import (
	"cmp"
	"slices"
	"time"
)

// BytesPerSecond is the rate of a sequential transfer, without a slowdown.
const BytesPerSecond = 150e6

const (
	readSeek  = 8 * time.Millisecond // a short seek and half a revolution
	writeSeek = 4 * time.Millisecond // cached writes are sorted, so they wait less
	flushTime = 4 * time.Millisecond

	// nearBytes is the largest gap that passes under the head without a seek.
	nearBytes = 512 << 10
	// readBufferBytes is how far behind the head a read still finds its data in the disk's buffer. The requests of
	// one sequential read can arrive out of order.
	readBufferBytes = 2 << 20
	// The write cache is written out when it reaches either limit.
	cacheBytesMax, cacheExtentsMax = 32 << 20, 512
)

// Counters are the totals of a disk since it was mounted.
type Counters struct {
	Seeks, Flushes, ReadBytes, WrittenBytes int64
	// Busy is the time spent on seeks, transfers and flushes, without a slowdown. It depends only on the sequence of
	// the requests, and not on when they arrive.
	Busy time.Duration
	// Errors is the number of requests that a Fault has failed.
	Errors int64
}

// Since returns the increase over an earlier reading.
func (c Counters) Since(o Counters) Counters {
	return Counters{c.Seeks - o.Seeks, c.Flushes - o.Flushes, c.ReadBytes - o.ReadBytes,
		c.WrittenBytes - o.WrittenBytes, c.Busy - o.Busy, c.Errors - o.Errors}
}

// extent is a range of bytes on the disk, without its end.
type extent struct{ start, end int64 }

// model computes when requests complete. Its methods take the time of a request's arrival, and return the time of
// the answer, both since an arbitrary origin. It is not safe for concurrent use.
type model struct {
	Counters
	head      int64
	busyUntil time.Duration

	cache       []extent
	cachedBytes int64
	cachedSince time.Duration
}

// moveHeadOver returns the time needed to reach and transfer an extent.
func (m *model) moveHeadOver(e extent, seek time.Duration) time.Duration {
	from := m.head
	if gap := e.start - m.head; gap >= 0 && gap <= nearBytes {
		seek = 0
	} else {
		from = e.start
		m.Seeks++
	}
	m.head = e.end
	took := seek + time.Duration(float64(e.end-from)/BytesPerSecond*float64(time.Second))
	m.Busy += took
	return took
}

// drainCache writes the cached extents in the order of their positions. The disk could begin with that when the
// first of them arrived.
func (m *model) drainCache() {
	slices.SortFunc(m.cache, func(a, b extent) int { return cmp.Compare(a.start, b.start) })
	m.busyUntil = max(m.busyUntil, m.cachedSince)
	for _, e := range m.cache {
		m.busyUntil += m.moveHeadOver(e, writeSeek)
	}
	m.cache, m.cachedBytes = m.cache[:0], 0
}

func (m *model) read(now time.Duration, e extent) time.Duration {
	m.ReadBytes += e.end - e.start
	m.busyUntil = max(m.busyUntil, now)
	if behind := m.head - e.start; behind <= 0 || behind > readBufferBytes {
		m.busyUntil += m.moveHeadOver(e, readSeek)
	}
	return m.busyUntil
}

func (m *model) write(now time.Duration, e extent) time.Duration {
	done := now
	if len(m.cache) == cacheExtentsMax || m.cachedBytes >= cacheBytesMax {
		done = max(now, m.busyUntil)
		m.drainCache()
	}
	switch last := len(m.cache) - 1; {
	case last < 0:
		m.cache, m.cachedSince = append(m.cache, e), now
	case m.cache[last].end == e.start:
		m.cache[last].end = e.end
	default:
		m.cache = append(m.cache, e)
	}
	m.cachedBytes += e.end - e.start
	m.WrittenBytes += e.end - e.start
	return done
}

func (m *model) flush(now time.Duration) time.Duration {
	m.Flushes++
	if len(m.cache) > 0 {
		m.drainCache()
		now = max(m.busyUntil, now) + flushTime
		m.Busy += flushTime
	}
	m.busyUntil = max(m.busyUntil, now)
	return m.busyUntil
}
