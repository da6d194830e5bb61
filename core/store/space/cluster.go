package space

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/core/layout"
	"granary/core/rt"
)

// ampleSpace is the free space from which any single upload fits, in bytes. Only nodes with less advertise their
// free space, so the admission of uploads costs nothing in a cluster that is far from full.
const ampleSpace = 6 << 30

// MeasureFreeSpace records how many more bytes of blocks this node accepts.
func (a *Admission) MeasureFreeSpace(ctx context.Context) {
	free := int64(ampleSpace)
	if onDisks, err := a.c.MeasureBlockDisks(ctx); err == nil { // a failed disk is not a full disk
		free = onDisks
	}
	if a.IsAtCapacity() {
		free = 0
	} else if limit := a.limit.Load(); limit > 0 {
		free = min(free, limit-a.UsedBytes()+a.c.BlockSizeMax) // the last block may exceed the capacity
	}
	a.SetScarceSpace(a.c.Env.Self(), &free)
}

// ScarceSpace returns this node's free space for blocks, in bytes, or nil if any upload fits. It is sent with pings.
func (a *Admission) ScarceSpace() *int64 {
	a.scarceMu.Lock()
	defer a.scarceMu.Unlock()
	if free, ok := a.scarce[a.c.Env.Self()]; ok {
		return &free
	}
	return nil
}

// SetScarceSpace records a node's result of ScarceSpace.
func (a *Admission) SetScarceSpace(node rt.NodeID, free *int64) {
	a.scarceMu.Lock()
	defer a.scarceMu.Unlock()
	if free == nil || *free >= ampleSpace {
		delete(a.scarce, node)
	} else {
		a.scarce[node] = *free
	}
}

// CheckUploadFits returns an error that wraps ErrFull if an upload of size bytes is expected to run out of
// space. It assumes that the blocks are new and spread evenly. It sends no message and reserves nothing, so the
// replicas may still refuse a block. The free space of other nodes is a few seconds old.
func (a *Admission) CheckUploadFits(ctx context.Context, size int64, coded bool) error {
	if a == nil {
		return nil
	}
	if a.ScarceSpace() != nil {
		a.MeasureFreeSpace(ctx)
	}
	a.scarceMu.Lock()
	scarce := maps.Clone(a.scarce)
	a.scarceMu.Unlock()
	if len(scarce) == 0 {
		return nil
	}
	v := a.c.Topology.Layouts().Layout
	if v == nil {
		return nil
	}

	stored, partitions := size, int64(v.Params.Partitions)
	if coded && v.Params.HasCode() && size > a.c.BlockSizeMax { // a single block is sent as copies
		stored /= int64(v.Params.Data)
	}
	var full []rt.NodeID
	var names []string
	for i, held := range v.PartitionCounts() {
		node := v.Roles[i].Node
		if free, ok := scarce[node]; ok && held > 0 && free <= (stored-1)*int64(held)/partitions {
			full, names = append(full, node), append(names, a.c.Topology.Describe(node))
		}
	}

	// A few full nodes of a large cluster block only some partitions, which a small upload will probably miss.
	blocks := (size + a.c.BlockSizeMax - 1) / a.c.BlockSizeMax
	if len(full) == 0 || blocks*countBlockedPartitions(v, full) < partitions {
		return nil
	}
	return fmt.Errorf("%w: the upload does not fit on %s: see granary usage", ErrFull, strings.Join(names, ", "))
}

// CheckRowFits returns an error that wraps ErrFull if the replicas of a partition key have no write quorum
// without those that are full. Its information is a few seconds old. Full replicas still accept rows without
// content, so this keeps empty objects, copies, uploads, tags and needless delete markers out of their reserve.
func (a *Admission) CheckRowFits(pk []byte) error {
	if a == nil {
		return nil
	}
	view, err := a.c.Topology.View(layout.PrefixOf(pk))
	if err != nil {
		return nil // the write itself reports the missing layout
	}
	set := view.ReadSet()
	var full []string
	for _, node := range set.Nodes {
		if a.c.Topology.IsFull(node) {
			full = append(full, a.c.Topology.Describe(node))
		}
	}
	if len(full) == 0 || len(set.Nodes)-len(full) >= set.Write {
		return nil
	}
	return fmt.Errorf("%w: no free space on %s: see granary usage", ErrFull, strings.Join(full, ", "))
}

// CheckContentFits is like CheckRowFits for a row with content. A replica with free space would store that row although
// the others refuse it, and then pass it on to their reserves. If all replicas are full, the decision is left to
// them, because their metadata stores may still have room.
func (a *Admission) CheckContentFits(pk []byte) error {
	full := a.CheckRowFits(pk)
	if full == nil {
		return nil
	}
	view, err := a.c.Topology.View(layout.PrefixOf(pk))
	hasSpace := func(node rt.NodeID) bool { return !a.c.Topology.IsFull(node) }
	if err == nil && slices.ContainsFunc(view.ReadSet().Nodes, hasSpace) {
		return full
	}
	return nil
}

// countBlockedPartitions returns the number of partitions that have no write quorum without the full nodes.
func countBlockedPartitions(v *layout.Version, full []rt.NodeID) (blocked int64) {
	for p := range v.Params.Partitions {
		writable := 0
		for _, i := range v.ReplicaIndices(layout.Partition(p)) {
			if !slices.Contains(full, v.Roles[i].Node) {
				writable++
			}
		}
		if writable < v.Params.WriteQuorum() {
			blocked++
		}
	}
	return blocked
}
