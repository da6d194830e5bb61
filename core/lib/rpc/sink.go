package rpc

import (
	"fmt"
	"io"
	"slices"

	"granary/core/rt"
)

// ReadBody reads a request body to its end into consecutive buffers, and returns its length. body must be the reader
// that the handler was given. Data that arrives during the call goes from the connection straight to the buffers, which
// saves a copy of each frame and a wake-up of the handler. The buffers are not used after the call.
//
// Errors: ErrTooLarge if the body does not fit; those of body.Read, except for io.EOF.
func ReadBody(body io.Reader, buffers ...[]byte) (int, error) {
	sink := newBodySink(buffers)
	capacity := sink.free
	stream, isStream := body.(*bodyReader)
	for sink.free > 0 {
		if isStream {
			if err := stream.receiveInto(sink); err != nil {
				return 0, err
			}
			if sink.free == 0 {
				break
			}
		}

		// The next data has been buffered, or the body has ended.
		n, err := body.Read(sink.nextSpace())
		sink.advance(n)
		if err == io.EOF {
			return capacity - sink.free, nil
		} else if err != nil {
			return 0, err
		}
	}

	switch _, err := io.ReadFull(body, make([]byte, 1)); {
	case err == nil:
		return 0, fmt.Errorf("%w: a body of more than %d bytes", ErrTooLarge, capacity)
	case err == io.EOF: // the error of a lost connection may wrap it
		return capacity, nil
	default:
		return 0, err
	}
}

// bodySink is the unfilled part of the buffers of a ReadBody. While it is attached to a stream, it is guarded by the
// connection's lock.
type bodySink struct {
	buffers [][]byte
	free    int // total length of the buffers
	// isFilling is set while the reader task writes to the buffers, without the lock.
	isFilling bool
	// isDetaching is set once the handler only waits for isFilling to be cleared.
	isDetaching bool
}

func newBodySink(buffers [][]byte) *bodySink {
	s := &bodySink{buffers: slices.Clone(buffers)}
	for _, b := range buffers {
		s.free += len(b)
	}
	return s
}

// nextSpace returns the contiguous space for the next data, which is empty only if the sink is full.
func (s *bodySink) nextSpace() []byte {
	for len(s.buffers) > 1 && len(s.buffers[0]) == 0 {
		s.buffers = s.buffers[1:]
	}
	return s.buffers[0]
}

// advance records that the first n bytes of nextSpace have been filled.
func (s *bodySink) advance(n int) {
	s.buffers[0] = s.buffers[0][n:]
	s.free -= n
}

// receiveInto lets the reader task fill sink, and returns once the sink is full or Read would not block.
func (b *bodyReader) receiveInto(sink *bodySink) (err error) {
	st := b.st
	c := st.c
	if !st.server || len(b.cur) > 0 || c.isDownloadLimited() { // only Read waits for the download limit
		return nil
	}

	c.lock.Lock()
	st.sink = sink
	c.sinks.Add(1)
	for err == nil && st.acceptsSinkData() {
		err = st.waitForRecvEvent(b.ctx)
	}

	// The caller may reuse its buffers, so a frame that has begun must be awaited. If the peer stalls in it, the
	// connection is closed after SilenceMax.
	sink.isDetaching = true
	for sink.isFilling {
		_ = st.waitForRecvEvent(rt.Forever)
	}
	sink.isDetaching = false
	st.sink = nil
	c.sinks.Add(-1)

	// Pay the credit that onSinkData has withheld.
	grantErr := st.grantCredit(0)
	c.lock.Unlock()
	c.closeIfNeeded(grantErr, false)
	return err
}

// acceptsSinkData reports whether the next data of the stream belongs in its sink. The caller must hold the
// connection's lock.
func (st *stream) acceptsSinkData() bool {
	hasRoom := st.sink != nil && !st.sink.isDetaching && st.sink.free > 0
	return hasRoom && len(st.chunks) == 0 && st.isReceiving()
}

// reserveSinkSpace returns the stream of a data frame and the place for its payload, if a handler has offered one. The
// caller must then fill it, and call onSinkData. Otherwise it returns nil, and the frame takes the ordinary path, which
// also rejects invalid frames.
func (c *conn) reserveSinkSpace(h frameHeader) (*stream, []byte) {
	if c.sinks.Load() == 0 {
		return nil, nil // other traffic does not pay for the lock
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	st := c.streams[h.stream]
	if st == nil || !st.acceptsSinkData() {
		return nil, nil
	}
	space := st.sink.nextSpace()
	if int(h.length) > len(space) || int64(h.length) > st.recv.outstanding {
		return nil, nil
	}
	st.sink.isFilling = true
	return st, space[:h.length]
}

// onSinkData ends the delivery of a data frame to a sink. readErr is the result of reading its payload.
func (c *conn) onSinkData(st *stream, h frameHeader, readErr error) error {
	c.lock.Lock()
	defer c.lock.Unlock()
	st.sink.isFilling = false
	n := int(h.length)
	err := readErr
	if err == nil {
		err = st.recv.recordReceived(n)
	}
	if err != nil {
		st.sink.isDetaching = true
		st.wake()
		return err
	}

	st.sink.advance(n)
	st.ended = h.flags&flagEnd != 0
	if !st.acceptsSinkData() {
		st.wake()
	}

	// A sender that has enough credit to fill the sink needs no more yet. A single block thus causes no credit frame.
	if int64(st.sink.free) <= st.recv.outstanding {
		st.recv.owed += int64(n)
		return nil
	}
	return st.grantCredit(n)
}
