package rpc

import (
	"context"
	"errors"
	"io"
	"slices"
)

const (
	// streamFramesMax is the maximum number of data frames that one stream may have queued. Because the queue
	// is FIFO, this makes busy streams take turns.
	streamFramesMax = 2
	// batchBytes is the number of bytes that the writer collects into one Write. Frames of at least
	// unbatchedMinBytes are written separately, because copying them would cost more than an extra Write.
	batchBytes        = 32 << 10
	unbatchedMinBytes = 16 << 10
)

// errStopSending stops the sending of a request because the peer has already responded.
var errStopSending = errors.New("answered early")

// queuedFrame is an encoded frame waiting to be written.
type queuedFrame struct {
	buf  []byte  // nil if withdrawn
	st   *stream // nil for a control frame, which needs no reservation
	data bool
}

// frameQueue is a FIFO queue of frames.
type frameQueue struct {
	items []queuedFrame
	head  int
}

func (q *frameQueue) push(f queuedFrame) {
	if q.head > 16 && q.head > len(q.items)/2 {
		n := copy(q.items, q.items[q.head:])
		clear(q.items[n:])
		q.items, q.head = q.items[:n], 0
	}
	q.items = append(q.items, f)
}

func (q *frameQueue) pop() (queuedFrame, bool) {
	if q.head == len(q.items) {
		q.items, q.head = q.items[:0], 0
		return queuedFrame{}, false
	}
	f := q.items[q.head]
	q.items[q.head] = queuedFrame{}
	q.head++
	return f, true
}

// reserveQueueSpace blocks until n bytes of st fit into the send queue, and reserves them. If the stream is
// stopped, the connection closes or ctx is done, it returns that error and makes no reservation.
func (c *conn) reserveQueueSpace(ctx context.Context, st *stream, n int) error {
	c.lock.Lock()
	defer c.lock.Unlock()

	// One stream may queue only a few frames, so that a large body cannot keep the others waiting.
	for st.queued >= streamFramesMax && st.sendErr == nil && c.closeErr == nil {
		if err := st.waitForSendEvent(ctx); err != nil {
			return err
		}
	}

	if err := c.checkSendable(st); err != nil {
		return err
	}

	// Take free space only if nobody is waiting. Otherwise small frames could starve a large one.
	if len(c.spaceWaiters) == 0 && c.hasQueueSpace(n) {
		c.queuedBytes += n
		return nil
	}

	if c.parallel.Load() {
		c.peer.traffic.blocked.Add(1)
		defer c.peer.traffic.blocked.Add(-1)
	}
	st.spaceNeeded, st.granted = n, false
	c.spaceWaiters = append(c.spaceWaiters, st)
	for {
		err := st.waitForSendEvent(ctx)
		if stopped := c.checkSendable(st); stopped != nil {
			err = stopped
		}
		switch {
		case err == nil && st.granted:
			return nil
		case err == nil:
			continue
		case st.granted:
			// The space was granted just as the wait failed. Pass it on, or it would stay reserved forever.
			c.releaseQueueSpace(n)
		default:
			c.removeSpaceWaiter(st)
		}
		return err
	}
}

func (c *conn) checkSendable(st *stream) error {
	if c.closeErr != nil {
		return c.closeErr
	}
	return st.sendErr
}

func (c *conn) hasQueueSpace(n int) bool {
	limit := c.ep.cfg.QueueMaxBytes
	if c.parallel.Load() {
		limit = parallelQueueMax
	}
	return c.queuedBytes == 0 || c.queuedBytes+n <= limit
}

// grantQueueSpace grants free space in the send queue to waiting streams in FIFO order. The caller must hold
// c.lock.
func (c *conn) grantQueueSpace() {
	for len(c.spaceWaiters) > 0 && c.hasQueueSpace(c.spaceWaiters[0].spaceNeeded) {
		st := c.spaceWaiters[0]
		c.spaceWaiters[0] = nil
		c.spaceWaiters = c.spaceWaiters[1:]
		c.queuedBytes += st.spaceNeeded
		st.granted = true
		st.wake()
	}
}

func (c *conn) removeSpaceWaiter(st *stream) {
	if i := slices.Index(c.spaceWaiters, st); i >= 0 {
		c.spaceWaiters = slices.Delete(c.spaceWaiters, i, i+1)
		c.grantQueueSpace()
	}
}

// sendFrame waits for space in the send queue, and queues a head or data frame of an open stream.
func (c *conn) sendFrame(ctx context.Context, f queuedFrame) error {
	if err := c.reserveQueueSpace(ctx, f.st, len(f.buf)); err != nil {
		return err
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	if err := c.checkSendable(f.st); err != nil {
		c.releaseQueueSpace(len(f.buf))
		return err
	}
	c.enqueueFrame(f)
	return nil
}

// enqueueFrame queues a frame on an open connection, and wakes the writer. The caller must hold c.lock, and must have
// accounted for the frame's size.
func (c *conn) enqueueFrame(f queuedFrame) {
	if f.data {
		f.st.credit.take(len(f.buf) - headerSize)
		f.st.queued++
		c.dataQueue.push(f)
	} else {
		c.priorityQueue.push(f)
	}
	if c.writerIdle {
		c.writerIdle = false
		c.writer.Unpark()
	}
}

// enqueueControlFrame queues a small control frame without a reservation. An error means that the peer has stopped
// reading and the connection must be closed. The caller must hold c.lock.
func (c *conn) enqueueControlFrame(buf []byte) error {
	if c.closeErr != nil {
		return nil
	}
	if c.controlBytes+len(buf) > controlMaxBytes {
		return ErrConnLost
	}
	c.controlBytes += len(buf)
	c.enqueueFrame(queuedFrame{buf: buf})
	return nil
}

// dropQueuedFrames removes the frames of st that are still queued. The caller must hold c.lock.
func (c *conn) dropQueuedFrames(st *stream) {
	for _, q := range []*frameQueue{&c.priorityQueue, &c.dataQueue} {
		for i := q.head; i < len(q.items); i++ {
			if f := &q.items[i]; f.st == st {
				c.queuedBytes -= len(f.buf)
				f.buf = nil
			}
		}
	}
	c.grantQueueSpace()
}

// dequeueBatch concatenates queued frames into a batch of about batchBytes. A large frame ends the batch and
// is returned separately, to be written after it. Both results are nil if the queues are empty. The caller
// must hold c.lock.
func (c *conn) dequeueBatch() (batch, large []byte) {
	for len(batch) < batchBytes {
		f, ok := c.priorityQueue.pop()
		if !ok {
			f, ok = c.dataQueue.pop()
		}
		if !ok {
			break
		}

		c.recordDequeued(f)
		if len(f.buf) >= unbatchedMinBytes {
			large = f.buf
			break
		}
		if batch == nil {
			batch = c.ep.bufs.get()
		}
		batch = append(batch, f.buf...)
		c.ep.bufs.put(f.buf)
	}
	c.grantQueueSpace()
	return batch, large
}

// recordDequeued updates the counters for a frame that has left the queue.
func (c *conn) recordDequeued(f queuedFrame) {
	if f.st == nil {
		c.controlBytes -= len(f.buf)
		return
	}
	c.queuedBytes -= len(f.buf)
	f.st.sent = f.st.sent || f.buf != nil
	if f.data {
		f.st.queued--
		f.st.wake()
	}
}

// writeLoop is the writer task. It writes the queued frames in batches until the connection closes.
func (c *conn) writeLoop(ctx context.Context) error {
	for {
		c.lock.Lock()
		batch, large := c.dequeueBatch()
		dead := c.closeErr
		idle := batch == nil && large == nil
		c.writerIdle = idle
		c.lock.Unlock()

		if dead != nil {
			return nil
		}
		var err error
		if idle {
			err = c.writer.Park(ctx)
		} else {
			err = c.writeBatch(batch, large)
			c.ep.bufs.put(batch)
			c.ep.bufs.put(large)
		}
		if err != nil {
			c.closeWithError(errors.Join(ErrConnLost, err))
			return nil
		}
	}
}

func (c *conn) writeBatch(batch, large []byte) error {
	for _, b := range [][]byte{batch, large} {
		if len(b) == 0 {
			continue
		}
		if _, err := c.raw.Write(b); err != nil {
			return err
		}
		c.lastWrite.Store(int64(c.env.Now()))
		c.ep.counters.sentBytes.Add(int64(len(b)))
		c.peer.traffic.sent.Add(int64(len(b)))
	}
	return nil
}

// sendBytes sends p in data frames. If last is set, the final frame ends this direction of the stream.
func (st *stream) sendBytes(ctx context.Context, p []byte, last bool) error {
	for {
		n, err := st.waitCredit(ctx, len(p))
		if err != nil {
			return err
		}
		buf := append(st.c.ep.bufs.get()[:headerSize], p[:n]...)
		p = p[n:]
		if err := st.sendDataFrame(ctx, buf, last && len(p) == 0); err != nil || len(p) == 0 {
			return err
		}
	}
}

// sendFrom sends the contents of r and then ends this direction of the stream. Read errors are returned as a
// *bodyReadError.
func (st *stream) sendFrom(ctx context.Context, r io.Reader) error {
	for {
		n, err := st.waitCredit(ctx, dataMax)
		if err != nil {
			return err
		}

		buf := st.c.ep.bufs.get()[:headerSize+n]
		n, err = r.Read(buf[headerSize:])
		if err != nil && err != io.EOF {
			return &bodyReadError{err}
		}
		if n == 0 && err == nil {
			continue
		}
		if err := st.sendDataFrame(ctx, buf[:headerSize+n], err == io.EOF); err != nil {
			return err
		}
		if err == io.EOF {
			return nil
		}
	}
}

// bodyReadError distinguishes an error from a body's reader from an error of the connection.
type bodyReadError struct{ err error }

func (e *bodyReadError) Error() string { return "reading the body: " + e.err.Error() }
func (e *bodyReadError) Unwrap() error { return e.err }

// waitCredit blocks until the receiver has granted flow-control credit, and returns the number of bytes the
// stream may send, at most want and one frame's payload. The credit stays available, because only the
// stream's single sending task consumes it.
func (st *stream) waitCredit(ctx context.Context, want int) (int, error) {
	c := st.c
	c.lock.Lock()
	defer c.lock.Unlock()
	for {
		if err := c.checkSendable(st); err != nil {
			return 0, err
		}
		if want == 0 || st.credit.available > 0 {
			return int(min(int64(want), int64(c.sendQuantum()), st.credit.available)), nil
		}
		if err := st.waitForSendEvent(ctx); err != nil {
			return 0, err
		}
	}
}

// sendDataFrame queues a data frame. buf holds space for the header, followed by the payload.
func (st *stream) sendDataFrame(ctx context.Context, buf []byte, last bool) error {
	flags := uint8(0)
	if last {
		flags = flagEnd
	}
	err := st.c.awaitUplink(ctx, len(buf))
	if err == nil {
		err = st.c.sendFrame(ctx, queuedFrame{buf: finishFrame(buf, kindData, flags, st.id), st: st, data: true})
	}
	if err != nil {
		st.c.ep.bufs.put(buf)
	}
	return err
}
