package tcp

import (
	"net"
	"net/netip"
	"sync"

	"granary/prod/internal/network/inbound"
)

// membersMax is the maximum number of member addresses that a node remembers.
const membersMax = 4096

// handshakeLimiter limits concurrent incoming handshakes. Cluster members have a separate pool of slots that
// unknown hosts cannot exhaust. An address counts as a member's after a successful handshake in either
// direction.
type handshakeLimiter struct {
	members, others *inbound.ConnLimiter

	mu    sync.Mutex
	known map[netip.Prefix]struct{}
}

func newHandshakeLimiter(cfg Config) *handshakeLimiter {
	newLimiter := func(name string) *inbound.ConnLimiter {
		return inbound.NewConnLimiter(inbound.LimiterOptions{
			Listener: name,
			Max:      cfg.HandshakesMax,
			Log:      cfg.Log,
			Meter:    cfg.Meter,
		})
	}
	return &handshakeLimiter{
		members: newLimiter("peers"),
		others:  newLimiter("unknown_peers"),
		known:   map[netip.Prefix]struct{}{},
	}
}

// acquireSlot returns a handshake slot for an incoming connection, or nil if none is available.
func (h *handshakeLimiter) acquireSlot(c net.Conn) *inbound.ConnSlot {
	h.mu.Lock()
	_, known := h.known[inbound.ClientNetwork(c.RemoteAddr())]
	h.mu.Unlock()
	if known {
		return h.members.Acquire(c)
	}
	return h.others.Acquire(c)
}

// recordMemberAddress remembers the address of a cluster member, evicting an arbitrary one if the set is full.
func (h *handshakeLimiter) recordMemberAddress(from net.Addr) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for old := range h.known {
		if len(h.known) < membersMax {
			break
		}
		delete(h.known, old)
	}
	h.known[inbound.ClientNetwork(from)] = struct{}{}
}
