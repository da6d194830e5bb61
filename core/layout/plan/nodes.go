package plan

import (
	"cmp"
	"maps"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// nodeChange describes a node before and after the layout change. The node may be in either layout or both.
type nodeChange struct {
	id               rt.NodeID
	oldRole, newRole layout.Role // zero if the node has no role
	oldLoad, newLoad int         // counted in partitions of the new layout
	kept             int
	bytesBefore      uint64 // size of its partitions before the change
	bytesAfter       uint64 // size of its partitions after the change
	bytesIncoming    uint64 // size of the partitions it gains
	rowsAfter        uint64 // the part of bytesAfter that is metadata and small objects
	rowsIncoming     uint64 // the same part of bytesIncoming
}

// effectiveRole returns the node's new role, or its old role if it is being removed.
func (n *nodeChange) effectiveRole() layout.Role {
	if n.newRole.Node.IsZero() {
		return n.oldRole
	}
	return n.newRole
}

// nodeTable holds the nodes of both layouts, sorted by ID, and the rows of both tables as indices into
// members.
type nodeTable struct {
	members []nodeChange
	before  [][]int // indexed by partition of the new layout; nil for a first layout
	after   [][]int
}

// newNodeTable collects the nodes of a layout change. loadRows fills in the rows.
func newNodeTable(in *ReportInput) *nodeTable {
	c := &nodeTable{}
	var old []layout.Role
	if in.Previous != nil {
		old = in.Previous.Roles
	}
	for _, r := range old {
		c.members = append(c.members, nodeChange{id: r.Node, oldRole: r})
	}
	for _, r := range in.Roles {
		if i, ok := c.indexOf(r.Node, len(old)); ok {
			c.members[i].newRole = r
		} else {
			c.members = append(c.members, nodeChange{id: r.Node, newRole: r})
		}
	}
	slices.SortFunc(c.members, func(a, b nodeChange) int { return a.id.Compare(b.id) })
	return c
}

func (t *nodeTable) indexOf(node rt.NodeID, among int) (int, bool) {
	return slices.BinarySearchFunc(t.members[:among], node, func(m nodeChange, id rt.NodeID) int {
		return m.id.Compare(id)
	})
}

// indicesOf returns the index in members of each node.
func (t *nodeTable) indicesOf(nodes []rt.NodeID) []int {
	out := make([]int, len(nodes))
	for i, node := range nodes {
		out[i], _ = t.indexOf(node, len(t.members))
	}
	return out
}

// loadRows converts both tables to member indices and counts each node's partitions before and after the
// change.
func (t *nodeTable) loadRows(in *ReportInput, next *layout.Version) {
	prev := in.Previous
	for p := range layout.Partition(next.Params.Partitions) {
		after := t.indicesOf(next.Replicas(p))
		t.after = append(t.after, after)
		bytes := in.partitionBytes(p, next.Params.Partitions)
		for _, n := range after {
			t.members[n].newLoad++
			t.members[n].bytesAfter += bytes
			t.members[n].rowsAfter += in.rowBytes(p)
		}

		if prev == nil {
			continue
		}
		first, _ := p.Range(next.Params.Partitions)
		before := t.indicesOf(prev.Replicas(prev.PartitionOf(first)))
		t.before = append(t.before, before)
		for _, n := range after {
			if !slices.Contains(before, n) {
				t.members[n].bytesIncoming += bytes
				t.members[n].rowsIncoming += in.rowBytes(p)
			}
		}

		for _, n := range before {
			t.members[n].oldLoad++
			t.members[n].bytesBefore += bytes
			if slices.Contains(after, n) {
				t.members[n].kept++
			}
		}
	}
}

// partitionBytes returns the current size of one replica of p, given the new partition count, or 0 if sizes were not
// measured.
func (in *ReportInput) partitionBytes(p layout.Partition, partitions int) uint64 {
	if len(in.PartitionBytes) == 0 {
		return 0
	}
	first, last := p.Range(partitions)
	from, to := in.Previous.PartitionOf(first), in.Previous.PartitionOf(last)
	if from == to {
		parts := max(1, partitions/len(in.PartitionBytes))
		return in.PartitionBytes[from]/uint64(parts) + in.rowBytes(p)
	}
	sum := in.rowBytes(p)
	for _, bytes := range in.PartitionBytes[from : to+1] {
		sum += bytes
	}
	return sum
}

// fillNodesAndZones lists the capacity and the partitions gained and lost for each node and each zone.
func (rb *reportBuilder) fillNodesAndZones() {
	rb.Nodes = make([]NodeSummary, 0, len(rb.nodeTable.members))
	zones := map[string]*ZoneSummary{}
	for i := range rb.nodeTable.members {
		n := rb.describeNode(&rb.nodeTable.members[i])
		rb.Nodes = append(rb.Nodes, n)
		z := zones[n.Zone]
		if z == nil {
			z = &ZoneSummary{Name: n.Zone}
			zones[n.Zone] = z
		}
		rb.addToZone(z, n, rb.nodeTable.members[i].newRole)
	}

	slices.SortFunc(rb.Nodes, func(a, b NodeSummary) int {
		return cmp.Or(compareBools(a.Removed, b.Removed), cmp.Compare(a.Zone, b.Zone),
			cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})

	rb.Zones = []ZoneSummary{}
	for _, name := range slices.Sorted(maps.Keys(zones)) {
		z := zones[name]
		z.Used = rb.utilization(z.After, z.Capacity)
		rb.Zones = append(rb.Zones, *z)
	}
}

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// utilization returns the share of capacity that the given number of full partitions occupies.
func (rb *reportBuilder) utilization(partitions int, capacity uint64) float64 {
	if rb.Next == nil {
		return 0
	}
	return ratio(float64(partitions)*float64(rb.Next.Size), float64(capacity))
}

func (rb *reportBuilder) describeNode(c *nodeChange) NodeSummary {
	r := c.effectiveRole()
	n := NodeSummary{
		ID:             c.id.String(),
		Name:           rb.in.nodeName(c.id),
		Zone:           string(r.Zone),
		Capacity:       c.newRole.Capacity,
		CapacityBefore: c.oldRole.Capacity,
		Before:         c.oldLoad,
		After:          c.newLoad,
		Gained:         c.newLoad - c.kept,
		Lost:           c.oldLoad - c.kept,
		Stored:         c.bytesBefore,
		StoredAfter:    c.bytesAfter,
		Added:          rb.in.Previous != nil && c.oldRole.Node.IsZero(),
		Removed:        c.newRole.Node.IsZero(),
		Down:           rb.in.isDown(c.id),
	}
	if rb.Next == nil || !c.newRole.IsStorageNode() {
		return n
	}
	n.Used = rb.utilization(c.newLoad, n.Capacity)
	n.TooSmall = n.Capacity < rb.Next.Size
	n.Limits = rb.bound.MarginalLoss(c.id) > 0
	n.Price, _ = rb.bound.MarginalGain(c.id).Rat().Float64()
	n.LossPrice, _ = rb.bound.MarginalLoss(c.id).Rat().Float64()
	return n
}

func (rb *reportBuilder) addToZone(z *ZoneSummary, n NodeSummary, is layout.Role) {
	z.Capacity += n.Capacity
	z.Before += n.Before
	z.After += n.After
	z.Gained += n.Gained
	z.Lost += n.Lost
	z.Limits = z.Limits || n.Limits
	if is.IsStorageNode() {
		z.Nodes++
		z.Full = rb.Next != nil && rb.bound.HasSurplus(&rb.bound.Levels[zoneLevel], is.Node)
	}
}

// zoneLevel is the index of the zone level in layout.CapacityBound.Levels.
const zoneLevel = 1
