package rpc

import (
	"encoding/binary"
	"fmt"
	"time"
)

// messageHead is the end of the first frame of a request or a response, which is the same in both.
type messageHead struct {
	envelope envelope
	size     uint32 // length of the whole message
	part     []byte // the part of the message in this frame
}

// finishHeadFrame appends an envelope, the size of message m and as much of m as fits to the frame b, and fills in
// its header. rest is the part of m that did not fit.
func finishHeadFrame(b []byte, k frameKind, flags uint8, stream uint32, e envelope, m []byte) (frame, rest []byte) {
	b = binary.BigEndian.AppendUint32(e.append(b), uint32(len(m)))
	part := min(len(m), headerSize+payloadMax-len(b))
	if part < len(m) {
		flags &^= flagEnd
	}
	return finishFrame(append(b, m[:part]...), k, flags, stream), m[part:]
}

// parse decodes b, which must hold at least the envelope and the size.
func (m *messageHead) parse(b []byte) error {
	*m = messageHead{envelope: parseEnvelope(b), size: binary.BigEndian.Uint32(b[16:]), part: b[20:]}
	if uint64(len(m.part)) > uint64(m.size) {
		return fmt.Errorf("%w: message of %d bytes carries %d", errFrame, m.size, len(m.part))
	}
	return nil
}

// requestHead is the payload of a request frame, the first frame of a call.
type requestHead struct {
	method  []byte
	timeout time.Duration // time until the caller's deadline; 0 for none
	messageHead
}

// encodeRequestFrame encodes the first frame of a request with message m. rest is the part of m that did not fit.
func encodeRequestFrame(stream uint32, flags uint8, r requestHead, m []byte) (frame, rest []byte) {
	b := append(newFrame(min(1+len(r.method)+requestFixedSize+len(m), payloadMax)), byte(len(r.method)))
	b = append(b, r.method...)
	b = binary.BigEndian.AppendUint64(b, toMicros(r.timeout))
	return finishHeadFrame(b, kindRequest, flags, stream, r.envelope, m)
}

func parseRequest(b []byte) (requestHead, error) {
	n := 0
	if len(b) > 0 {
		n = int(b[0])
	}
	if n == 0 || n > methodMax || len(b) < 1+n+requestFixedSize {
		return requestHead{}, fmt.Errorf("%w: request of %d bytes with a method of %d", errFrame, len(b), n)
	}
	r := requestHead{method: b[1 : 1+n], timeout: fromMicros(binary.BigEndian.Uint64(b[1+n:]))}
	err := r.parse(b[1+n+8:])
	return r, err
}

// toMicros converts a timeout to microseconds. It rounds up, because 0 would mean no timeout.
func toMicros(d time.Duration) uint64 { return uint64((d + time.Microsecond - 1) / time.Microsecond) }

// fromMicros converts microseconds to a duration, capped at one year to prevent overflow.
func fromMicros(us uint64) time.Duration {
	const most = uint64(365 * 24 * time.Hour / time.Microsecond)
	return time.Duration(min(us, most)) * time.Microsecond
}

// responseStatus is the outcome of a call as encoded in a response frame.
type responseStatus uint8

const (
	statusOK responseStatus = iota
	statusError
	statusOverloaded
	statusUnknownMethod
	statusRefused
	statusLast = statusRefused
)

// responseHead is the payload of a response frame, the first frame of a response.
type responseHead struct {
	status responseStatus
	messageHead
}

// encodeResponseFrame encodes the first frame of a response with message m. rest is the part of m that did not fit.
func encodeResponseFrame(stream uint32, flags uint8, r responseHead, m []byte) (frame, rest []byte) {
	b := append(newFrame(min(responseFixedSize+len(m), payloadMax)), byte(r.status))
	return finishHeadFrame(b, kindResponse, flags, stream, r.envelope, m)
}

func parseResponse(b []byte) (responseHead, error) {
	if len(b) < responseFixedSize || responseStatus(b[0]) > statusLast {
		return responseHead{}, fmt.Errorf("%w: response of %d bytes", errFrame, len(b))
	}
	r := responseHead{status: responseStatus(b[0])}
	err := r.parse(b[1:])
	return r, err
}

// wireError is the form in which an error is transmitted: a registered code and a message.
type wireError struct {
	code string
	text string
}

func (e wireError) append(b []byte) []byte {
	code, text := e.code[:min(len(e.code), codeMax)], e.text[:min(len(e.text), textMax)]
	b = append(b, byte(len(code)))
	b = append(b, code...)
	return append(b, text...)
}

func (e wireError) encode() []byte { return e.append(nil) }

func (e wireError) encodeResetFrame(stream uint32) []byte {
	return finishFrame(e.append(newFrame(1+len(e.code)+len(e.text))), kindReset, 0, stream)
}

func parseWireError(b []byte) (wireError, error) {
	if len(b) == 0 || int(b[0]) > codeMax || len(b) < 1+int(b[0]) || len(b) > 1+int(b[0])+textMax {
		return wireError{}, fmt.Errorf("%w: fault of %d bytes", errFrame, len(b))
	}
	n := 1 + int(b[0])
	return wireError{code: string(b[1:n]), text: string(b[n:])}, nil
}
