package rpc

import (
	"fmt"
	"io"
	"time"

	"granary/core/rt"
)

// refusalMemory is how long a refused hello counts as a sign of life. A running peer retries much more often.
const refusalMemory = 20 * time.Second

// FeatureLevel returns the feature level that the peer announced in its latest hello. ok is false before the first
// hello.
func (ep *Endpoint) FeatureLevel(id rt.NodeID) (level uint32, ok bool) {
	if id == ep.self {
		return ep.cfg.Feature, true
	}
	ep.lock.Lock()
	defer ep.lock.Unlock()
	p := ep.peers[id]
	if p == nil {
		return 0, false
	}
	return p.feature, p.greeted
}

// IsTooOld reports whether a peer is running, but is refused because its program does not support the feature level
// that this node uses. It does not matter which of the two has dialled, so the peer needs no open port.
func (ep *Endpoint) IsTooOld(id rt.NodeID) bool {
	level := uint32(ep.levelInUse())
	ep.lock.Lock()
	defer ep.lock.Unlock()
	p := ep.peers[id]
	return p != nil && p.greeted && p.feature < level && ep.env.Now()-p.greetedAt < refusalMemory
}

// PeekLevel returns the feature level that the other end of a new connection uses. It only reads that node's hello, and
// sends none, so that the node learns nothing. Closing the connection interrupts it.
func PeekLevel(c Conn) (uint16, error) {
	b := make([]byte, headerSize+helloSize)
	if _, err := io.ReadFull(c, b); err != nil {
		return 0, err
	}
	if h, err := parseHeader(b); err != nil || h.kind != kindHello {
		return 0, fmt.Errorf("%w: not a hello", errFrame)
	}
	hello, err := parseHello(b[headerSize:])
	return hello.envelope.level, err
}
