package inbound

import (
	"container/heap"
	"container/list"
	"net"
	"net/netip"
	"sync"
	"time"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// thresholdFactor limits each address to this multiple of the number of free slots.
const thresholdFactor = 3

// warnInterval is the minimum interval between a listener's warnings about its connection limit.
const warnInterval = time.Minute

// LimiterOptions configures a ConnLimiter.
type LimiterOptions struct {
	// Listener is the listener's name in logs and metrics.
	Listener string
	// Max is the maximum number of connections, at least 1.
	Max int
	// Log and Meter receive reports of open, evicted and refused connections. Either may be nil.
	Log   rt.Logger
	Meter rt.Meter
}

// ConnLimiter limits a listener's concurrent connections, in total and per address. It is safe for concurrent
// use. Every method takes O(log n) time for n addresses.
type ConnLimiter struct {
	opts LimiterOptions

	mu          sync.Mutex
	open        int
	addrs       map[netip.Prefix]*addressConns
	byCount     addrHeap // the addresses that have idle connections
	lastWarning time.Time
}

// addressConns tracks the open connections of one address.
type addressConns struct {
	network   netip.Prefix
	open      int
	idle      list.List // of *Slot, longest idle first
	heapIndex int       // index in byCount; -1 if not in the heap
}

// ConnSlot represents one admitted connection. A new ConnSlot is idle.
type ConnSlot struct {
	limiter *ConnLimiter
	conn    net.Conn
	owner   *addressConns // nil once the slot is released
	idle    *list.Element // nil while the connection serves a request
}

// NewConnLimiter returns a limiter with all slots free.
func NewConnLimiter(o LimiterOptions) *ConnLimiter {
	return &ConnLimiter{opts: o, addrs: map[netip.Prefix]*addressConns{}}
}

// Acquire returns a slot for conn, or nil if none is available, in which case the caller must close conn.
// Acquire may evict an idle connection, and later calls may evict conn.
func (p *ConnLimiter) Acquire(conn net.Conn) *ConnSlot {
	slot := &ConnSlot{limiter: p, conn: conn}
	p.mu.Lock()
	evicted, ok := p.admitSlot(slot, ClientNetwork(conn.RemoteAddr()))
	p.mu.Unlock()
	evicted.closeEvictedConn()
	if !ok {
		return nil
	}
	return slot
}

// Reassign counts the connection against another client address, such as the one reported by a proxy. If that
// address is over its connection limit, Reassign releases the slot and returns false.
func (p *ConnSlot) Reassign(to net.Addr) bool {
	s := p.limiter
	s.mu.Lock()
	if p.owner == nil {
		s.mu.Unlock()
		return false
	}
	s.removeSlot(p)
	evicted, ok := s.admitSlot(p, ClientNetwork(to))
	s.mu.Unlock()
	evicted.closeEvictedConn()
	return ok
}

// Release frees the slot. It is idempotent.
func (p *ConnSlot) Release() {
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	if p.owner != nil {
		p.limiter.removeSlot(p)
	}
}

// SetIdle records whether the connection is waiting for a request or serving one.
func (p *ConnSlot) SetIdle(idle bool) {
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	h := p.owner
	if h == nil || idle == (p.idle != nil) {
		return
	}
	if idle {
		p.idle = h.idle.PushBack(p)
	} else {
		h.idle.Remove(p.idle)
		p.idle = nil
	}
	p.limiter.fixHeap(h)
}

// closeEvictedConn closes the connection of an evicted slot. It is a no-op on a nil slot.
func (p *ConnSlot) closeEvictedConn() {
	if p != nil {
		p.conn.Close()
	}
}

// admitSlot registers a slot for an address. It returns the idle slot that it evicted, if any.
func (p *ConnLimiter) admitSlot(slot *ConnSlot, network netip.Prefix) (evicted *ConnSlot, ok bool) {
	held := 0
	if h := p.addrs[network]; h != nil {
		held = h.open
	}
	if held >= thresholdFactor*(p.opts.Max-p.open) {
		if evicted = p.pickIdleSlotToEvict(network, held); evicted == nil {
			p.reportLimitReached("connections_refused_total")
			return nil, false
		}
		p.reportLimitReached("connections_evicted_total")
		p.removeSlot(evicted)
	}
	p.addSlot(slot, network)
	return evicted, true
}

// pickIdleSlotToEvict returns the idle slot that a new connection from network may evict, or nil.
func (p *ConnLimiter) pickIdleSlotToEvict(network netip.Prefix, held int) *ConnSlot {
	h := p.addrs[network]
	if len(p.byCount) > 0 && p.byCount[0].open > held {
		h = p.byCount[0]
	}
	if h == nil || h.idle.Len() == 0 {
		return nil
	}
	return h.idle.Front().Value.(*ConnSlot)
}

func (p *ConnLimiter) addSlot(slot *ConnSlot, network netip.Prefix) {
	h := p.addrs[network]
	if h == nil {
		h = &addressConns{network: network, heapIndex: -1}
		p.addrs[network] = h
	}
	slot.owner, slot.idle = h, h.idle.PushBack(slot)
	p.adjustCount(h, 1)
}

func (p *ConnLimiter) removeSlot(slot *ConnSlot) {
	h := slot.owner
	if slot.idle != nil {
		h.idle.Remove(slot.idle)
	}
	slot.owner, slot.idle = nil, nil
	p.adjustCount(h, -1)
	if h.open == 0 {
		delete(p.addrs, h.network)
	}
}

// adjustCount changes the connection count of an address by delta.
func (p *ConnLimiter) adjustCount(h *addressConns, delta int) {
	h.open += delta
	p.open += delta
	p.fixHeap(h)
	if p.opts.Meter != nil {
		p.opts.Meter.Gauge("connections", float64(p.open), "listener", p.opts.Listener)
	}
}

// fixHeap updates an address's position in byCount after its connections change.
func (p *ConnLimiter) fixHeap(h *addressConns) {
	switch {
	case h.heapIndex < 0 && h.idle.Len() > 0:
		heap.Push(&p.byCount, h)
	case h.heapIndex >= 0 && h.idle.Len() == 0:
		heap.Remove(&p.byCount, h.heapIndex)
	case h.heapIndex >= 0:
		heap.Fix(&p.byCount, h.heapIndex)
	}
}

// reportLimitReached counts an evicted or refused connection. At most once per warnInterval, it logs the address
// with the most connections.
func (p *ConnLimiter) reportLimitReached(metric string) {
	if p.opts.Meter != nil {
		p.opts.Meter.Count(metric, 1, "listener", p.opts.Listener)
	}
	if now := time.Now(); p.opts.Log != nil && now.Sub(p.lastWarning) >= warnInterval {
		p.lastWarning = now
		busiest := &addressConns{}
		for _, h := range p.addrs {
			if h.open > busiest.open {
				busiest = h
			}
		}
		p.opts.Log.Warn("too many connections: closing idle connections and refusing new ones", "listener",
			p.opts.Listener, "open", p.open, "max", p.opts.Max, "address", busiest.network, "held", busiest.open)
	}
}

// ClientNetwork returns the network that connection limits treat as one client: the IPv4 address of a, or its
// IPv6 /64. It returns the zero Prefix if a is not an IP address.
func ClientNetwork(a net.Addr) netip.Prefix { return limit.ClientPrefix(addrOf(a)) }

// addrOf returns the IP address of a TCP endpoint, or the zero Addr for other kinds.
func addrOf(a net.Addr) netip.Addr {
	if t, ok := a.(*net.TCPAddr); ok {
		return t.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// addrHeap is a max-heap of addresses, ordered by their number of connections.
type addrHeap []*addressConns

// Len implements heap.Interface.
func (b addrHeap) Len() int { return len(b) }

// Less orders the address with more open connections first.
func (b addrHeap) Less(i, j int) bool { return b[i].open > b[j].open }

// Swap implements heap.Interface.
func (b addrHeap) Swap(i, j int) {
	b[i], b[j] = b[j], b[i]
	b[i].heapIndex, b[j].heapIndex = i, j
}

// Push implements heap.Interface.
func (b *addrHeap) Push(h any) {
	h.(*addressConns).heapIndex = len(*b)
	*b = append(*b, h.(*addressConns))
}

// Pop implements heap.Interface.
func (b *addrHeap) Pop() any {
	last := len(*b) - 1
	h := (*b)[last]
	(*b)[last], h.heapIndex = nil, -1
	*b = (*b)[:last]
	return h
}
