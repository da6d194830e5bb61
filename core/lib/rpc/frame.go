package rpc

import (
	"encoding/binary"
	"errors"
	"fmt"

	"granary/core/lib/errcode"
	"granary/core/lib/hlc"
)

// Sizes in the wire format, which is described in the package documentation.
const (
	headerSize = 9
	payloadMax = 64 << 10
	// dataMax is the maximum payload of a data frame. With its header, a full frame is 64 KiB: exactly four
	// TLS records.
	dataMax = payloadMax - headerSize
	// methodMax, codeMax and textMax limit the length of a method name, an error code and an error message.
	methodMax = 64
	codeMax   = errcode.LengthMax
	textMax   = 1 << 10

	magic             = "granary"
	helloSize         = len(magic) + 2 + 2 + 4 + 4 + 8 + 8
	requestFixedSize  = 8 + 8 + 8 + 4 // the fields after the method name
	responseFixedSize = 1 + 8 + 8 + 4
	pingSize          = 8 + 8 + 8
	creditSize        = 4

	helloParallel   = 1 // hello flag: a parallel connection
	helloAttachment = 2 // hello flag: an attachment follows
)

// frameKind is the type field of a frame header.
type frameKind uint8

const (
	kindHello frameKind = 1 + iota
	kindRequest
	kindResponse
	kindData
	kindCredit
	kindReset
	kindPing
	kindPong
	kindProbe
	kindReport
)

// kindCallback asks the peer to dial this node; see Endpoint.RequestCallback.
const kindCallback frameKind = 11

// The flags of a frame.
const (
	flagEnd  = 1 // last frame in this direction
	flagBody = 2 // a body follows the message
	// flagBackground marks a request with Background priority.
	flagBackground = 4
	// flagRepeat marks a ping or pong whose piggyback bytes are omitted; see piggybackHistory.
	flagRepeat = 8
)

// frameHeader is the fixed-size header of a frame.
type frameHeader struct {
	kind   frameKind
	flags  uint8
	length uint32
	stream uint32
}

// errFrame is wrapped by every protocol violation of a peer. It causes the connection to be closed.
var errFrame = errors.New("malformed frame")

// encodeInto writes h into the first headerSize bytes of b.
func (h frameHeader) encodeInto(b []byte) {
	_ = b[headerSize-1]
	b[0], b[1] = byte(h.kind), h.flags
	b[2] = byte(h.length >> 16)
	b[3] = byte(h.length >> 8)
	b[4] = byte(h.length)
	binary.BigEndian.PutUint32(b[5:], h.stream)
}

// parseHeader decodes a frame header and performs all validation that needs no connection state.
func parseHeader(b []byte) (frameHeader, error) {
	if len(b) < headerSize {
		return frameHeader{}, fmt.Errorf("%w: %d bytes of a header", errFrame, len(b))
	}
	h := frameHeader{
		kind:   frameKind(b[0]),
		flags:  b[1],
		length: uint32(b[2])<<16 | uint32(b[3])<<8 | uint32(b[4]),
		stream: binary.BigEndian.Uint32(b[5:]),
	}
	return h, h.validate()
}

// frameRule describes the valid headers of one type of frame.
type frameRule struct {
	lengthMin int   // of the payload, in bytes
	lengthMax int   // likewise
	flags     uint8 // those that may be set
	onStream  bool  // whether the frame belongs to a stream, and not to the connection
}

// rule returns the rule for the header's type. ok is false if the type is unknown.
func (h frameHeader) rule() (rule frameRule, ok bool) {
	switch h.kind {
	case kindCallback:
		return frameRule{lengthMin: 0, lengthMax: 0}, true
	case kindHello:
		return frameRule{lengthMin: helloSize, lengthMax: payloadMax}, true
	case kindPing, kindPong:
		return frameRule{lengthMin: pingSize, lengthMax: pingSize + PiggybackMax, flags: flagRepeat}, true
	case kindProbe:
		return frameRule{lengthMin: probeSize, lengthMax: probeSize}, true
	case kindReport:
		return frameRule{lengthMin: reportSize, lengthMax: reportSize}, true

	case kindRequest:
		return frameRule{
			lengthMin: 1 + 1 + requestFixedSize,
			lengthMax: payloadMax,
			flags:     flagEnd | flagBody | flagBackground,
			onStream:  true,
		}, true
	case kindResponse:
		return frameRule{
			lengthMin: responseFixedSize,
			lengthMax: payloadMax,
			flags:     flagEnd | flagBody,
			onStream:  true,
		}, true
	case kindData:
		return frameRule{lengthMin: 0, lengthMax: payloadMax, flags: flagEnd, onStream: true}, true
	case kindCredit:
		return frameRule{lengthMin: creditSize, lengthMax: creditSize, onStream: true}, true
	case kindReset:
		return frameRule{lengthMin: 1, lengthMax: 1 + codeMax + textMax, onStream: true}, true
	}
	return frameRule{}, false
}

// validate returns errFrame unless the header's length, flags and stream suit its type.
func (h frameHeader) validate() error {
	rule, ok := h.rule()
	if !ok {
		return fmt.Errorf("%w: type %d", errFrame, h.kind)
	}
	if n := int(h.length); n < rule.lengthMin || n > rule.lengthMax {
		return fmt.Errorf("%w: type %d has %d bytes, want %d to %d", errFrame, h.kind, n, rule.lengthMin,
			rule.lengthMax)
	}
	if h.flags&^rule.flags != 0 {
		return fmt.Errorf("%w: type %d with flags %#x", errFrame, h.kind, h.flags)
	}
	if rule.onStream != (h.stream != 0) {
		return fmt.Errorf("%w: type %d on stream %d", errFrame, h.kind, h.stream)
	}
	return nil
}

// helloPayload is the payload of the handshake frame that each side sends first.
type helloPayload struct {
	lowest, highest uint16
	feature         uint32
	window          uint32 // initial credit per stream, in bytes
	envelope        envelope
	parallel        bool   // this is a parallel connection
	attachment      string // see Hooks.Hello
}

// envelope is the metadata in every message: the sender's clock timestamp, and the feature level and layout
// version that it uses.
type envelope struct {
	stamp  hlc.Stamp
	level  uint16
	layout uint64
}

// The layout version occupies the low 48 bits of a word, below the feature level.
const (
	layoutBits = 48
	layoutMask = 1<<layoutBits - 1
)

func (e envelope) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(e.stamp))
	return binary.BigEndian.AppendUint64(b, uint64(e.level)<<layoutBits|e.layout&layoutMask)
}

func parseEnvelope(b []byte) envelope {
	return envelope{
		stamp:  hlc.Stamp(binary.BigEndian.Uint64(b)),
		level:  binary.BigEndian.Uint16(b[8:]),
		layout: binary.BigEndian.Uint64(b[8:]) & layoutMask,
	}
}

// newFrame returns a buffer with a blank header and capacity for size bytes of payload.
func newFrame(size int) []byte { return make([]byte, headerSize, headerSize+size) }

// finishFrame fills in the header of a frame whose payload is complete.
func finishFrame(frame []byte, k frameKind, flags uint8, stream uint32) []byte {
	frameHeader{kind: k, flags: flags, length: uint32(len(frame) - headerSize), stream: stream}.encodeInto(frame)
	return frame
}

func (h helloPayload) encodeFrame() []byte {
	b := append(newFrame(helloSize), magic...)
	b = binary.BigEndian.AppendUint16(b, h.lowest)
	b = binary.BigEndian.AppendUint16(b, h.highest)
	b = binary.BigEndian.AppendUint32(b, h.feature)
	b = binary.BigEndian.AppendUint32(b, h.window)
	b = h.envelope.append(b)

	var flags byte
	if h.parallel {
		flags |= helloParallel
	}
	if h.attachment != "" {
		b = append(b, flags|helloAttachment)
		b = binary.BigEndian.AppendUint16(b, uint16(len(h.attachment)))
		b = append(b, h.attachment...)
	} else if flags != 0 {
		b = append(b, flags)
	}
	return finishFrame(b, kindHello, 0, 0)
}

func parseHello(b []byte) (helloPayload, error) {
	if len(b) < helloSize || string(b[:len(magic)]) != magic {
		return helloPayload{}, fmt.Errorf("%w: not a hello", errFrame)
	}
	b, optional := b[len(magic):], b[helloSize:]
	h := helloPayload{
		lowest:   binary.BigEndian.Uint16(b),
		highest:  binary.BigEndian.Uint16(b[2:]),
		feature:  binary.BigEndian.Uint32(b[4:]),
		window:   binary.BigEndian.Uint32(b[8:]),
		envelope: parseEnvelope(b[12:]),
		parallel: len(optional) > 0 && optional[0]&helloParallel != 0,
	}
	if len(optional) > 0 && optional[0]&helloAttachment != 0 {
		const start = 1 + 2 // after the flags and the length
		if len(optional) < start || len(optional) < start+int(binary.BigEndian.Uint16(optional[1:])) {
			return helloPayload{}, fmt.Errorf("%w: the attachment of a hello is truncated", errFrame)
		}
		h.attachment = string(optional[start:][:binary.BigEndian.Uint16(optional[1:])])
	}
	if h.lowest > h.highest {
		return helloPayload{}, fmt.Errorf("%w: versions %d to %d", errFrame, h.lowest, h.highest)
	}
	return h, nil
}

// pingPayload is the payload of ping and pong frames.
type pingPayload struct {
	token     uint64
	envelope  envelope
	piggyback []byte
}

func (p pingPayload) encodeFrame(k frameKind) []byte {
	b := binary.BigEndian.AppendUint64(newFrame(pingSize+len(p.piggyback)), p.token)
	return finishFrame(append(p.envelope.append(b), p.piggyback...), k, 0, 0)
}

// parsePing decodes a ping or pong. The piggyback bytes alias b.
func parsePing(b []byte) (pingPayload, error) {
	if len(b) < pingSize || len(b) > pingSize+PiggybackMax {
		return pingPayload{}, fmt.Errorf("%w: ping of %d bytes", errFrame, len(b))
	}
	return pingPayload{token: binary.BigEndian.Uint64(b), envelope: parseEnvelope(b[8:]), piggyback: b[pingSize:]}, nil
}

func encodeCreditFrame(stream uint32, more uint32) []byte {
	return finishFrame(binary.BigEndian.AppendUint32(newFrame(creditSize), more), kindCredit, 0, stream)
}

func parseCredit(b []byte) (uint32, error) {
	if len(b) != creditSize {
		return 0, fmt.Errorf("%w: credit of %d bytes", errFrame, len(b))
	}
	return binary.BigEndian.Uint32(b), nil
}
