package rpc

import (
	"context"
	"errors"
	"fmt"
	"io"

	"granary/core/rt"
)

// handler holds the type-erased entry points of one method's handler.
type handler struct {
	info *methodInfo
	task string
	// run decodes a request, calls the handler and encodes its response.
	run func(ctx context.Context, from rt.NodeID, msg []byte, body io.Reader) (encodedResponse, error)
	// local calls the handler without encoding, for calls from the local node.
	local func(ctx context.Context, from rt.NodeID, req any, body io.Reader) (any, Body, error)
}

// encodedResponse is a handler's encoded response message and its body.
type encodedResponse struct {
	msg  []byte
	body Body
}

// onRequest handles the first frame of a request. It rejects the request, starts its handler, or keeps the
// stream until the rest of the message arrives.
func (c *conn) onRequest(h frameHeader, b []byte) error {
	m, err := parseRequest(b)
	if err != nil {
		return err
	}
	if c.dialled {
		return fmt.Errorf("%w: a request on a connection dialled by this node", errFrame)
	}

	st := c.newStream()
	st.id = h.stream
	st.server = true
	complete, err := st.receiveHead(m.size, m.part, h.flags)
	if err != nil {
		return err
	}
	if err := c.ep.mergeEnvelope(c.peer.id, m.envelope); err != nil {
		return err
	}

	// Admission comes before the connection's lock is taken, so every failure below has to release the
	// request again.
	status := c.ep.admitRequest(c.peer, st, m.method)
	c.lock.Lock()
	if h.stream <= c.lastStreamID {
		err = fmt.Errorf("%w: stream %d opened after %d", errFrame, h.stream, c.lastStreamID)
	} else if c.closeErr != nil {
		err = c.closeErr
	}
	c.lastStreamID = max(c.lastStreamID, h.stream)

	if err != nil || status != statusOK {
		if err == nil {
			err = c.rejectRequest(st, status)
		}
		c.lock.Unlock()
		c.ep.releaseRequest(st)
		return err
	}

	st.ctx, st.cancel = c.ep.handlerContext(m.timeout)
	if h.flags&flagBackground != 0 {
		st.ctx = WithPriority(st.ctx, Background)
	}
	st.started = complete
	c.streams[st.id] = st
	c.resetSilenceIfIdle()
	c.activeStreams.Add(1)
	c.lock.Unlock()

	if complete {
		c.ep.startHandler(st)
	}
	return nil
}

// rejectRequest responds with an error status without running a handler. Later frames of the request are
// discarded. The caller must hold c.lock.
func (c *conn) rejectRequest(st *stream, status responseStatus) error {
	text := wireError{text: status.errorKind().Error()}.encode()
	frame, _ := encodeResponseFrame(st.id, flagEnd, responseHead{status: status, envelope: c.ep.currentEnvelope()},
		text)
	return c.enqueueControlFrame(frame)
}

// startHandler starts a task to serve st, whose request message is complete.
func (ep *Endpoint) startHandler(st *stream) {
	ep.group.Go("rpc.serve", func(context.Context) error {
		st.c.serveRequest(st)
		return nil
	})
}

// serveRequest runs the handler for a complete request message and sends its response.
func (c *conn) serveRequest(st *stream) {
	var in *bodyReader
	var r io.Reader = noBody{}
	if st.hasBody {
		in = &bodyReader{st: st, ctx: st.ctx}
		r = in
	}

	var out encodedResponse
	err := rt.Guard(c.env, st.handler.task, func() (err error) {
		if err := c.awaitDownlinkForMessage(st.ctx, len(st.msg)); err != nil {
			return err
		}
		out, err = st.handler.run(st.ctx, c.peer.id, st.msg, r)
		return err
	})

	st.msg = nil
	if in != nil {
		in.Close()
	}

	_ = rt.Guard(c.env, st.handler.task, func() error {
		defer out.body.close()
		if !errors.Is(err, ErrUnanswered) {
			c.sendResponse(st, out, err)
		}
		return nil
	})
	st.cancel()
	c.finishRequest(st)
}

// sendResponse sends the handler's result. If the body fails partway, it resets the stream so that the caller
// gets an error.
func (c *conn) sendResponse(st *stream, out encodedResponse, err error) {
	head := responseHead{envelope: c.ep.currentEnvelope()}
	if err != nil {
		head.status = statusError
		out = encodedResponse{msg: toWireError(err).encode()}
	}

	flags := out.body.firstFrameFlags()
	frame, rest := encodeResponseFrame(st.id, flags, head, out.msg)
	if c.awaitUplinkForHead(st.ctx, len(frame)) != nil || c.sendFrame(st.ctx, queuedFrame{buf: frame, st: st}) != nil {
		return // the caller has cancelled
	}

	err = st.sendRemainderAndBody(st.ctx, rest, out.body)
	if err == nil {
		return
	}

	c.lock.Lock()
	var stuck error
	if c.checkSendable(st) == nil {
		stuck = c.enqueueControlFrame(toWireError(err).encodeResetFrame(st.id))
	}
	c.unlockAndCloseIf(stuck)
}

// sendRemainderAndBody sends the part of the message that did not fit into the first frame, followed by the body.
func (st *stream) sendRemainderAndBody(ctx context.Context, rest []byte, b Body) error {
	if len(rest) > 0 {
		if err := st.sendBytes(ctx, rest, !b.present); err != nil {
			return err
		}
	}
	switch {
	case !b.present:
		return nil
	case b.reader != nil:
		return st.sendFrom(ctx, b.reader)
	}
	for i, part := range b.parts {
		if err := st.sendBytes(ctx, part, i == len(b.parts)-1); err != nil {
			return err
		}
	}
	return nil
}

// finishRequest removes a served request from the connection and releases its memory.
func (c *conn) finishRequest(st *stream) {
	c.lock.Lock()
	_ = c.removeStream(st) // only a dialled connection can be retired
	st.discardUnread()
	c.lock.Unlock()
	c.ep.releaseRequest(st)
}
