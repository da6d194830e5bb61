package rpctest

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// trackingBodyReader is a body reader that records how much was read and can end with an error.
type trackingBodyReader struct {
	data   []byte
	at     atomic.Int64
	err    error // returned instead of io.EOF
	closed *rt.Future[bool]
}

func (r *trackingBodyReader) Read(p []byte) (int, error) {
	at := r.at.Load()
	if int(at) == len(r.data) {
		if r.err != nil {
			return 0, r.err
		}
		return 0, io.EOF
	}
	n := copy(p, r.data[at:])
	r.at.Add(int64(n))
	return n, nil
}

func (r *trackingBodyReader) Close() error {
	if r.closed != nil {
		r.closed.Set(true, nil)
	}
	return nil
}

// echoBody is a handler that responds with the request's message and body.
func echoBody(_ context.Context, _ rt.NodeID, req *testMessage, r io.Reader) (*testMessage, rpc.Body, error) {
	all, err := io.ReadAll(r)
	return req, rpc.BytesBody(all), err
}

func testLargeBodies(e *testEnv) {
	p := e.newPair(func(p *endpointPair) { rpc.HandleBody(p.b, methodBulk, echoBody) }, nil)
	var fs []func()
	for i, size := range []int{0, 1, 65_527, 65_528, 1 << 20, 5_000_001} {
		for _, stream := range []bool{false, true} {
			fs = append(fs, func() {
				data := testData(i, size)
				b := rpc.BytesBody(data)
				if stream {
					b = rpc.ReaderBody(&trackingBodyReader{data: data})
				}

				req := &testMessage{N: i, Data: testData(i, 100_000)}
				resp, r, err := methodBulk.CallBody(e.ctx(), p.a, p.idb, req, b)
				if err != nil {
					e.Errorf("body of %d bytes: %v", size, err)
					return
				}
				defer r.Close()

				got, err := io.ReadAll(r)
				if err != nil || !bytes.Equal(got, data) || resp.N != i {
					e.Errorf("body of %d bytes: %d came back, %v", size, len(got), err)
				}
			})
		}
	}
	e.runConcurrently(fs...)
	e.closePair(p)
}

func testSlowReader(e *testEnv) {
	const size = 8 << 20
	src := &trackingBodyReader{data: testData(1, size)}
	p := e.newPair(func(p *endpointPair) {
		rpc.Handle(p.b, methodEcho, echo)
		rpc.HandleBody(p.b, methodBulk,
			func(_ context.Context, _ rt.NodeID, req *testMessage, _ io.Reader) (*testMessage, rpc.Body, error) {
				if req.N == 0 {
					return req, rpc.Body{}, nil
				}
				return req, rpc.ReaderBody(src), nil
			})
	}, func(c *rpc.Config) { c.BulkConnsMax = 1 })

	_, r, err := methodBulk.CallBody(e.ctx(), p.a, p.idb, &testMessage{N: 1}, rpc.Body{})
	if err != nil {
		e.Errorf("CallBody: %v", err)
		return
	}

	window := int64(rpc.DefaultConfig().BulkWindowBytes)
	for i := range 30 {
		if _, err := methodBulk.Call(e.ctx(), p.a, p.idb, &testMessage{}); err != nil {
			e.Errorf("another call on the same connection: %v", err)
		}
		if _, err := methodEcho.Call(e.ctx(), p.a, p.idb, &testMessage{}); err != nil {
			e.Errorf("another call: %v", err)
		}
		if n := src.at.Load(); n > window {
			e.Errorf("round %d: %d bytes were sent to a reader that does not read, window %d", i, n, window)
		}
	}

	got, err := io.ReadAll(r)
	if err != nil || !bytes.Equal(got, src.data) {
		e.Errorf("%d bytes came, %v", len(got), err)
	}
	r.Close()
	e.closePair(p)
}

func testEarlyResponse(e *testEnv) {
	p := e.newPair(func(p *endpointPair) {
		rpc.HandleBody(p.b, methodBulk,
			func(_ context.Context, _ rt.NodeID, req *testMessage, r io.Reader) (*testMessage, rpc.Body, error) {
				_, err := io.ReadFull(r, make([]byte, req.N))
				return req, rpc.Body{}, err
			})
	}, nil)

	for _, n := range []int{0, 1000, 3 << 20} {
		src := &trackingBodyReader{data: testData(1, 16<<20), closed: rt.NewFuture[bool](e.rt())}
		_, r, err := methodBulk.CallBody(e.ctx(), p.a, p.idb, &testMessage{N: n}, rpc.ReaderBody(src))
		if err != nil {
			e.Errorf("CallBody: %v", err)
			continue
		}
		r.Close()
		if !src.closed.Done() {
			e.Errorf("the body was not closed")
		}
		if at, most := src.at.Load(), int64(n+2*rpc.DefaultConfig().BulkWindowBytes); at > most {
			e.Errorf("%d bytes were taken for %d, want at most %d", at, n, most)
		}
	}
	e.closePair(p)
}

func testBodyReadError(e *testEnv) {
	broken := errors.New("disk on fire")
	seen := rt.NewFuture[error](e.rt())
	p := e.newPair(func(p *endpointPair) {
		rpc.HandleBody(p.b, methodBulk,
			func(_ context.Context, _ rt.NodeID, req *testMessage, r io.Reader) (*testMessage, rpc.Body, error) {
				if req.N == 1 {
					_, err := io.Copy(io.Discard, r)
					seen.Set(err, nil)
					return req, rpc.Body{}, err
				}
				return req, rpc.ReaderBody(&trackingBodyReader{data: testData(1, 700_000), err: errRegistered}), nil
			})
	}, nil)

	src := &trackingBodyReader{data: testData(1, 500_000), err: broken}
	_, _, err := methodBulk.CallBody(e.ctx(), p.a, p.idb, &testMessage{N: 1}, rpc.ReaderBody(src))
	if !errors.Is(err, broken) || errors.Is(err, rpc.ErrUnsent) {
		e.Errorf("Call with a broken body: %v", err)
	}
	if err, _ := seen.Get(e.ctx()); err == nil {
		e.Errorf("the handler read a truncated body without an error")
	}

	_, r, err := methodBulk.CallBody(e.ctx(), p.a, p.idb, &testMessage{N: 2}, rpc.Body{})
	if err != nil {
		e.Errorf("CallBody: %v", err)
		return
	}
	if _, err := io.Copy(io.Discard, r); !errors.Is(err, errRegistered) {
		e.Errorf("reading a broken answer: %v, want the handler's error", err)
	}
	r.Close()
	e.closePair(p)
}

func testBodyClosedEarly(e *testEnv) {
	src := &trackingBodyReader{data: testData(1, 16<<20), closed: rt.NewFuture[bool](e.rt())}
	p := e.newPair(func(p *endpointPair) {
		rpc.HandleBody(p.b, methodBulk,
			func(_ context.Context, _ rt.NodeID, req *testMessage, _ io.Reader) (*testMessage, rpc.Body, error) {
				return req, rpc.ReaderBody(src), nil
			})
	}, nil)

	_, r, err := methodBulk.CallBody(e.ctx(), p.a, p.idb, &testMessage{}, rpc.Body{})
	if err != nil {
		e.Errorf("CallBody: %v", err)
		return
	}
	if _, err := io.ReadFull(r, make([]byte, 100)); err != nil {
		e.Errorf("Read: %v", err)
	}

	r.Close()
	if _, err := r.Read(make([]byte, 100_000_000)); err == nil {
		e.Errorf("Read after Close succeeded")
	}

	src.closed.Get(e.ctx())
	if n := src.at.Load(); n == int64(len(src.data)) {
		e.Errorf("all was sent although nobody read it")
	}
	e.closePair(p)
}

// testReadBody sends bodies whose parts do and do not coincide with the handler's buffers.
func testReadBody(e *testEnv) {
	const first, second = 1<<20 + 1, 1_500_000
	p := e.newPair(func(p *endpointPair) {
		rpc.HandleBody(p.b, methodBulk,
			func(_ context.Context, _ rt.NodeID, req *testMessage, r io.Reader) (*testMessage, rpc.Body, error) {
				buf := make([]byte, first+second)
				n, err := rpc.ReadBody(r, buf[:first], nil, buf[first:])
				if err == nil && !bytes.Equal(buf[:n], testData(1, req.N)) {
					err = errors.New("wrong content")
				}
				return req, rpc.Body{}, err
			})
	}, nil)

	for _, parts := range [][2]int{{0, 0}, {1, 0}, {first, second}, {first - 7, 100_000}, {first, second + 1}} {
		data := testData(1, parts[0]+parts[1])
		body := rpc.PartsBody([][]byte{data[:parts[0]], data[parts[0]:]})
		var want error
		if len(data) > first+second {
			want = rpc.ErrTooLarge
		}
		_, _, err := methodBulk.CallBody(e.ctx(), p.a, p.idb, &testMessage{N: len(data)}, body)
		if !errors.Is(err, want) {
			e.Errorf("parts of %v bytes: %v, want %v", parts, err, want)
		}
	}
	e.closePair(p)
}

// testReadBodyAwaitsFrame lets the deadline of a call pass in the middle of a frame.
func testReadBodyAwaitsFrame(e *testEnv) {
	const timeout = 200 * time.Millisecond
	buf := make([]byte, 2000)
	returned := rt.NewFuture[struct{}](e.rt())
	p := e.newPair(func(p *endpointPair) {
		rpc.HandleBody(p.b, methodBulk,
			func(_ context.Context, _ rt.NodeID, req *testMessage, r io.Reader) (*testMessage, rpc.Body, error) {
				_, err := rpc.ReadBody(r, buf)
				clear(buf)
				returned.Set(struct{}{}, err)
				return req, rpc.Body{}, err
			})
	}, nil)
	c, err := e.dialRaw()
	if err != nil {
		e.Error(err)
		return
	}

	request := rawRequest("rpctest.bulk", 1, []byte{0xa0})
	binary.BigEndian.PutUint64(request[1+len("rpctest.bulk"):], uint64(timeout.Microseconds()))
	data := rawFrame(4, 0, 1, bytes.Repeat([]byte{1}, 1000))
	opening := append(rawHello(rpc.VersionLowest, rpc.VersionHighest, 1<<20), rawFrame(2, 2, 1, request)...)
	for _, piece := range [][]byte{opening, data[:500], data[500:]} {
		if _, err := c.Write(piece); err != nil {
			e.Error(err)
		}
		_ = e.rt().Sleep(e.ctx(), timeout*2/3)
	}
	if _, err := returned.Get(e.ctx()); !errors.Is(err, context.DeadlineExceeded) || bytes.Contains(buf, []byte{1}) {
		e.Errorf("ReadBody returned %v, or its buffer was written afterwards", err)
	}
	c.Close()
	e.closePair(p)
}
