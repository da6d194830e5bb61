package rebalance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// ErrBusy means that a source has no free transfer slot. The caller asks another source first, and tries
// again later.
var ErrBusy = rpc.RegisterError("transition.busy", errors.New("the source serves others"))

const (
	// leaseTime is how long a source keeps the slot of a silent node, which may be dead or paused.
	leaseTime = 30 * time.Second
	// renewEvery is how often a node renews its slot.
	renewEvery = leaseTime / 3
)

// slotRequest asks a source for a transfer slot, or renews it.
type slotRequest struct {
	Leave bool `cbor:"1,keyasint,omitempty"` // frees the slot
}

type slotResponse struct{}

// methodSlot goes from a node that copies data for a new layout to a source: it reserves one of the source's
// few transfer slots.
var methodSlot = rpc.NewMethod[slotRequest, slotResponse]("transition.place", rpc.Meta)

// transferSlots are the slots of a source. Each is leased to one node.
type transferSlots struct {
	most  int
	until map[rt.NodeID]time.Duration // when the lease of a node expires
}

func newTransferSlots(most int) transferSlots {
	return transferSlots{most, map[rt.NodeID]time.Duration{}}
}

// take leases or renews a node's slot, and reports whether it has one.
func (p transferSlots) take(node rt.NodeID, now time.Duration) bool {
	for id, until := range p.until {
		if until <= now {
			delete(p.until, id)
		}
	}
	if _, has := p.until[node]; !has && len(p.until) >= p.most {
		return false
	}
	p.until[node] = now + leaseTime
	return true
}

// handleSlot leases, renews or frees a slot of this node.
func (m *Mover) handleSlot(_ context.Context, from rt.NodeID, req *slotRequest) (*slotResponse, error) {
	m.lock.Lock()
	defer m.lock.Unlock()
	switch {
	case req.Leave:
		delete(m.slots.until, from)
	case !m.slots.take(from, m.Env.Now()):
		m.Env.Sometimes("a source had no place", true)
		return nil, fmt.Errorf("%d transfers at once: %w", layout.TransfersPerNode, ErrBusy)
	}
	m.Env.Gauge("layout_served", float64(len(m.slots.until)))
	return &slotResponse{}, nil
}

// slot is a slot that this node has at a source.
type slot struct {
	m      *Mover
	source rt.NodeID
	asked  time.Duration
}

// keep leases the slot, and renews it in time.
//
// Errors: ErrBusy, those of the call.
func (p *slot) keep(ctx context.Context) error {
	now := p.m.Env.Now()
	if p.asked > 0 && now < p.asked+renewEvery {
		return nil
	}
	p.asked = now
	_, err := methodSlot.Call(ctx, p.m.Endpoint, p.source, &slotRequest{})
	return err
}

// leave frees the slot, without waiting for the source's answer.
func (p *slot) leave() {
	p.m.Group.Go("layout leave", func(ctx context.Context) error {
		_, _ = methodSlot.Call(ctx, p.m.Endpoint, p.source, &slotRequest{Leave: true})
		return nil
	})
}
