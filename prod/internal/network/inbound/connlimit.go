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
	// Needed is a number of connections below which FitLimits goes only if that exceeds a third of its total.
	Needed int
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
	slots       map[*ConnSlot]struct{}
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
	// busySince is the start of the current request, or the time of admission before the first request. It is zero
	// between requests.
	busySince time.Time
}

// NewConnLimiter returns a limiter with all slots free.
func NewConnLimiter(o LimiterOptions) *ConnLimiter {
	return &ConnLimiter{opts: o, slots: map[*ConnSlot]struct{}{}, addrs: map[netip.Prefix]*addressConns{}}
}

// FitLimits lowers the limits of listeners in proportion, so that their sum is about total at most. The first one may
// keep half of that. It returns their former sum. The limiters must not be in use yet.
func FitLimits(limiters []*ConnLimiter, total int) (wanted int) {
	const usableMin = 8
	for _, l := range limiters {
		wanted += l.opts.Max
	}
	all := total
	rest, least := wanted, max(usableMin, total/2)
	for _, l := range limiters {
		share := int64(l.opts.Max) * int64(total) / int64(rest)
		rest -= l.opts.Max
		l.opts.Max = min(l.opts.Max, max(least, int(share), min(l.opts.Needed, all/3)))
		total, least = total-l.opts.Max, usableMin
	}
	return wanted
}

// Acquire returns a slot for conn, or nil if none is available, in which case the caller must close conn.
// Acquire may evict an idle connection, and later calls may evict conn.
func (l *ConnLimiter) Acquire(conn net.Conn) *ConnSlot {
	slot := &ConnSlot{limiter: l, conn: conn, busySince: time.Now()}
	l.mu.Lock()
	evicted, ok := l.admitSlot(slot, ClientNetwork(conn.RemoteAddr()))
	l.mu.Unlock()
	evicted.closeEvictedConn()
	if !ok {
		return nil
	}
	return slot
}

// Reassign counts the connection against another client address, such as the one reported by a proxy. If that
// address is over its connection limit, Reassign releases the slot and returns false.
func (cs *ConnSlot) Reassign(to net.Addr) bool {
	s := cs.limiter
	s.mu.Lock()
	if cs.owner == nil {
		s.mu.Unlock()
		return false
	}
	s.removeSlot(cs)
	evicted, ok := s.admitSlot(cs, ClientNetwork(to))
	s.mu.Unlock()
	evicted.closeEvictedConn()
	return ok
}

// Release frees the slot. It is idempotent.
func (cs *ConnSlot) Release() {
	cs.limiter.mu.Lock()
	defer cs.limiter.mu.Unlock()
	if cs.owner != nil {
		cs.limiter.removeSlot(cs)
	}
}

// SetIdle records whether the connection is waiting for a request or serving one.
func (cs *ConnSlot) SetIdle(idle bool) {
	cs.limiter.mu.Lock()
	defer cs.limiter.mu.Unlock()
	h := cs.owner
	if h == nil || idle == (cs.idle != nil) {
		return
	}
	if idle {
		cs.idle = h.idle.PushBack(cs)
		cs.busySince = time.Time{}
	} else {
		h.idle.Remove(cs.idle)
		cs.idle = nil
		cs.busySince = time.Now()
	}
	cs.limiter.fixHeap(h)
}

// closeEvictedConn closes the connection of an evicted slot. It is a no-op on a nil slot.
func (cs *ConnSlot) closeEvictedConn() {
	if cs != nil {
		cs.conn.Close()
	}
}

// admitSlot registers a slot for an address. It returns the idle slot that it evicted, if any.
func (l *ConnLimiter) admitSlot(slot *ConnSlot, network netip.Prefix) (evicted *ConnSlot, ok bool) {
	held := 0
	if h := l.addrs[network]; h != nil {
		held = h.open
	}
	if held >= thresholdFactor*(l.opts.Max-l.open) {
		evicted = l.pickIdleSlotToEvict(network, held)
		if evicted == nil {
			l.reportLimitReached("connections_refused_total")
			return nil, false
		}
		l.reportLimitReached("connections_evicted_total")
		l.removeSlot(evicted)
	}
	l.addSlot(slot, network)
	return evicted, true
}

// pickIdleSlotToEvict returns the idle slot that a new connection from network may evict, or nil.
func (l *ConnLimiter) pickIdleSlotToEvict(network netip.Prefix, held int) *ConnSlot {
	h := l.addrs[network]
	if len(l.byCount) > 0 && l.byCount[0].open > held {
		h = l.byCount[0]
	}
	if h == nil || h.idle.Len() == 0 {
		return nil
	}
	return h.idle.Front().Value.(*ConnSlot)
}

func (l *ConnLimiter) addSlot(slot *ConnSlot, network netip.Prefix) {
	h := l.addrs[network]
	if h == nil {
		h = &addressConns{network: network, heapIndex: -1}
		l.addrs[network] = h
	}
	slot.owner, slot.idle = h, h.idle.PushBack(slot)
	l.slots[slot] = struct{}{}
	l.adjustCount(h, 1)
}

func (l *ConnLimiter) removeSlot(slot *ConnSlot) {
	h := slot.owner
	if slot.idle != nil {
		h.idle.Remove(slot.idle)
	}
	slot.owner, slot.idle = nil, nil
	delete(l.slots, slot)
	l.adjustCount(h, -1)
	if h.open == 0 {
		delete(l.addrs, h.network)
	}
}

// adjustCount changes the connection count of an address by delta.
func (l *ConnLimiter) adjustCount(h *addressConns, delta int) {
	h.open += delta
	l.open += delta
	l.fixHeap(h)
	if l.opts.Meter != nil {
		l.opts.Meter.Gauge("connections", float64(l.open), "listener", l.opts.Listener)
	}
}

// fixHeap updates an address's position in byCount after its connections change.
func (l *ConnLimiter) fixHeap(h *addressConns) {
	switch {
	case h.heapIndex < 0 && h.idle.Len() > 0:
		heap.Push(&l.byCount, h)
	case h.heapIndex >= 0 && h.idle.Len() == 0:
		heap.Remove(&l.byCount, h.heapIndex)
	case h.heapIndex >= 0:
		heap.Fix(&l.byCount, h.heapIndex)
	}
}

// reportLimitReached counts an evicted or refused connection. At most once per warnInterval, it logs the address
// with the most connections.
func (l *ConnLimiter) reportLimitReached(metric string) {
	if l.opts.Meter != nil {
		l.opts.Meter.Count(metric, 1, "listener", l.opts.Listener)
	}
	if now := time.Now(); l.opts.Log != nil && now.Sub(l.lastWarning) >= warnInterval {
		l.lastWarning = now
		busiest := &addressConns{}
		for _, h := range l.addrs {
			if h.open > busiest.open {
				busiest = h
			}
		}
		l.opts.Log.Warn("too many connections: closing idle connections and refusing new ones", "listener",
			l.opts.Listener, "open", l.open, "max", l.opts.Max, "address", busiest.network, "held", busiest.open)
	}
}

// ClientNetwork returns the network that connection limits treat as one client: the IPv4 address of a, or its
// IPv6 /64. It returns the zero Prefix if a is not an IP address.
func ClientNetwork(a net.Addr) netip.Prefix { return limit.ClientPrefix(AddrOf(a)) }

// AddrOf returns the IP address of a TCP endpoint, or the zero Addr for other kinds.
func AddrOf(a net.Addr) netip.Addr {
	if t, ok := a.(*net.TCPAddr); ok {
		return t.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// addrHeap is a max-heap of addresses, ordered by their number of connections.
type addrHeap []*addressConns

// Len implements heap.Interface.
func (ah addrHeap) Len() int { return len(ah) }

// Less orders the address with more open connections first.
func (ah addrHeap) Less(i, j int) bool { return ah[i].open > ah[j].open }

// Swap implements heap.Interface.
func (ah addrHeap) Swap(i, j int) {
	ah[i], ah[j] = ah[j], ah[i]
	ah[i].heapIndex, ah[j].heapIndex = i, j
}

// Push implements heap.Interface.
func (ah *addrHeap) Push(h any) {
	h.(*addressConns).heapIndex = len(*ah)
	*ah = append(*ah, h.(*addressConns))
}

// Pop implements heap.Interface.
func (ah *addrHeap) Pop() any {
	last := len(*ah) - 1
	h := (*ah)[last]
	(*ah)[last], h.heapIndex = nil, -1
	*ah = (*ah)[:last]
	return h
}
