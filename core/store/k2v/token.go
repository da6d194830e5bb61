package k2v

import (
	"encoding/base64"
	"encoding/binary"

	"granary/core/lib/crdt"
)

// tokenMax limits the number of dots in a causality token. It is far above the number of nodes that ever
// write one item.
const tokenMax = 1024

// EncodeToken encodes a causal context, which is a vector clock, as a causality token for clients. The token is
// the unpadded URL-safe base64 of
//
//	checksum, 8 | node, 8 | time, 8 | node, 8 | time, 8 | …
//
// in big-endian order, with the nodes ascending. The checksum is the XOR of all following fields.
func EncodeToken(c crdt.Context) string {
	b := make([]byte, 8, 8+16*len(c))
	var sum uint64
	for _, d := range c {
		sum ^= d.Node ^ d.Time
		b = binary.BigEndian.AppendUint64(b, d.Node)
		b = binary.BigEndian.AppendUint64(b, d.Time)
	}
	binary.BigEndian.PutUint64(b, sum)
	return base64.RawURLEncoding.EncodeToString(b)
}

// ParseToken decodes a causality token produced by EncodeToken. Errors: ErrInvalid.
func ParseToken(token string) (crdt.Context, error) {
	b, err := base64.RawURLEncoding.Strict().DecodeString(token)
	switch {
	case err != nil || len(token) != base64.RawURLEncoding.EncodedLen(len(b)): // the decoder ignores newlines
		return nil, invalidf("causality token: not base64 of the URL alphabet without padding")
	case len(b)%16 != 8 || len(b) > 8+16*tokenMax:
		return nil, invalidf("causality token: %d bytes; want 8, and 16 for each node", len(b))
	}

	sum := binary.BigEndian.Uint64(b)
	var c crdt.Context
	for rest := b[8:]; len(rest) > 0; rest = rest[16:] {
		d := crdt.Dot{Node: binary.BigEndian.Uint64(rest), Time: binary.BigEndian.Uint64(rest[8:])}
		if n := len(c); d.Time == 0 || (n > 0 && c[n-1].Node >= d.Node) {
			return nil, invalidf("causality token: nodes out of order, or a time of zero")
		}
		sum ^= d.Node ^ d.Time
		c = append(c, d)
	}

	if sum != 0 {
		return nil, invalidf("causality token: wrong checksum; send it as it was received")
	}
	return c, nil
}
