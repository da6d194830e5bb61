package node

import (
	"sync/atomic"

	"granary/core/lib/codec"
)

// pingCache holds the latest decoded ping payloads, since an idle peer repeats the same two for a minute. It is safe
// for concurrent use.
type pingCache struct {
	entries [16]atomic.Pointer[decodedPing]
	misses  atomic.Uint64
}

type decodedPing struct {
	raw     string
	payload pingPayload
}

// decodePayload decodes raw. The caller must not modify the result.
func (c *pingCache) decodePayload(raw []byte) (*pingPayload, error) {
	for i := range c.entries {
		if e := c.entries[i].Load(); e != nil && e.raw == string(raw) {
			return &e.payload, nil
		}
	}
	e := &decodedPing{raw: string(raw)}
	if err := codec.UnmarshalEnvelope([]byte(e.raw), &e.payload); err != nil {
		return nil, err
	}
	c.entries[c.misses.Add(1)%uint64(len(c.entries))].Store(e)
	return &e.payload, nil
}
