package rpc

import (
	"bytes"
	"encoding/binary"
	"testing"
	"time"

	"pgregory.net/rapid"

	"granary/core/lib/golden"
)

// samples are frames of every type.
func samples() (names []string, frames [][]byte) {
	add := func(name string, frame []byte) {
		names, frames = append(names, name), append(frames, frame)
	}
	now := envelope{stamp: 0x0102030405060708, level: 2, layout: 9}
	add("hello-with-attachment", helloPayload{
		lowest:     1,
		highest:    3,
		feature:    7,
		window:     1 << 20,
		envelope:   now,
		parallel:   true,
		attachment: "news",
	}.encodeFrame())
	add("hello", helloPayload{lowest: 1, highest: 3, feature: 7, window: 1 << 20, envelope: now}.encodeFrame())
	r := requestHead{method: []byte("table.read"), timeout: 1500 * time.Microsecond, envelope: now}
	f, _ := encodeRequestFrame(5, flagEnd, r, []byte("question"))
	add("request", f)
	f, _ = encodeRequestFrame(6, flagBody, requestHead{method: []byte("m"), envelope: now}, nil)
	add("request with body", f)
	f, _ = encodeResponseFrame(5, flagEnd, responseHead{envelope: now}, []byte("answer"))
	add("response", f)
	no := wireError{"table.fenced", "no"}.encode()
	f, _ = encodeResponseFrame(5, flagEnd, responseHead{status: statusError, envelope: now}, no)
	add("response error", f)
	add("data", finishFrame(append(newFrame(4), "data"...), kindData, 0, 5))
	add("data end", finishFrame(newFrame(0), kindData, flagEnd, 5))
	add("credit", encodeCreditFrame(5, 65536))
	add("reset", wireError{codeCanceled, "gone"}.encodeResetFrame(5))
	add("ping", pingPayload{token: 11, envelope: now}.encodeFrame(kindPing))
	add("pong", pingPayload{token: 11, envelope: now}.encodeFrame(kindPong))
	add("repeated ping", finishFrame(pingPayload{token: 11, envelope: now}.encodeFrame(kindPing), kindPing,
		flagRepeat, 0))
	add("ping with news", pingPayload{token: 11, envelope: now, piggyback: []byte("news")}.encodeFrame(kindPing))
	return names, frames
}

// The wire format must never change, because nodes of different releases communicate with each other.
func TestGoldenEncodings(t *testing.T) {
	names, frames := samples()
	byName := map[string][]byte{}
	for i, name := range names {
		byName["finishFrame "+name] = frames[i]
	}
	golden.CheckEncodings(t, byName)
}

// reencode parses a frame and writes it again.
func reencode(h frameHeader, b []byte) ([]byte, error) {
	switch h.kind {
	case kindHello:
		m, err := parseHello(b)
		return m.encodeFrame(), err
	case kindRequest:
		m, err := parseRequest(b)
		if err != nil {
			return nil, err
		}
		f, _ := encodeRequestFrame(h.stream, h.flags, m, m.part)
		return patchSize(f, 1+len(m.method)+24, m.size), nil
	case kindResponse:
		m, err := parseResponse(b)
		if err != nil {
			return nil, err
		}
		f, _ := encodeResponseFrame(h.stream, h.flags, m, m.part)
		return patchSize(f, 17, m.size), nil
	case kindCredit:
		n, err := parseCredit(b)
		return encodeCreditFrame(h.stream, n), err
	case kindReset:
		f, err := parseWireError(b)
		return f.encodeResetFrame(h.stream), err
	case kindPing, kindPong:
		p, err := parsePing(b)
		return finishFrame(p.encodeFrame(h.kind), h.kind, h.flags, 0), err
	}
	return finishFrame(append(newFrame(len(b)), b...), h.kind, h.flags, h.stream), nil
}

// patchSize restores the size of a message of which a frame carries only a part.
func patchSize(frame []byte, at int, size uint32) []byte {
	binary.BigEndian.PutUint32(frame[headerSize+at:], size)
	return frame
}

// FuzzFrame: no bytes make a parser panic, and what is accepted is written again as it was.
//
//fuzz:others
func FuzzFrame(f *testing.F) {
	_, frames := samples()
	for _, b := range frames {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := parseHeader(b)
		if err != nil || len(b) < headerSize+int(h.length) {
			return
		}
		b = b[:headerSize+int(h.length)]
		again, err := reencode(h, b[headerSize:])
		if err != nil {
			return
		}
		if h.kind == kindHello && len(b) > headerSize+helloSize {
			return // a later version's
		}
		if h.kind == kindRequest {
			left := b[headerSize+1+int(b[headerSize]):][:8]
			if binary.BigEndian.Uint64(left) > uint64(365*24*time.Hour/time.Microsecond) {
				return // cut to a year
			}
		}
		if !bytes.Equal(again, b) {
			t.Errorf("parsed % x\nwrote  % x", b, again)
		}
	})
}

// A message of any size survives being split into a head frame and data frames and reassembled.
func TestMessageSplit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.OneOf(rapid.IntRange(0, 300), rapid.IntRange(payloadMax-60, payloadMax+60)).Draw(t, "size")
		name := rapid.StringMatching(`[a-z.]{1,64}`).Draw(t, "method")
		msg := bytes.Repeat([]byte{7, 1, 9}, n/3+1)[:n]
		left := time.Duration(rapid.Int64Range(0, int64(time.Hour)).Draw(t, "left"))
		frame, rest := encodeRequestFrame(3, flagEnd, requestHead{method: []byte(name), timeout: left}, msg)
		h, err := parseHeader(frame)
		if err != nil {
			t.Fatal(err)
		}
		r, err := parseRequest(frame[headerSize:])
		if err != nil {
			t.Fatal(err)
		}
		whole := append(bytes.Clone(r.part), rest...)
		if !bytes.Equal(whole, msg) || string(r.method) != name || int(r.size) != n {
			t.Fatalf("%d bytes became %d, size %d, method %q", n, len(whole), r.size, r.method)
		}
		if (h.flags&flagEnd != 0) != (len(rest) == 0) {
			t.Fatalf("end flag %t with %d bytes to come", h.flags&flagEnd != 0, len(rest))
		}
		if d := r.timeout - left; d < 0 || d >= time.Microsecond {
			t.Fatalf("deadline %v became %v", left, r.timeout)
		}
	})
}
