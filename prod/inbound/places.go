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

// threshold is how many times the free places one address may hold.
const threshold = 3

// warnEvery is the least time between two log lines of a listener.
const warnEvery = time.Minute

// Options describe Places.
type Options struct {
	// Listener is its name in the log and in metrics.
	Listener string
	// Max is the number of places, at least 1.
	Max int
	// Log and Meter tell how many connections are open, and which were closed. nil: nobody.
	Log   rt.Logger
	Meter rt.Meter
}

// Places are the connections that a listener may have at a time. Safe for concurrent use. Every method takes
// O(log n) for n addresses.
type Places struct {
	opts Options

	mu      sync.Mutex
	taken   int
	holders map[netip.Prefix]*holder
	byCount byCount // the holders with idle connections
	warned  time.Time
}

// holder is an address with connections.
type holder struct {
	network netip.Prefix
	taken   int
	idle    list.List // of *Place, the one that has been idle longest first
	at      int       // in byCount; -1: not there
}

// Place is one connection. It is idle at first.
type Place struct {
	places *Places
	conn   net.Conn
	holder *holder       // nil: the connection is closed
	idle   *list.Element // nil: it serves a request
}

// NewPlaces returns places that are all free.
func NewPlaces(o Options) *Places {
	return &Places{opts: o, holders: map[netip.Prefix]*holder{}}
}

// Take returns a place for a connection, or nil if there is none: then the caller closes it. Take may close
// an idle connection, and later calls this one.
func (p *Places) Take(conn net.Conn) *Place {
	place := &Place{places: p, conn: conn}
	p.mu.Lock()
	evicted, ok := p.admit(place, Network(conn.RemoteAddr()))
	p.mu.Unlock()
	evicted.close()
	if !ok {
		return nil
	}
	return place
}

// Move gives the place to another address. It reports false if that may not have it; the place is then free.
func (p *Place) Move(to net.Addr) bool {
	s := p.places
	s.mu.Lock()
	if p.holder == nil {
		s.mu.Unlock()
		return false
	}
	s.remove(p)
	evicted, ok := s.admit(p, Network(to))
	s.mu.Unlock()
	evicted.close()
	return ok
}

// Free gives the place back. Further calls do nothing.
func (p *Place) Free() {
	p.places.mu.Lock()
	defer p.places.mu.Unlock()
	if p.holder != nil {
		p.places.remove(p)
	}
}

// SetIdle says whether the connection waits for a request, or serves one.
func (p *Place) SetIdle(idle bool) {
	p.places.mu.Lock()
	defer p.places.mu.Unlock()
	h := p.holder
	if h == nil || idle == (p.idle != nil) {
		return
	}
	if idle {
		p.idle = h.idle.PushBack(p)
	} else {
		h.idle.Remove(p.idle)
		p.idle = nil
	}
	p.places.sort(h)
}

// close closes the connection of a place that was given to another one; nil: none.
func (p *Place) close() {
	if p != nil {
		p.conn.Close()
	}
}

// admit gives a place to a connection, and returns the idle one that it evicts, nil if none.
func (p *Places) admit(place *Place, network netip.Prefix) (evicted *Place, ok bool) {
	held := 0
	if h := p.holders[network]; h != nil {
		held = h.taken
	}
	if held >= threshold*(p.opts.Max-p.taken) {
		if evicted = p.evictable(network, held); evicted == nil {
			p.report("connections_refused_total")
			return nil, false
		}
		p.report("connections_evicted_total")
		p.remove(evicted)
	}
	p.add(place, network)
	return evicted, true
}

// evictable returns the idle connection that a new one may evict, nil if there is none.
func (p *Places) evictable(network netip.Prefix, held int) *Place {
	h := p.holders[network]
	if len(p.byCount) > 0 && p.byCount[0].taken > held {
		h = p.byCount[0]
	}
	if h == nil || h.idle.Len() == 0 {
		return nil
	}
	return h.idle.Front().Value.(*Place)
}

func (p *Places) add(place *Place, network netip.Prefix) {
	h := p.holders[network]
	if h == nil {
		h = &holder{network: network, at: -1}
		p.holders[network] = h
	}
	place.holder, place.idle = h, h.idle.PushBack(place)
	p.count(h, 1)
}

func (p *Places) remove(place *Place) {
	h := place.holder
	if place.idle != nil {
		h.idle.Remove(place.idle)
	}
	place.holder, place.idle = nil, nil
	p.count(h, -1)
	if h.taken == 0 {
		delete(p.holders, h.network)
	}
}

// count changes the number of connections of an address.
func (p *Places) count(h *holder, by int) {
	h.taken += by
	p.taken += by
	p.sort(h)
	if p.opts.Meter != nil {
		p.opts.Meter.Gauge("connections", float64(p.taken), "listener", p.opts.Listener)
	}
}

// sort puts a holder where it belongs in byCount, after a change.
func (p *Places) sort(h *holder) {
	switch {
	case h.at < 0 && h.idle.Len() > 0:
		heap.Push(&p.byCount, h)
	case h.at >= 0 && h.idle.Len() == 0:
		heap.Remove(&p.byCount, h.at)
	case h.at >= 0:
		heap.Fix(&p.byCount, h.at)
	}
}

// report counts a connection that was closed. Now and then it logs which address has the most.
func (p *Places) report(metric string) {
	if p.opts.Meter != nil {
		p.opts.Meter.Count(metric, 1, "listener", p.opts.Listener)
	}
	if now := time.Now(); p.opts.Log != nil && now.Sub(p.warned) >= warnEvery {
		p.warned = now
		most := &holder{}
		for _, h := range p.holders {
			if h.taken > most.taken {
				most = h
			}
		}
		p.opts.Log.Warn("too many connections: idle ones are closed, others refused", "listener",
			p.opts.Listener, "open", p.taken, "max", p.opts.Max, "address", most.network, "held", most.taken)
	}
}

// Network returns what counts as the one address of a connection's end, zero if it has none.
func Network(a net.Addr) netip.Prefix { return limit.Network(addrOf(a)) }

// addrOf returns the address of an IP connection, otherwise the zero one.
func addrOf(a net.Addr) netip.Addr {
	if t, ok := a.(*net.TCPAddr); ok {
		return t.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// byCount is a heap with the greatest number of connections first.
type byCount []*holder

// Len implements heap.Interface.
func (b byCount) Len() int { return len(b) }

// Less implements heap.Interface.
func (b byCount) Less(i, j int) bool { return b[i].taken > b[j].taken }

// Swap implements heap.Interface.
func (b byCount) Swap(i, j int) {
	b[i], b[j] = b[j], b[i]
	b[i].at, b[j].at = i, j
}

// Push implements heap.Interface.
func (b *byCount) Push(h any) {
	h.(*holder).at = len(*b)
	*b = append(*b, h.(*holder))
}

// Pop implements heap.Interface.
func (b *byCount) Pop() any {
	last := len(*b) - 1
	h := (*b)[last]
	(*b)[last], h.at = nil, -1
	*b = (*b)[:last]
	return h
}
