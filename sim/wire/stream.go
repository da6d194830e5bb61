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
		s:        s,
		delay:    l.Delay,
		rate:     rate,
		window:   l.Window,
		canRead:  to.NewWaiter(),
		canWrite: from.NewWaiter(),
	}
}

// pushSegment queues a segment that occupies n bytes on the link.
func (s *stream) pushSegment(g segment, n int) {
	s.linkFreeAt = max(s.linkFreeAt, s.s.Now())
	if s.rate > 0 {
		s.linkFreeAt += time.Duration(int64(n) * int64(time.Second) / s.rate)
	}
	g.at = s.linkFreeAt + s.delay
	s.segments = append(s.segments, g)
	s.canRead.Unpark()
}

// write sends a copy of p, blocking while the window is full.
func (s *stream) write(ctx context.Context, p []byte) (n int, err error) {
	for n < len(p) {
		for s.broken == nil && s.buffered >= s.window {
			if err := s.parkUntil(ctx, s.canWrite, s.writeDeadline, 0); err != nil {
				return n, err
			}
		}
		if s.broken != nil {
			return n, s.broken
		}
		if s.ended {
			rt.Break("wire: write behind the end of a stream")
		}
		size := min(segmentMax, len(p)-n)
		s.buffered += size
		s.pushSegment(segment{data: append([]byte(nil), p[n:n+size]...)}, size)
		n += size
	}
	return n, nil
}

// closeWith ends the stream. The reader gets err after all data written so far.
func (s *stream) closeWith(err error) {
	if !s.ended && s.broken == nil {
		s.ended = true
		s.pushSegment(segment{end: err}, 0)
	}
}

// peekSegment waits for the oldest segment to arrive and returns it without removing it.
func (s *stream) peekSegment(ctx context.Context) (*segment, error) {
	for {
		if s.broken != nil {
			return nil, s.broken
		}
		arrives := time.Duration(0)
		if s.first < len(s.segments) {
			g := &s.segments[s.first]
			if g.at <= s.s.Now() {
				return g, nil
			}
			arrives = g.at
		}
		if err := s.parkUntil(ctx, s.canRead, s.readDeadline, arrives); err != nil {
			return nil, err
		}
	}
}

// read copies data that have arrived. It waits for the first byte or the end.
func (s *stream) read(ctx context.Context, p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	g, err := s.peekSegment(ctx)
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
	s.buffered -= n
	if len(g.data) == 0 {
		s.popSegment()
	}
	s.canWrite.Unpark()
	return n, nil
}

func (s *stream) popSegment() {
	s.segments[s.first] = segment{}
	s.first++
	if s.first == len(s.segments) {
		s.segments, s.first = s.segments[:0], 0
	}
}

// parkUntil parks until w is unparked, the time at is reached or the deadline by passes. Zero disables either
// time.
func (s *stream) parkUntil(ctx context.Context, w rt.Waiter, by, at time.Duration) error {
	until := at
	if by > 0 && (until == 0 || by < until) {
		until = by
	}
	if until == 0 {
		return w.Park(ctx)
	}
	if by > 0 && by <= s.s.Now() {
		return errDeadline
	}
	if err := w.ParkFor(ctx, until-s.s.Now()); err != nil && !errors.Is(err, rt.ErrTimeout) {
		return err
	}
	return nil
}

// reset breaks the stream immediately for both sides, discarding data in flight.
func (s *stream) reset() {
	if s.broken != nil {
		return
	}
	s.broken = ErrReset
	s.canRead.Unpark()
	s.canWrite.Unpark()
}

// readerFunc adapts a function to io.Reader.
type readerFunc func(p []byte) (int, error)

// Read implements io.Reader.
func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

var _ io.Reader = readerFunc(nil)
