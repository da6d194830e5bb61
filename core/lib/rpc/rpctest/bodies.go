package rpctest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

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

func testLargeBodies(e *testEnv) {
	e.startPair(pairOptions{})
	sizes := []int{0, 1, 65_527, 65_528, 1 << 20, 5_000_001}
	e.runEach(2*len(sizes), func(i int) {
		data := testData(i, sizes[i/2])
		body := rpc.BytesBody(data)
		if i%2 == 1 {
			body = rpc.ReaderBody(&trackingBodyReader{data: data})
		}
		e.wantContent(e.openBody(testMessage{N: i, Data: testData(i, 100_000)}, body), data)
	})
}

func testSlowReader(e *testEnv) {
	src := &trackingBodyReader{data: testData(1, 8<<20)}
	e.startPair(pairOptions{
		tune: func(c *rpc.Config) { c.BulkConnsMax = 1 },
		bulk: func(_ context.Context, req *testMessage, _ io.Reader) (rpc.Body, error) {
			if req.N == 0 {
				return rpc.Body{}, nil
			}
			return rpc.ReaderBody(src), nil
		},
	})

	r := e.openBody(testMessage{N: 1}, rpc.Body{})
	window := int64(rpc.DefaultConfig().BulkWindowBytes)
	for i := range 30 {
		e.wantSuccess("another call on the same connection", e.call(methodBulk, testMessage{}))
		e.wantSuccess("another call", e.call(methodEcho, testMessage{}))
		if n := src.at.Load(); n > window {
			e.Errorf("round %d: %d bytes were sent to a reader that does not read, window %d", i, n, window)
		}
	}
	e.wantContent(r, src.data)
}

func testEarlyResponse(e *testEnv) {
	e.startPair(pairOptions{bulk: func(_ context.Context, req *testMessage, r io.Reader) (rpc.Body, error) {
		_, err := io.ReadFull(r, make([]byte, req.N))
		return rpc.Body{}, err
	}})

	for _, n := range []int{0, 1000, 3 << 20} {
		src := &trackingBodyReader{data: testData(1, 16<<20), closed: rt.NewFuture[bool](e.rt())}
		e.openBody(testMessage{N: n}, rpc.ReaderBody(src)).Close()
		if !src.closed.Done() {
			e.Errorf("the body was not closed")
		}
		if at, most := src.at.Load(), int64(n+2*rpc.DefaultConfig().BulkWindowBytes); at > most {
			e.Errorf("%d bytes were taken for %d, want at most %d", at, n, most)
		}
	}
}

func testBodyReadError(e *testEnv) {
	broken := errors.New("disk on fire")
	seen := rt.NewFuture[error](e.rt())
	e.startPair(pairOptions{bulk: func(_ context.Context, req *testMessage, r io.Reader) (rpc.Body, error) {
		if req.N == 1 {
			_, err := io.Copy(io.Discard, r)
			seen.Set(err, nil)
			return rpc.Body{}, err
		}
		return rpc.ReaderBody(&trackingBodyReader{data: testData(1, 700_000), err: errRegistered}), nil
	}})

	src := &trackingBodyReader{data: testData(1, 500_000), err: broken}
	_, _, err := methodBulk.CallBody(e.ctx(), e.a, e.idb, &testMessage{N: 1}, rpc.ReaderBody(src))
	if !errors.Is(err, broken) || errors.Is(err, rpc.ErrUnsent) {
		e.Errorf("Call with a broken body: %v", err)
	}
	if err, _ := seen.Get(e.ctx()); err == nil {
		e.Errorf("the handler read a truncated body without an error")
	}

	r := e.openBody(testMessage{N: 2}, rpc.Body{})
	defer r.Close()
	_, err = io.Copy(io.Discard, r)
	e.wantError("reading a broken answer", err, errRegistered)
}

func testBodyClosedEarly(e *testEnv) {
	src := &trackingBodyReader{data: testData(1, 16<<20), closed: rt.NewFuture[bool](e.rt())}
	e.startPair(pairOptions{bulk: func(context.Context, *testMessage, io.Reader) (rpc.Body, error) {
		return rpc.ReaderBody(src), nil
	}})

	r := e.openBody(testMessage{}, rpc.Body{})
	if _, err := io.ReadFull(r, make([]byte, 100)); err != nil {
		e.Errorf("Read: %v", err)
		return
	}

	r.Close()
	if _, err := r.Read(make([]byte, 100_000_000)); err == nil {
		e.Errorf("Read after Close succeeded")
	}

	src.closed.Get(e.ctx())
	if n := src.at.Load(); n == int64(len(src.data)) {
		e.Errorf("all was sent although nobody read it")
	}
}

// testReadBody sends bodies whose parts do and do not coincide with the handler's buffers.
func testReadBody(e *testEnv) {
	const first, second = 1<<20 + 1, 1_500_000
	e.startPair(pairOptions{bulk: func(_ context.Context, req *testMessage, r io.Reader) (rpc.Body, error) {
		buf := make([]byte, first+second)
		n, err := rpc.ReadBody(r, buf[:first], nil, buf[first:])
		if err == nil && !bytes.Equal(buf[:n], testData(1, req.N)) {
			err = errors.New("wrong content")
		}
		return rpc.Body{}, err
	}})

	for _, parts := range [][2]int{{0, 0}, {1, 0}, {first, second}, {first - 7, 100_000}, {first, second + 1}} {
		data := testData(1, parts[0]+parts[1])
		body := rpc.PartsBody([][]byte{data[:parts[0]], data[parts[0]:]})
		var want error
		if len(data) > first+second {
			want = rpc.ErrTooLarge
		}
		_, _, err := methodBulk.CallBody(e.ctx(), e.a, e.idb, &testMessage{N: len(data)}, body)
		e.wantError(fmt.Sprintf("parts of %v bytes", parts), err, want)
	}
}
