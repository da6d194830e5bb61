package trace

import (
	"encoding/binary"
	"strings"
)

// The parts of the wire format of core/lib/rpc that identify a message.
const (
	frameHeaderBytes = 9
	framePrefixBytes = frameHeaderBytes + 1 + 64 // includes the method name of a request

	frameHello    = 1
	frameRequest  = 2
	frameResponse = 3
	frameData     = 4
)

// KeepAliveMethod is an RPC method whose calls are left out of diagrams, like pings.
const KeepAliveMethod = "testbed.keepalive"

// content describes the frames in one Write on a connection.
type content struct {
	requests, responses []string // method names
	data                bool     // a part of a body, or bytes that are not RPC frames
}

// isControl reports whether the Write held only pings, flow control and the like.
func (c *content) isControl() bool { return len(c.requests)+len(c.responses) == 0 && !c.data }

func (c *content) String() string {
	names := append([]string(nil), c.requests...)
	for _, method := range c.responses {
		names = append(names, method+" reply")
	}
	if c.data {
		names = append(names, "data")
	}
	return strings.Join(names, ", ")
}

// frameScanner follows the frames in one direction of a connection.
type frameScanner struct {
	methods map[uint32]string // method of each open call, by stream; shared by both directions
	prefix  []byte            // the start of the current frame, until it is complete
	skip    int               // remaining bytes of the current frame
	greeted bool              // the stream began with a hello
	opaque  bool              // it did not, as on a connection to a relay
}

// scan consumes the bytes of one Write. A frame counts for the Write that completes its prefix.
func (s *frameScanner) scan(p []byte) (c content) {
	c.data = s.skip > 0 || len(p) == 0
	for len(p) > 0 && !s.opaque {
		if n := min(s.skip, len(p)); n > 0 {
			s.skip, p = s.skip-n, p[n:]
			continue
		}
		s.prefix, p = append(s.prefix, p[0]), p[1:]
		if len(s.prefix) < frameHeaderBytes {
			continue
		}
		size := frameHeaderBytes + int(binary.BigEndian.Uint32(s.prefix[1:])&0xffffff)
		if len(s.prefix) == min(size, framePrefixBytes) {
			s.classifyFrame(&c)
			s.skip, s.prefix = size-len(s.prefix), s.prefix[:0]
		}
	}
	c.data = c.data || s.opaque
	return c
}

// classifyFrame adds the frame in s.prefix to c.
func (s *frameScanner) classifyFrame(c *content) {
	kind := s.prefix[0]
	stream := binary.BigEndian.Uint32(s.prefix[5:])
	payload := s.prefix[frameHeaderBytes:]
	switch {
	case !s.greeted:
		s.greeted, s.opaque = true, kind != frameHello
	case kind == frameRequest && len(payload) > 0 && int(payload[0]) < len(payload):
		method := string(payload[1 : 1+payload[0]])
		if s.methods[stream] = method; method != KeepAliveMethod {
			c.requests = append(c.requests, method)
		}
	case kind == frameResponse:
		if method := s.methods[stream]; method != KeepAliveMethod {
			c.responses = append(c.responses, method)
		}
		delete(s.methods, stream)
	case kind == frameData:
		c.data = true
	}
}
