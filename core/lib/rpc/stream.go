package rpc

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"sync/atomic"

	"granary/core/rt"
)

// stream is the state of one call at either end of a connection. Its fields are guarded by the connection's
// lock, except for fields set before the stream is published.
type stream struct {
	c      *conn
	id     uint32
	server bool

	// Send state. Only one task at a time sends on a stream.
	credit      sendCredit
	queued      int  // number of this stream's data frames in the queue
	spaceNeeded int  // bytes requested while in conn.spaceWaiters
	granted     bool // the requested queue space was granted
	sent        bool // the writer has dequeued a frame of this stream
	sendErr     error
	sendWaiter  rt.Waiter

	// Receive state. The message arrives first, then the body.
	recv       recvCredit
	assembling bool // the message is still incomplete
	answered   bool // caller only: the response message is complete
	status     responseStatus
	size       int
	msg        []byte
	hasBody    bool
	chunks     [][]byte // received body data not yet read
	ended      bool     // the final frame has arrived
	closed     bool     // the reader has closed the body
	recvErr    error
	recvWaiter rt.Waiter

	// State used only on the serving side.
	handler  *handler
	ctx      context.Context
	cancel   context.CancelFunc
	started  bool // a handler task owns the stream and will finish it
	reserved int64
	released bool // guarded by the endpoint's lock
}

// failWithError fails both directions of the stream with err. The caller must hold the connection's lock.
func (st *stream) failWithError(err error) {
	if st.sendErr == nil {
		st.sendErr = err
	}
	if st.recvErr == nil && !st.ended {
		st.recvErr = err
	}
}

// wake wakes the tasks waiting to send or receive on the stream.
func (st *stream) wake() {
	if st.sendWaiter != nil {
		st.sendWaiter.Unpark()
	}
	if st.recvWaiter != nil {
		st.recvWaiter.Unpark()
	}
}

// waitForSendEvent and waitForRecvEvent release the connection's lock, wait for an event on the stream, and
// reacquire the
// lock. Wake-ups may be spurious, so callers must recheck their condition.
func (st *stream) waitForSendEvent(ctx context.Context) error { return st.wait(ctx, &st.sendWaiter) }

func (st *stream) waitForRecvEvent(ctx context.Context) error { return st.wait(ctx, &st.recvWaiter) }

func (st *stream) wait(ctx context.Context, at *rt.Waiter) error {
	if *at == nil {
		*at = st.c.env.NewWaiter()
	}
	w := *at
	st.c.lock.Unlock()
	err := w.Park(ctx)
	st.c.lock.Lock()
	return err
}

// receiveHead processes the first frame of an incoming message and reports whether the message is complete.
func (st *stream) receiveHead(size uint32, part []byte, flags uint8) (complete bool, err error) {
	if size > MessageMax {
		return false, fmt.Errorf("%w: message of %d bytes, at most %d", errFrame, size, MessageMax)
	}
	st.size, st.msg = int(size), part
	st.hasBody = flags&flagBody != 0
	st.ended = flags&flagEnd != 0
	st.assembling = len(part) < st.size
	if (st.ended && (st.assembling || st.hasBody)) || (!st.ended && !st.assembling && !st.hasBody) {
		return false, fmt.Errorf("%w: message of %d bytes, %d of them here, with flags %d", errFrame, size,
			len(part), flags)
	}
	return !st.assembling, nil
}

// receiveData processes a data frame. It reports whether the frame completed the message, and how much credit
// to grant.
func (st *stream) receiveData(p []byte, end bool) (complete bool, grant uint32, err error) {
	if st.ended {
		return false, 0, fmt.Errorf("%w: data after the end", errFrame)
	}
	if err := st.recv.recordReceived(len(p)); err != nil {
		return false, 0, err
	}

	st.ended = end
	switch {
	case st.assembling:
		if len(st.msg)+len(p) > st.size {
			return false, 0, fmt.Errorf("%w: %d bytes beyond a message", errFrame, len(st.msg)+len(p)-st.size)
		}
		st.msg = append(st.msg, p...)
		st.c.ep.bufs.put(p)
		st.assembling = len(st.msg) < st.size
		complete = !st.assembling
	case st.closed:
		st.c.ep.bufs.put(p)
	case len(p) > 0:
		st.bufferChunk(p)
		p = nil
	}

	// The frame is invalid if the stream ends within the message, or if it continues beyond a message that
	// has no body. Credit is granted at once for all bytes that were not buffered; a buffered chunk earns its
	// credit when it is read.
	switch {
	case end && st.assembling, !end && complete && !st.hasBody, !complete && !st.assembling && !st.hasBody:
		return false, 0, fmt.Errorf("%w: the data does not fit its message", errFrame)
	case !end:
		grant = st.recv.recordConsumed(len(p))
	}
	return complete, grant, nil
}

// bufferChunk buffers received body data. If possible it appends the data to the previous chunk, so that tiny
// frames use no more memory than their size.
func (st *stream) bufferChunk(p []byte) {
	if n := len(st.chunks); n > 0 {
		if last := st.chunks[n-1]; cap(last)-len(last) >= len(p) {
			st.chunks[n-1] = append(last, p...)
			st.c.ep.bufs.put(p)
			return
		}
	}
	st.chunks = append(st.chunks, p)
}

// discardUnread drops the buffered body data and marks the body closed. The caller must hold the connection's
// lock.
func (st *stream) discardUnread() {
	for _, p := range st.chunks {
		st.c.ep.bufs.put(p)
	}
	st.chunks, st.closed = nil, true
}

// bodyReader reads the incoming body of a stream. Only one task at a time may read it.
type bodyReader struct {
	st  *stream
	ctx context.Context
	cur []byte // unread part of the current chunk
	buf []byte // the whole chunk, to be returned to the pool

	closed atomic.Bool
}

// Read blocks until data is available. It returns io.EOF only if the peer ended the body cleanly.
func (b *bodyReader) Read(p []byte) (int, error) {
	switch {
	case b.closed.Load():
		return 0, ErrBodyEnded
	case len(p) == 0:
		return 0, nil
	}

	if len(b.cur) == 0 {
		if err := b.nextChunk(); err != nil {
			return 0, err
		}
		if err := b.st.c.awaitDownlink(b.ctx, len(b.cur)); err != nil {
			return 0, err
		}
	}

	n := copy(p, b.cur)
	b.cur = b.cur[n:]
	b.returnCredit(n)
	return n, nil
}

// nextChunk makes the oldest buffered chunk current, waiting for data if necessary.
func (b *bodyReader) nextChunk() error {
	st := b.st
	st.c.lock.Lock()
	defer st.c.lock.Unlock()
	for {
		switch {
		case st.closed:
			return ErrBodyEnded
		case len(st.chunks) > 0:
			b.buf = st.chunks[0]
			b.cur = b.buf
			st.chunks[0] = nil
			st.chunks = st.chunks[1:]
			return nil
		case st.ended:
			return io.EOF
		case st.recvErr != nil:
			return st.recvErr
		}

		if err := st.waitForRecvEvent(b.ctx); err != nil {
			return err
		}
	}
}

// returnCredit grants the sender credit for n bytes that have been read.
func (b *bodyReader) returnCredit(n int) {
	st := b.st
	c := st.c
	if len(b.cur) == 0 {
		c.ep.bufs.put(b.buf)
		b.buf = nil
	}
	c.lock.Lock()
	var err error
	if !st.ended && !st.closed && st.recvErr == nil {
		if more := st.recv.recordConsumed(n); more > 0 {
			err = c.enqueueControlFrame(encodeCreditFrame(st.id, more))
		}
	}
	c.unlockAndCloseIf(err)
}

// Close discards unread data. On the calling side, it cancels the call if the body has not ended.
func (b *bodyReader) Close() error {
	st := b.st
	c := st.c
	if b.closed.Swap(true) {
		return nil
	}
	c.lock.Lock()
	st.discardUnread()
	st.wake()
	var err error
	if !st.server && !st.ended && st.recvErr == nil && c.closeErr == nil {
		err = c.enqueueControlFrame(wireError{code: codeCanceled}.encodeResetFrame(st.id))
		err = cmp.Or(err, c.removeStream(st))
	}
	c.unlockAndCloseIf(err)
	return nil
}
