package rpc

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"granary/core/lib/codec"
	"granary/core/rt"
)

// Method is a remote procedure with request type Req and response type Resp, both encoded by package codec.
// Declare methods as package-level variables with NewMethod. The name is sent on the wire, so its meaning
// must never change.
//
// A request with an unknown field fails with ErrMalformed before its handler runs. Unknown fields of Resp itself
// are ignored, but not those of the values inside it, which the caller may store.
type Method[Req, Resp any] struct{ info *methodInfo }

// methodInfo is the non-generic part of a Method. It is immutable and shared by all nodes in a process.
type methodInfo struct {
	name   string
	class  Class
	labels []string
}

// NewMethod declares a method. name has the form "package.verb" and at most 64 bytes. class selects the
// connections that carry the method; use Bulk for bodies of more than a few KiB.
func NewMethod[Req, Resp any](name string, class Class) Method[Req, Resp] {
	if name == "" || len(name) > methodMax || class > Bulk {
		rt.Break("rpc method %q of class %d", name, class)
	}
	return Method[Req, Resp]{info: &methodInfo{name: name, class: class, labels: []string{"method", name}}}
}

// Name returns the method's name on the wire.
func (m Method[Req, Resp]) Name() string { return m.info.name }

// Handle registers f as the handler of m. A nil response is sent as the zero value.
//
// Each call runs f in its own task, with a context that is done when the caller stops waiting. The caller
// receives the message of f's error and, if it was registered with RegisterError, its identity. A panic
// becomes ErrInternal. from is the peer that the connection authenticated.
func Handle[Req, Resp any](
	ep *Endpoint, m Method[Req, Resp], f func(ctx context.Context, from rt.NodeID, req *Req) (*Resp, error),
) {
	HandleBody(ep, m, func(ctx context.Context, from rt.NodeID, req *Req, _ io.Reader) (*Resp, Body, error) {
		resp, err := f(ctx, from, req)
		return resp, Body{}, err
	})
}

// HandleBody is like Handle, for a method whose messages are followed by bodies. The request body is empty if
// the caller sent none. It may be read until f returns, by one task at a time.
func HandleBody[Req, Resp any](
	ep *Endpoint, m Method[Req, Resp],
	f func(ctx context.Context, from rt.NodeID, req *Req, body io.Reader) (*Resp, Body, error),
) {
	if intercept, handle := ep.cfg.Intercept, f; intercept != nil {
		f = func(ctx context.Context, from rt.NodeID, req *Req, body io.Reader) (resp *Resp, out Body, err error) {
			err = intercept(ctx, from, m.info.name, func(ctx context.Context) (err error) {
				resp, out, err = handle(ctx, from, req, body)
				return err
			})
			return resp, out, err
		}
	}

	// A call from this node to itself skips the encoding.
	local := func(ctx context.Context, from rt.NodeID, req any, body io.Reader) (any, Body, error) {
		resp, out, err := f(ctx, from, req.(*Req), body)
		if resp == nil {
			resp = new(Resp)
		}
		return resp, out, err
	}

	run := func(ctx context.Context, from rt.NodeID, msg []byte, body io.Reader) (encodedResponse, error) {
		req := new(Req)
		if err := codec.Unmarshal(msg, req); err != nil {
			return encodedResponse{}, fmt.Errorf("%w: %w", ErrMalformed, err)
		}

		resp, out, err := local(ctx, from, req, body)
		if err == nil {
			msg, err = encodeMessage(resp)
		}
		if err != nil {
			out.close()
			return encodedResponse{}, err
		}
		return encodedResponse{msg: msg, body: out}, nil
	}

	ep.registerHandler(&handler{info: m.info, task: "rpc " + m.info.name, run: run, local: local})
}

// Call invokes m on the node to and waits for the response. Any response body is discarded.
//
// Errors: an *Error, whose kind indicates whether the peer may have executed the call.
func (m Method[Req, Resp]) Call(ctx context.Context, ep *Endpoint, to rt.NodeID, req *Req) (*Resp, error) {
	resp, body, err := m.CallBody(ctx, ep, to, req, Body{})
	if err != nil {
		return nil, err
	}
	body.Close()
	return resp, nil
}

// CallBody is like Call, but sends a request body and returns the response body, which the caller must close.
// The response body is never nil, and is empty if the handler sent none. Its reads fail when ctx is done, and
// return io.EOF only after the complete body. Only one task at a time may read it, but any task may close it.
//
// If the response arrives before the request body has been read, the remainder is not sent.
func (m Method[Req, Resp]) CallBody(
	ctx context.Context, ep *Endpoint, to rt.NodeID, req *Req, b Body,
) (*Resp, io.ReadCloser, error) {
	start := ep.env.Now()
	resp, body, err := m.callBody(ctx, ep, to, req, b)
	b.close()
	ep.counters.recordCall(ep, m.info, to, start, err)
	return resp, body, err
}

func (m Method[Req, Resp]) callBody(
	ctx context.Context, ep *Endpoint, to rt.NodeID, req *Req, b Body,
) (*Resp, io.ReadCloser, error) {
	if to == ep.self && !ep.cfg.EncodeSelf {
		var resp any
		body, err := ep.callLocal(ctx, m.info, func(h *handler) (out Body, err error) {
			resp, out, err = h.local(ctx, to, req, b.localReader())
			return out, err
		})
		if err != nil {
			return nil, nil, err
		}
		return resp.(*Resp), body, nil
	}

	msg, err := encodeMessage(req)
	if err != nil {
		return nil, nil, &Error{Method: m.info.name, Peer: to, Kind: ErrUnsent, Cause: err}
	}

	var answer []byte
	var body io.ReadCloser
	if to == ep.self {
		body, err = ep.callLocal(ctx, m.info, func(h *handler) (Body, error) {
			out, err := h.run(ctx, to, msg, b.localReader())
			answer = out.msg
			return out.body, err
		})
	} else {
		answer, body, err = ep.callPeer(ctx, to, outgoingCall{info: m.info, msg: msg, body: b})
	}
	if err != nil {
		return nil, nil, err
	}

	resp := new(Resp)
	if err := codec.UnmarshalEnvelope(answer, resp); err != nil {
		body.Close()
		cause := fmt.Errorf("%w: %w", ErrMalformed, err)
		return nil, nil, &Error{Method: m.info.name, Peer: to, Kind: ErrUnknown, Cause: cause}
	}
	return resp, body, nil
}

func (ep *Endpoint) callPeer(ctx context.Context, to rt.NodeID, out outgoingCall) ([]byte, io.ReadCloser, error) {
	ep.lock.Lock()
	p := ep.getOrCreatePeer(to)
	p.called = true
	ep.lock.Unlock()
	st, err := ep.callWithRedial(ctx, p, out)
	if err != nil {
		return nil, nil, err
	}
	if !st.hasBody {
		return st.msg, noBody{}, nil
	}
	return st.msg, &bodyReader{st: st, ctx: ctx}, nil
}

// Body is a byte stream of any length that follows a request or response message. The zero Body is empty.
type Body struct {
	present bool
	parts   [][]byte // at least one, unless the body is absent or has a reader
	reader  io.Reader
}

// BytesBody returns a Body that sends p. p must not be modified until the call has finished or the response has
// been sent, and is not retained afterwards. A slice returned by a handler must never be modified, because a
// local caller reads it directly.
func BytesBody(p []byte) Body { return PartsBody([][]byte{p}) }

// PartsBody is like BytesBody, for the concatenation of parts.
func PartsBody(parts [][]byte) Body { return Body{present: len(parts) > 0, parts: parts} }

// ReaderBody returns a Body that is read from r as it is sent. If r is an io.Closer, it is closed afterwards,
// even on failure. Each Read produces at least one frame, so r should return 64 KiB at a time. A read error
// aborts the call.
func ReaderBody(r io.Reader) Body { return Body{present: true, reader: r} }

func (b Body) close() {
	if c, ok := b.reader.(io.Closer); ok {
		c.Close()
	}
}

// firstFrameFlags returns the flags for the first frame of a message with this body, assuming that the message fits
// into that frame.
func (b Body) firstFrameFlags() uint8 {
	if b.present {
		return flagBody
	}
	return flagEnd
}

// localReader returns a reader of the body, for a call to the local node.
func (b Body) localReader() io.ReadCloser {
	switch {
	case !b.present:
		return noBody{}
	case b.reader == nil:
		readers := make([]io.Reader, len(b.parts))
		for i, part := range b.parts {
			readers[i] = bytes.NewReader(part)
		}
		return io.NopCloser(io.MultiReader(readers...))
	}
	if rc, ok := b.reader.(io.ReadCloser); ok {
		return rc
	}
	return io.NopCloser(b.reader)
}

// noBody is the reader of an empty body.
type noBody struct{}

func (noBody) Read([]byte) (int, error) { return 0, io.EOF }
func (noBody) Close() error             { return nil }
