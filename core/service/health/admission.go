package health

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/table/replica"
)

// ampleSpace is the free space from which any single upload fits, in bytes. Only nodes with less advertise their
// free space, so the admission of uploads costs nothing in a cluster that is far from full.
const ampleSpace = 6 << 30

// measureFreeSpace records how many more bytes of blocks this node accepts.
func (m *Monitor) measureFreeSpace(ctx context.Context) {
	free := int64(ampleSpace)
	if disk, err := m.Disk.Usage(ctx); err == nil { // a failed disk is not a full disk
		free = disk.Free
	}
	if m.CheckCapacity() != nil {
		free = 0
	} else if limit := m.limit.Load(); limit > 0 {
		free = min(free, limit-m.usedBytes()+block.SizeMax) // the last block may exceed the capacity
	}
	m.SetScarceSpace(m.Env.Self(), &free)
}

// ScarceSpace returns this node's free space for blocks, in bytes, or nil if any upload fits. It is sent with pings.
func (m *Monitor) ScarceSpace() *int64 {
	m.scarceMu.Lock()
	defer m.scarceMu.Unlock()
	if free, ok := m.scarce[m.Env.Self()]; ok {
		return &free
	}
	return nil
}

// SetScarceSpace records a node's result of ScarceSpace.
func (m *Monitor) SetScarceSpace(node rt.NodeID, free *int64) {
	m.scarceMu.Lock()
	defer m.scarceMu.Unlock()
	if free == nil || *free >= ampleSpace {
		delete(m.scarce, node)
	} else {
		m.scarce[node] = *free
	}
}

// CheckUploadFits returns an error that wraps replica.ErrFull if an upload of size bytes is expected to run out of
// space. It assumes that the blocks are new and spread evenly. It sends no message and reserves nothing, so the
// replicas may still refuse a block. The free space of other nodes is a few seconds old.
func (m *Monitor) CheckUploadFits(ctx context.Context, size int64, coded bool) error {
	if m.ScarceSpace() != nil {
		m.measureFreeSpace(ctx)
	}
	m.scarceMu.Lock()
	scarce := maps.Clone(m.scarce)
	m.scarceMu.Unlock()
	if len(scarce) == 0 {
		return nil
	}
	v := m.Cluster.Layouts().Layout
	if v == nil {
		return nil
	}

	stored, partitions := size, int64(v.Params.Partitions)
	if coded && v.Params.HasCode() && size > block.SizeMax { // a single block is sent as copies
		stored /= int64(v.Params.Data)
	}
	var full []rt.NodeID
	var names []string
	for i, held := range v.PartitionCounts() {
		node := v.Roles[i].Node
		if free, ok := scarce[node]; ok && held > 0 && free <= (stored-1)*int64(held)/partitions {
			full, names = append(full, node), append(names, m.Cluster.Describe(node))
		}
	}

	// A few full nodes of a large cluster block only some partitions, which a small upload will probably miss.
	blocks := (size + block.SizeMax - 1) / block.SizeMax
	if len(full) == 0 || blocks*countBlockedPartitions(v, full) < partitions {
		return nil
	}
	return fmt.Errorf("%w: the upload does not fit on %s: see granary usage", replica.ErrFull,
		strings.Join(names, ", "))
}

// CheckRowFits returns an error that wraps replica.ErrFull if the replicas of a partition key have no write quorum
// without those that are full. It sends no message, and its information is a few seconds old.
func (m *Monitor) CheckRowFits(pk []byte) error {
	view, err := m.Cluster.View(layout.PrefixOf(pk))
	if err != nil {
		return nil // the write itself reports the missing layout
	}
	set := view.ReadSet()
	var full []string
	for _, node := range set.Nodes {
		if m.Cluster.Disks().DiskStateOf(node).Full() {
			full = append(full, m.Cluster.Describe(node))
		}
	}
	if len(full) == 0 || len(set.Nodes)-len(full) >= set.Write {
		return nil
	}
	return fmt.Errorf("%w: no free space on %s: see granary usage", replica.ErrFull, strings.Join(full, ", "))
}

// CheckContentFits is like CheckRowFits for a row with content. A replica with free space would store that row although
// the others refuse it, and then pass it on to their reserves. If all replicas are full, the decision is left to
// them, because their metadata stores may still have room.
func (m *Monitor) CheckContentFits(pk []byte) error {
	full := m.CheckRowFits(pk)
	if full == nil {
		return nil
	}
	view, err := m.Cluster.View(layout.PrefixOf(pk))
	hasSpace := func(node rt.NodeID) bool { return !m.Cluster.Disks().DiskStateOf(node).Full() }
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

// guestSpaceTTL is how long uploads of guests are counted against one survey of the free space.
const guestSpaceTTL = 5 * time.Second

// AdmitGuestBytes counts bytes that have arrived from the guest of a share link. It returns an error that wraps
// replica.ErrFull if they, and as many more as are expected, would fill any node beyond WarnPercent. The rest of the
// space is kept for the cluster's own users, whatever the quotas allow.
//
// Cost: that of Survey, once in guestSpaceTTL.
func (m *Monitor) AdmitGuestBytes(ctx context.Context, arrived, expected int64) error {
	if int64(m.Env.Now()) >= m.guestSpaceUntil.Load() {
		survey, err := m.Survey(ctx)
		if err != nil {
			return err
		}
		m.guestSpace.Store(survey.Space().freeForGuests())
		m.guestSpaceUntil.Store(int64(m.Env.Now() + guestSpaceTTL))
	}
	if m.guestSpace.Add(-arrived) < expected {
		return fmt.Errorf("%w: guests may fill no node beyond %d %%", replica.ErrFull, WarnPercent)
	}
	return nil
}

// freeForGuests returns the part of Free that leaves every node below WarnPercent.
func (s *ClusterSpace) freeForGuests() int64 {
	var percent int64
	for _, n := range s.Nodes {
		percent = max(percent, int64(n.Percent))
	}
	if s.Estimated { // the fullest node may be one that has not reported
		percent = max(percent, 100-mulDiv(s.Free, 100, max(1, s.Usable)))
	}
	return mulDiv(s.Free, max(0, WarnPercent-percent), max(1, 100-percent))
}
