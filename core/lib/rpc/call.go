package rpc

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"granary/core/lib/codec"
)

// outgoingCall is an encoded request and its body, ready to be sent.
type outgoingCall struct {
	info *methodInfo
	msg  []byte
	body Body
}

// callWithRedial sends a request to a peer and waits for the response message, which is left in the returned
// stream. If the connection turns out to be dead and the request was not sent, it retries once on a new
// connection. If the connection has run out of stream numbers, it retries as often as necessary.
func (ep *Endpoint) callWithRedial(ctx context.Context, to *peer, out outgoingCall) (*stream, error) {
	for attempt := 0; ; attempt++ {
		c, err := ep.getConn(ctx, to, out.info.class)
		if err != nil {
			return nil, ep.callError(out.info, to, ErrUnsent, err)
		}

		st, kind, err := c.roundTrip(ctx, out)
		if err == nil {
			if err = ep.responseError(out.info, to, st); err != nil && st.hasBody {
				(&bodyReader{st: st, ctx: ctx}).Close()
			}
			return st, err
		}

		canRetry := attempt == 0 && c.unusable.Load() && ctx.Err() == nil && out.body.reader == nil
		if (kind == ErrUnsent && canRetry) || errors.Is(err, errRetired) {
			ep.env.Sometimes("rpc: a call moves to a new connection", true)
			continue
		}
		return nil, ep.callError(out.info, to, kind, err)
	}
}

func (ep *Endpoint) callError(info *methodInfo, to *peer, kind, cause error) error {
	if errors.Is(cause, ErrUnknownPeer) {
		kind, cause = ErrUnknownPeer, nil
	}
	return &Error{Method: info.name, Peer: to.id, Kind: kind, Cause: cause}
}

// responseError returns the error carried by a response, or nil if the call succeeded.
func (ep *Endpoint) responseError(info *methodInfo, to *peer, st *stream) error {
	if st.status == statusOK {
		return nil
	}
	return decodeError(info, to.id, st.status.errorKind(), st.msg)
}

// roundTrip sends a request on this connection and waits for the response.
func (c *conn) roundTrip(ctx context.Context, out outgoingCall) (st *stream, kind, err error) {
	st = c.newStream()
	rest, err := c.openStream(ctx, st, out)
	if err != nil {
		return nil, ErrUnsent, err
	}
	err = st.sendRemainderAndBody(ctx, rest, out.body)
	if broken := (*bodyReadError)(nil); err == nil || !errors.As(err, &broken) {
		err = st.awaitResponse(ctx) // the response may arrive before the request is fully sent
	}
	if err == nil {
		err = c.awaitDownlinkForMessage(ctx, len(st.msg))
	}
	if err != nil {
		return nil, c.cancelCall(st), err
	}
	return st, nil, nil
}

func (c *conn) newStream() *stream {
	return &stream{
		c:      c,
		credit: sendCredit{available: int64(c.peerHello.window)},
		recv:   newRecvCredit(c.ep.cfg.windowFor(c.class)),
	}
}

// streamMax is the highest stream number. A connection that reaches it is replaced.
const streamMax = math.MaxUint32

// openStream assigns the stream its number and queues the request's first frame. rest is the part of the
// message that did not fit.
func (c *conn) openStream(ctx context.Context, st *stream, out outgoingCall) (rest []byte, err error) {
	name := out.info.name
	size := headerSize + min(1+len(name)+requestFixedSize+len(out.msg), payloadMax)
	if err := c.awaitUplinkForHead(ctx, size); err != nil {
		return nil, err
	}
	if err := c.reserveQueueSpace(ctx, st, size); err != nil {
		return nil, err
	}

	head := requestHead{method: []byte(name), envelope: c.ep.currentEnvelope()}
	if left, ok := c.env.Remaining(ctx); ok {
		head.timeout = max(left, 1)
	}

	flags := out.body.firstFrameFlags()
	if PriorityOf(ctx) == Background {
		flags |= flagBackground
	}

	frame, rest := encodeRequestFrame(0, flags, head, out.msg)
	c.lock.Lock()
	if err := c.checkCanOpenStream(st); err != nil {
		c.releaseQueueSpace(size)
		c.lock.Unlock()
		return nil, err
	}

	c.lastStreamID++
	st.id = c.lastStreamID
	if st.id == streamMax || st.id == c.ep.cfg.CallsPerConn {
		c.retired = true
		c.usedUp.Store(true)
		c.unusable.Store(true)
	}

	binary.BigEndian.PutUint32(frame[5:], st.id)
	c.streams[st.id] = st
	c.resetSilenceIfIdle()
	c.activeStreams.Add(1)
	c.enqueueFrame(queuedFrame{buf: frame, st: st})
	c.lock.Unlock()
	return rest, nil
}

func (c *conn) checkCanOpenStream(st *stream) error {
	if c.retired {
		return errRetired
	}
	return c.checkSendable(st)
}

// releaseQueueSpace releases n bytes of reserved queue space that were not used. The caller must hold c.lock.
func (c *conn) releaseQueueSpace(n int) {
	if c.closeErr == nil {
		c.queuedBytes -= n
		c.grantQueueSpace()
	}
}

// awaitResponse blocks until the response message has fully arrived.
func (st *stream) awaitResponse(ctx context.Context) error {
	st.c.lock.Lock()
	defer st.c.lock.Unlock()
	for !st.answered {
		if st.recvErr != nil {
			return st.recvErr
		}
		if err := st.waitForSendEvent(ctx); err != nil {
			return err
		}
	}
	return nil
}

// cancelCall cancels a call, sending a reset if the peer has been sent any of it. It returns ErrUnknown if
// the peer may have executed the call, and ErrUnsent otherwise.
func (c *conn) cancelCall(st *stream) (kind error) {
	kind = ErrUnknown
	c.lock.Lock()
	var err error
	if !st.sent {
		kind = ErrUnsent
		c.dropQueuedFrames(st)
	} else if st.recvErr == nil && !st.ended {
		err = c.enqueueControlFrame(wireError{
			code: codeCanceled,
			text: "cancelled by the caller",
		}.encodeResetFrame(st.id))
	}

	err = cmp.Or(err, c.removeStream(st))
	st.discardUnread()
	c.unlockAndCloseIf(err)
	return kind
}

// encodeMessage encodes a request or a response. It returns ErrTooLarge if the result exceeds MessageMax.
func encodeMessage(v any) ([]byte, error) {
	msg, err := codec.Marshal(v)
	if len(msg) > MessageMax {
		return nil, fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, len(msg), MessageMax)
	}
	return msg, err
}
