package rpctest

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"granary/core/lib/rpc"
)

// rawFrame builds a frame without validation, to imitate a peer that violates the protocol.
func rawFrame(kind, flags byte, stream uint32, payload []byte) []byte {
	n := len(payload)
	b := []byte{kind, flags, byte(n >> 16), byte(n >> 8), byte(n)}
	return append(binary.BigEndian.AppendUint32(b, stream), payload...)
}

func rawHello(lowest, highest uint16, window uint32) []byte {
	b := binary.BigEndian.AppendUint16([]byte("granary"), lowest)
	b = binary.BigEndian.AppendUint16(b, highest)
	b = binary.BigEndian.AppendUint32(b, 0)
	b = binary.BigEndian.AppendUint32(b, window)
	return rawFrame(1, 0, 0, append(b, make([]byte, 16)...))
}

func rawRequest(method string, size uint32, part []byte) []byte {
	b := append([]byte{byte(len(method))}, method...)
	b = append(b, make([]byte, 24)...)
	return append(binary.BigEndian.AppendUint32(b, size), part...)
}

// protocolViolation is a sequence of frames that must make the receiver close the connection.
type protocolViolation struct {
	name   string
	frames [][]byte
}

func protocolViolations() []protocolViolation {
	ok := rawHello(rpc.VersionLowest, rpc.VersionHighest, 1<<20)
	call := func(flags byte, size uint32, part []byte) []byte {
		return rawFrame(2, flags, 1, rawRequest("rpctest.bulk", size, part))
	}

	const endFlag, bodyFlag = 1, 2
	big := make([]byte, 60_000)
	open := call(bodyFlag, 1, []byte{0xa0})
	var flood []byte
	for range 20 {
		flood = append(flood, rawFrame(4, 0, 1, big)...)
	}

	return []protocolViolation{
		{"not a hello", [][]byte{[]byte("GET / HTTP/1.1\r\nHost: granary\r\n\r\n")}},
		{"an earlier protocol only", [][]byte{rawHello(1, rpc.VersionLowest-1, 1<<20)}},
		{"a later protocol only", [][]byte{rawHello(7, 9, 1<<20)}},
		{"an inverted version range", [][]byte{rawHello(2, 1, 1<<20)}},
		{"no window", [][]byte{rawHello(rpc.VersionLowest, rpc.VersionHighest, 0)}},
		{"two hellos", [][]byte{ok, ok}},
		{"an unknown frame", [][]byte{ok, rawFrame(99, 0, 1, nil)}},
		{"a frame too long", [][]byte{ok, {4, 0, 1, 0, 1, 0, 0, 0, 1}}},
		{"unknown flags", [][]byte{ok, call(8, 0, nil)}},
		{"a response on an unopened stream", [][]byte{ok, rawFrame(3, 1, 5, make([]byte, 21))}},
		{"data on an unopened stream", [][]byte{ok, rawFrame(4, 0, 5, big)}},
		{"a stream twice", [][]byte{ok, call(endFlag, 0, nil), call(endFlag, 0, nil)}},
		{"a message too large", [][]byte{ok, call(0, rpc.MessageMax+1, nil)}},
		{"a message longer than declared", [][]byte{ok, call(endFlag, 1, []byte("ab"))}},
		{"a message shorter than declared", [][]byte{ok, call(endFlag, 5, []byte("ab"))}},
		{"data beyond the message", [][]byte{ok, call(0, 5, []byte("ab")), rawFrame(4, 1, 1, []byte("cdef"))}},
		{"data without a body", [][]byte{ok, call(0, 3, []byte("ab")), rawFrame(4, 0, 1, []byte("c"))}},
		{"an end within a message", [][]byte{ok, call(0, 5, []byte("ab")), rawFrame(4, 1, 1, []byte("c"))}},
		{"more data than credit", [][]byte{ok, open, flood}},
		{"more credit than allowed", [][]byte{ok, open, rawFrame(5, 0, 1, []byte{255, 255, 255, 255})}},
		{"a request without method", [][]byte{ok, rawFrame(2, 1, 1, make([]byte, 40))}},
		{"an error code too long", [][]byte{ok, open, rawFrame(6, 0, 1, append([]byte{200}, big[:300]...))}},
	}
}

func testProtocolViolations(e *testEnv) {
	e.checkServesAfter(func() {
		for _, tt := range protocolViolations() {
			e.wantSuccess(tt.name, e.sendUntilClosed(tt.frames))
		}
	})
}

// FuzzSeeds returns seed inputs for CheckSurvivesInput: the short protocol violations, and a connection with
// two valid calls.
func FuzzSeeds() (all [][]byte) {
	for _, b := range protocolViolations() {
		if whole := slices.Concat(b.frames...); len(whole) < 1000 {
			all = append(all, whole)
		}
	}
	return append(all, slices.Concat(rawHello(rpc.VersionLowest, rpc.VersionHighest, 1<<20),
		rawFrame(2, 0, 1, rawRequest("rpctest.echo", 1, nil)), rawFrame(4, 1, 1, []byte{0xa0}),
		rawFrame(2, 2, 2, rawRequest("rpctest.bulk", 1, []byte{0xa0})), rawFrame(4, 0, 2, []byte("body")),
		rawFrame(5, 0, 2, []byte{0, 0, 0, 1}), rawFrame(6, 0, 2, []byte{1, 'x'})))
}

// CheckSurvivesInput sends arbitrary bytes to an endpoint over a raw connection, and checks that the endpoint still
// serves calls and leaks no resources. It sleeps, so it is intended for the simulator.
func CheckSurvivesInput(t *testing.T, w World, sent []byte) {
	runTest(t, w, func(e *testEnv) {
		e.checkServesAfter(func() {
			c, err := e.dialRaw()
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			_, _ = c.Write(sent) // the endpoint may close the connection
			_ = e.rt().Sleep(e.ctx(), time.Second)
		})
	})
}

// checkServesAfter runs f and then checks that node 1 still serves calls. Its handlers ignore the bodies of requests,
// and block until they are cancelled.
func (e *testEnv) checkServesAfter(f func()) {
	e.startPair(pairOptions{bulk: func(ctx context.Context, _ *testMessage, _ io.Reader) (rpc.Body, error) {
		_, err := e.gate.Get(ctx)
		return rpc.Body{}, err
	}})
	f()
	e.wantSuccess("an honest call after all that", e.call(methodEcho, testMessage{}))
}

// dialRaw opens a transport connection from node 0 to node 1, bypassing node 0's endpoint.
func (e *testEnv) dialRaw() (rpc.Conn, error) {
	a, b := e.w.Nodes[0].Transport, e.w.Nodes[1].Transport
	return a.Dial(e.ctx(), rpc.Target{Addr: b.Addr(), Peer: b.Self(), Class: rpc.Bulk})
}

// sendUntilClosed sends the frames on a new connection and waits for the peer to close it.
func (e *testEnv) sendUntilClosed(frames [][]byte) error {
	c, err := e.dialRaw()
	if err != nil {
		return err
	}
	defer c.Close()
	for _, f := range frames {
		if _, err := c.Write(f); err != nil {
			return nil
		}
	}
	n, _ := io.Copy(io.Discard, c) // until the peer closes the connection
	if n > 1000 {
		return fmt.Errorf("it was answered with %d bytes", n)
	}
	return nil
}
