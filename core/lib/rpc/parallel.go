package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/rt"
)

// A lane (parallel connection) is one of many connections to a peer that each carry a small call now and
// then. Together they carry a large transfer at once. After a rest, TCP sends only 10 segments before it
// waits for an acknowledgement, on each connection. Lanes are opened on demand, rest without pings, and are
// closed after Config.ParallelRest without use. See DESIGN.md, "Parallel connections".

const (
	// parallelMessageMax is the longest message of a call on a lane: one frame, written at once.
	parallelMessageMax = 48 << 10
	// parallelCallsMax is how many calls a lane carries at once before it counts as busy. They delay each
	// other by a round trip or two; on another connection that rested the delay would be longer.
	parallelCallsMax = 4
	// parallelDialsMax is how many lanes to one peer are dialled at once.
	parallelDialsMax = 8
)

// errRested ends a lane that was not used for ParallelRest.
var errRested = fmt.Errorf("%w: not used", ErrConnLost)

// ParallelConns returns how many lanes to a peer are free, at most want and Config.ParallelMax. It opens
// missing ones in the background, if the peer is connected. It does not wait.
func (ep *Endpoint) ParallelConns(id rt.NodeID, want int) int {
	want = min(want, ep.cfg.ParallelMax)
	if id == ep.self || want <= 0 {
		return 0
	}
	now := ep.env.Now()
	ep.lock.Lock()
	defer ep.lock.Unlock()
	p := ep.peerOf(id)
	p.called = true
	p.parallelWanted = max(p.parallelWanted, want)
	ep.openParallel(p, now)
	free := 0
	for _, c := range p.parallel {
		if c.load.Load() < parallelCallsMax && !c.gone.Load() {
			free++
		}
	}
	return min(free, want)
}

// openParallel opens lanes up to the wanted number, a few at a time. Under lock.
func (ep *Endpoint) openParallel(p *peer, now time.Duration) {
	if ep.closed || now < p.retryAt || !p.meta.usable() {
		return
	}
	p.parallel = slices.DeleteFunc(p.parallel, func(c *conn) bool { return c.gone.Load() })
	for p.parallelDials < parallelDialsMax && len(p.parallel)+p.parallelDials < p.parallelWanted &&
		ep.parallel < ep.cfg.ParallelTotalMax {
		p.parallelDials++
		ep.parallel++
		ep.group.Go("rpc.lane", func(context.Context) error {
			ep.dialParallel(p)
			return nil
		})
	}
}

// dialParallel opens one lane, starts the dial of the next, and reads its own until it ends.
func (ep *Endpoint) dialParallel(p *peer) {
	defer func() {
		ep.lock.Lock()
		ep.parallel--
		ep.lock.Unlock()
	}()
	dialled := func(c *conn) {
		now := ep.env.Now()
		ep.lock.Lock()
		defer ep.lock.Unlock()
		p.parallelDials--
		if c == nil {
			p.parallelWanted = 0 // until the next ParallelConns
			return
		}
		p.parallel = append(p.parallel, c)
		ep.openParallel(p, now)
	}
	raw, err := ep.dialRaw(p, Bulk, true)
	if err != nil {
		ep.env.Count("rpc_dial_errors_total", 1)
		dialled(nil)
		return
	}
	c := ep.attach(raw, true, true)
	if c == nil {
		dialled(nil)
		return
	}
	open := false
	c.run(func() {
		open = true
		dialled(c)
	})
	if !open {
		dialled(nil)
	}
}

// removeParallel removes a lane that has ended. With a Meta connection it returns all lanes and all resting
// Bulk connections, to be closed too: the peer is gone, and they would not notice. Under lock.
func (p *peer) removeParallel(c *conn) (end []*conn) {
	p.parallel = slices.DeleteFunc(p.parallel, func(o *conn) bool { return o == c })
	if c.class == Meta && c.dialled {
		end = slices.Clone(p.parallel)
		p.parallelWanted = 0
		for _, s := range p.bulk {
			if s.usable() && s.c.rests() {
				end = append(end, s.c)
			}
		}
	}
	return end
}

var errNoParallel = errors.New("no lane is open")

// leastBusy returns the lanes to a peer, the least busy first.
func (ep *Endpoint) leastBusy(id rt.NodeID) (*peer, []*conn) {
	ep.lock.Lock()
	defer ep.lock.Unlock()
	p := ep.peerOf(id)
	lanes := slices.DeleteFunc(slices.Clone(p.parallel), func(c *conn) bool { return c.gone.Load() })
	slices.SortStableFunc(lanes, func(a, b *conn) int { return cmp.Compare(a.load.Load(), b.load.Load()) })
	return p, lanes
}
