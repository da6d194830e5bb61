package rebalance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// ErrSourceBusy means that a source has no free transfer slot. The caller should try another source first, and this
// one again later.
var ErrSourceBusy = rpc.RegisterError("rebalance.busy", errors.New("the source has no free transfer slot"))

const (
	// leaseTTL is how long a source keeps a slot for a node that has stopped renewing it, and may be dead or
	// paused.
	leaseTTL = 30 * time.Second
	// renewInterval is how often a node renews the lease on its slot.
	renewInterval = leaseTTL / 3
)

// slotRequest acquires, renews or releases a transfer slot at a source.
type slotRequest struct {
	Release bool `cbor:"1,keyasint,omitempty"` // release the slot instead of acquiring it
}

type slotResponse struct{}

// methodSlot is sent by a node that is copying data for a new layout, to lease one of a source's transfer
// slots.
var methodSlot = rpc.NewMethod[slotRequest, slotResponse]("rebalance.slot", rpc.Meta)

// transferSlots limits the number of transfers that a source serves. Each slot is leased to one node.
type transferSlots struct {
	capacity int
	expiry   map[rt.NodeID]time.Duration // when each node's lease expires
}

func newTransferSlots(capacity int) transferSlots {
	return transferSlots{capacity, map[rt.NodeID]time.Duration{}}
}

// tryLease grants or renews a node's lease, and reports whether the node now holds a slot.
func (s transferSlots) tryLease(node rt.NodeID, now time.Duration) bool {
	maps.DeleteFunc(s.expiry, func(_ rt.NodeID, until time.Duration) bool { return until <= now })
	if _, has := s.expiry[node]; !has && len(s.expiry) >= s.capacity {
		return false
	}
	s.expiry[node] = now + leaseTTL
	return true
}

// handleSlot grants, renews or releases one of this node's transfer slots.
func (m *Migrator) handleSlot(_ context.Context, from rt.NodeID, req *slotRequest) (*slotResponse, error) {
	m.lock.Lock()
	defer m.lock.Unlock()
	switch {
	case req.Release:
		delete(m.slots.expiry, from)
	case !m.slots.tryLease(from, m.Env.Now()):
		m.Env.Sometimes("a source had no place", true)
		return nil, fmt.Errorf("%d transfers at once: %w", layout.TransfersPerNode, ErrSourceBusy)
	}
	m.Env.Gauge("rebalance_receivers", float64(len(m.slots.expiry)))
	return &slotResponse{}, nil
}

// slotLease is this node's lease on a transfer slot at a source.
type slotLease struct {
	m         *Migrator
	source    rt.NodeID
	renewedAt time.Duration
}

// acquireOrRenew acquires the slot on the first call, and renews the lease on later calls if renewInterval
// has passed.
//
// Errors: ErrSourceBusy; RPC errors.
func (l *slotLease) acquireOrRenew(ctx context.Context) error {
	now := l.m.Env.Now()
	if l.renewedAt > 0 && now < l.renewedAt+renewInterval {
		return nil
	}
	l.renewedAt = now
	_, err := methodSlot.Call(ctx, l.m.Endpoint, l.source, &slotRequest{})
	return err
}

// releaseAsync releases the slot without waiting for the source's response.
func (l *slotLease) releaseAsync() {
	l.m.Group.Go("layout leave", func(ctx context.Context) error {
		_, _ = methodSlot.Call(ctx, l.m.Endpoint, l.source, &slotRequest{Release: true})
		return nil
	})
}
