package tracing

import (
	"strings"
	"sync/atomic"
	"time"

	"granary/core/api/audit"
	"granary/core/lib/timing"
	"granary/core/rt"
)

const (
	// ringSize is the number of completed requests that a node keeps for the live trace.
	ringSize = 8192
	// recordingTimeout is how long a node keeps recording after the trace was last read.
	recordingTimeout = 30 * time.Second
	// pageMax is the maximum number of requests that one read of a ring returns. Even if JSON escapes every byte
	// of their fields, they fit into rpc.MessageMax.
	pageMax = 200
	// objectKeyMax and fieldMax are the bytes kept of an object key and of other client-supplied fields.
	objectKeyMax = 1024
	fieldMax     = 200
)

// completedRequest is one element of a ring.
type completedRequest struct {
	ended time.Time
	entry audit.Entry
	stats timing.Stats
}

// position is a reader's place in one node's ring. The zero value is the place of a new reader.
type position struct {
	// Recording identifies a period of uninterrupted recording by its start, in Unix nanoseconds.
	Recording int64 `cbor:"1,keyasint,omitempty"`
	// Next is the sequence number of the next request to read.
	Next int64 `cbor:"2,keyasint,omitempty"`
}

// ring holds a node's latest completed requests while the trace has a reader.
type ring struct {
	env       rt.Env
	recording atomic.Bool // lets add return without taking the lock

	lock     rt.Locker
	requests []completedRequest // the request with sequence number n is at n % ringSize
	end      position           // position after the newest request
	lastRead time.Duration
}

// truncateEntry returns a copy of e that has a bounded size, and does not retain the memory of the HTTP request.
func truncateEntry(e *audit.Entry) audit.Entry {
	short := *e
	short.Truncate(fieldMax)
	short.Object, short.Policy = strings.Clone(e.Object[:min(len(e.Object), objectKeyMax)]), ""
	return short
}

// add records a request if the trace was read recently. Otherwise it frees the ring.
func (r *ring) add(e *audit.Entry, stats *timing.Stats) {
	if !r.recording.Load() {
		return
	}
	c := completedRequest{r.env.Wall(), truncateEntry(e), *stats}
	r.lock.Lock()
	defer r.lock.Unlock()
	switch {
	case !r.recording.Load() || r.env.Now()-r.lastRead > recordingTimeout:
		r.recording.Store(false)
		r.requests = nil
		return
	case len(r.requests) < ringSize:
		r.requests = append(r.requests, c)
	default:
		r.requests[r.end.Next%ringSize] = c
	}
	r.end.Next++
}

// page is the result of one read of a ring.
type page struct {
	requests []completedRequest
	next     position
	more     bool  // the ring has requests after next
	dropped  int64 // requests, matching or not, that were overwritten before this read
	gap      bool  // recording was interrupted, so an unknown number of requests is missing
}

// read returns the requests after from that match the filter, and starts or extends the recording. A new reader
// starts at the end of the ring.
func (r *ring) read(from position, f *Filter) (p page) {
	r.lock.Lock()
	defer r.lock.Unlock()
	r.lastRead = r.env.Now()
	if !r.recording.Swap(true) {
		r.end = position{Recording: max(r.env.Wall().UnixNano(), r.end.Recording+1)}
	}

	switch {
	case from == position{}:
		return page{next: r.end}
	case from.Recording != r.end.Recording || from.Next < 0 || from.Next > r.end.Next:
		p.gap, from = true, position{Recording: r.end.Recording}
	}

	p.dropped = max(r.end.Next-int64(len(r.requests))-from.Next, 0)
	for from.Next += p.dropped; from.Next < r.end.Next && len(p.requests) < pageMax; from.Next++ {
		if c := &r.requests[from.Next%ringSize]; f.matches(c) {
			p.requests = append(p.requests, *c)
		}
	}
	p.next, p.more = from, from != r.end
	return p
}
