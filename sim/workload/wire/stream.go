package wire

import (
	"context"
	"errors"
	"io"
	"time"

	"granary/core/rt"
	"granary/sim/sched"
)

// ErrReset is returned at both ends of a connection that was reset.
var ErrReset = errors.New("wire: connection reset by peer")

// errDeadline is returned by Read and Write after a deadline of http.ResponseController.
var errDeadline error = timeoutError{}

// timeoutError mimics the timeout errors of package net.
type timeoutError struct{}

// Error describes the error.
func (timeoutError) Error() string { return "wire: i/o timeout" }

// Timeout marks the error as a time-out.
func (timeoutError) Timeout() bool { return true }

// segmentMax is the maximum size of a segment, in bytes.
const segmentMax = 16 << 10

// segment is a unit of transfer on a stream, with its arrival time. It carries data, response headers or the
// end of the stream.
type segment struct {
	at   time.Duration
	data []byte
	head *responseHead // response headers instead of data
	end  error         // the end of the stream instead of data
}

// stream is one direction of a connection. One task writes and one reads.
type stream struct {
	s          *sched.Sched
	delay      time.Duration
	rate       int64 // bytes per second, 0 for no limit
	window     int
	linkFreeAt time.Duration // time at which the link is free again
	segments   []segment
	first      int // segments[first:] are in flight
	buffered   int
	broken     error
	ended      bool
	canRead    rt.Waiter
	canWrite   rt.Waiter
	// readDeadline and writeDeadline are in virtual time; 0 means none.
	readDeadline, writeDeadline time.Duration
}

func newStream(s *sched.Sched, from, to *sched.Env, l Link, rate int64) *stream {
	return &stream{
		s: s, delay: l.Delay, rate: rate, window: l.Window,
		canRead: to.NewWaiter(), canWrite: from.NewWaiter(),
	}
}

// pushSegment queues a segment that occupies n bytes on the link.
func (t *stream) pushSegment(g segment, n int) {
	t.linkFreeAt = max(t.linkFreeAt, t.s.Now())
	if t.rate > 0 {
		t.linkFreeAt += time.Duration(int64(n) * int64(time.Second) / t.rate)
	}
	g.at = t.linkFreeAt + t.delay
	t.segments = append(t.segments, g)
	t.canRead.Unpark()
}

// write sends a copy of p, blocking while the window is full.
func (t *stream) write(ctx context.Context, p []byte) (n int, err error) {
	for n < len(p) {
		for t.broken == nil && t.buffered >= t.window {
			if err := t.parkUntil(ctx, t.canWrite, t.writeDeadline, 0); err != nil {
				return n, err
			}
		}
		if t.broken != nil {
			return n, t.broken
		}
		if t.ended {
			rt.Break("wire: write behind the end of a stream")
		}
		size := min(segmentMax, len(p)-n)
		t.buffered += size
		t.pushSegment(segment{data: append([]byte(nil), p[n:n+size]...)}, size)
		n += size
	}
	return n, nil
}

// closeWith ends the stream. The reader gets err after all data written so far.
func (t *stream) closeWith(err error) {
	if !t.ended && t.broken == nil {
		t.ended = true
		t.pushSegment(segment{end: err}, 0)
	}
}

// peekSegment waits for the oldest segment to arrive and returns it without removing it.
func (t *stream) peekSegment(ctx context.Context) (*segment, error) {
	for {
		if t.broken != nil {
			return nil, t.broken
		}
		arrives := time.Duration(0)
		if t.first < len(t.segments) {
			g := &t.segments[t.first]
			if g.at <= t.s.Now() {
				return g, nil
			}
			arrives = g.at
		}
		if err := t.parkUntil(ctx, t.canRead, t.readDeadline, arrives); err != nil {
			return nil, err
		}
	}
}

// read copies data that have arrived. It waits for the first byte or the end.
func (t *stream) read(ctx context.Context, p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	g, err := t.peekSegment(ctx)
	switch {
	case err != nil:
		return 0, err
	case g.end != nil:
		return 0, g.end
	case g.head != nil:
		rt.Break("wire: a head in the middle of a body")
	}
	n := copy(p, g.data)
	g.data = g.data[n:]
	t.buffered -= n
	if len(g.data) == 0 {
		t.popSegment()
	}
	t.canWrite.Unpark()
	return n, nil
}

func (t *stream) popSegment() {
	t.segments[t.first] = segment{}
	t.first++
	if t.first == len(t.segments) {
		t.segments, t.first = t.segments[:0], 0
	}
}

// parkUntil parks until w is unparked, the time at is reached or the deadline by passes. Zero disables either
// time.
func (t *stream) parkUntil(ctx context.Context, w rt.Waiter, by, at time.Duration) error {
	until := at
	if by > 0 && (until == 0 || by < until) {
		until = by
	}
	if until == 0 {
		return w.Park(ctx)
	}
	if by > 0 && by <= t.s.Now() {
		return errDeadline
	}
	if err := w.ParkFor(ctx, until-t.s.Now()); err != nil && !errors.Is(err, rt.ErrTimeout) {
		return err
	}
	return nil
}

// reset breaks the stream immediately for both sides, discarding data in flight.
func (t *stream) reset() {
	if t.broken != nil {
		return
	}
	t.broken = ErrReset
	t.canRead.Unpark()
	t.canWrite.Unpark()
}

// readerFunc adapts a function to io.Reader.
type readerFunc func(p []byte) (int, error)

// Read implements io.Reader.
func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

var _ io.Reader = readerFunc(nil)
