package transfer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/link"
	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// smallBlockMax is the size, in bytes, up to which a block is always sent to all replicas immediately.
	smallBlockMax = 64 << 10
	// exploreAfter is the number of blocks after which an upload tries a replica whose rate is unknown.
	exploreAfter = 4
	// rttSpread is the additional round-trip time, beyond twice that of the nearest remote replica, that an
	// upload accepts in order to alternate between zones.
	rttSpread = 10 * time.Millisecond
)

// AcquireSlot waits for space in the uplink's window for block h, and returns a slot that the caller must release.
// It returns nil immediately if the block is small or has no remote replica. All methods accept a nil slot.
func (l *Links) AcquireSlot(ctx context.Context, h local.Hash, size int) (*Slot, error) {
	if size <= smallBlockMax && !l.Env.Buggify("block: small blocks are forwarded", 0.9) {
		return nil, nil
	}
	view, err := l.Topology.View(layout.PrefixOf(h[:]))
	if err != nil || !slices.ContainsFunc(view.Targets(), l.isRemote) {
		return nil, err
	}
	return l.uplink.acquire(ctx, int64(size))
}

// ResizeSlot adjusts a slot to the stored size of its block.
func (l *Links) ResizeSlot(slot *Slot, size int) {
	if slot != nil {
		l.uplink.resize(slot, int64(size))
	}
}

// ResizeSlotForFragments adjusts a slot to one fragment of the given size for each remote replica.
func (l *Links) ResizeSlotForFragments(slot *Slot, view migration.View, size int) {
	if slot != nil {
		l.ResizeSlot(slot, size*max(1, layout.CountNodes(view.Targets(), l.isRemote)))
	}
}

// ReleaseSlot returns a slot to the window.
func (l *Links) ReleaseSlot(slot *Slot) { l.ResizeSlot(slot, 0) }

// ShouldForward reports whether a block should cross the uplink as rarely as possible. The only block of an upload
// has the lowest latency if it is sent to all replicas, unless the copies would compete for the uplink.
func (l *Links) ShouldForward(slot *Slot, singleBlock bool) bool {
	return slot != nil && (slot.waited || !singleBlock || l.Endpoint.Uplink().Bottleneck) && l.uplink.isLimited()
}

// ZoneAffinity keeps the blocks of one upload with one remote zone. It is safe for concurrent use.
type ZoneAffinity struct {
	links *Links

	lock   rt.Locker
	zone   layout.ZoneName // the zone that receives the blocks
	routed int             // number of blocks for which a zone has been chosen
}

// NewZoneAffinity returns the state for an upload that has not chosen a zone yet.
func (l *Links) NewZoneAffinity() *ZoneAffinity {
	return &ZoneAffinity{links: l, lock: l.Env.NewLock()}
}

// ChooseForwarder selects one of the remote replicas, which are sorted by distance. Successive uploads
// alternate between zones so that all uplinks share the forwarding. An upload stays with its zone, because a
// speculative commit needs its last blocks in one zone, unless another zone is much faster.
func (z *ZoneAffinity) ChooseForwarder(remote []rt.NodeID) rt.NodeID {
	z.lock.Lock()
	explore := z.routed >= exploreAfter
	z.lock.Unlock()
	usable := z.links.dropSlowReplicas(remote, explore)

	// Rotate among the zones at a similar distance. They are sorted by name, so that the order does not change with
	// the measurements.
	nearest := z.links.Endpoint.Estimate(usable[0]).RTT
	zones := make([]layout.ZoneName, len(usable))
	var rotation []layout.ZoneName
	for i, id := range usable {
		zones[i] = z.links.Topology.Zone(id)
		if i == 0 || z.links.Endpoint.Estimate(id).RTT.Least <= 2*nearest.Least+rttSpread {
			rotation = append(rotation, zones[i])
		}
	}
	slices.Sort(rotation)

	z.lock.Lock()
	defer z.lock.Unlock()
	if !slices.Contains(zones, z.zone) {
		z.zone = rotation[z.links.uploadTurn.Add(1)%uint64(len(rotation))]
	}
	z.routed++
	return usable[slices.Index(zones, z.zone)]
}

// dropSlowReplicas returns the replicas that have not failed recently, and are at least half as fast as the fastest,
// both in passing blocks on and in receiving them. It returns all replicas if all have failed. If explore is set, an
// unknown rate of receiving counts as fast.
func (l *Links) dropSlowReplicas(replicas []rt.NodeID, explore bool) []rt.NodeID {
	healthy := slices.DeleteFunc(slices.Clone(replicas), l.isAvoidedAsForwarder)
	if len(healthy) == 0 {
		return replicas
	}

	// No forwarder needs to pass blocks on faster than this node can send them.
	healthy = l.keepFastest(healthy, func(e link.Estimate) int64 { return cmp.Or(e.Limit(), slowRate) })
	return l.keepFastest(healthy, func(e link.Estimate) int64 {
		if explore {
			return cmp.Or(e.WriteRate, slowRate)
		}
		return e.WriteRate
	})
}

// keepFastest returns the nodes whose rate is unknown, or at least half of the highest.
func (l *Links) keepFastest(nodes []rt.NodeID, rateOf func(link.Estimate) int64) (kept []rt.NodeID) {
	rates := make([]int64, len(nodes))
	for i, id := range nodes {
		rates[i] = rateOf(l.Endpoint.Estimate(id))
	}
	for i, rate := range rates {
		if rate == 0 || 2*rate >= slices.Max(rates) {
			kept = append(kept, nodes[i])
		}
	}
	return kept
}
