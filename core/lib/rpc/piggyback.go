package rpc

import (
	"bytes"
	"fmt"
)

// piggybackHistory holds the piggyback bytes of the latest ping and the latest pong in one direction of a
// connection. They rarely change on an idle node, so the sender replaces a repetition with flagRepeat, and the
// receiver restores it. The upper layers still produce and receive the bytes for every frame.
type piggybackHistory [2][]byte

// encodeFrame encodes a ping or pong. Frames must be sent in the order of the calls.
func (ph *piggybackHistory) encodeFrame(k frameKind, p pingPayload) []byte {
	last := &ph[k-kindPing]
	if len(*last) > 0 && bytes.Equal(*last, p.piggyback) {
		p.piggyback = nil
		return finishFrame(p.encodeFrame(k), k, flagRepeat, 0)
	}
	*last = append((*last)[:0], p.piggyback...)
	return p.encodeFrame(k)
}

// parseFrame decodes a ping or pong. Its piggyback bytes are valid until the next call.
func (ph *piggybackHistory) parseFrame(h frameHeader, b []byte) (pingPayload, error) {
	p, err := parsePing(b)
	last := &ph[h.kind-kindPing]
	switch {
	case err != nil:
		return p, err
	case h.flags&flagRepeat == 0:
		*last = append((*last)[:0], p.piggyback...)
	case len(*last) == 0 || len(p.piggyback) > 0:
		return p, fmt.Errorf("%w: invalid repetition of piggyback bytes", errFrame)
	}
	p.piggyback = *last
	return p, nil
}
