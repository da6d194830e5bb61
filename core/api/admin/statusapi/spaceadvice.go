package statusapi

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/core/api/admin/internal/members"
	"granary/core/api/admin/internal/phrase"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/store/block"
)

// spaceWarnings returns a warning for each node that is full, nearly full or forecast to fill up soon. It offers only
// the remedies that work in the cluster's current state. The simulator's topic "space" follows them.
func spaceWarnings(c membership.Status, nodes []health.NodeSpace) health.Warnings {
	list := health.Warnings{}
	for _, usage := range nodes {
		n := fullNode{NodeSpace: usage, cluster: c}
		for _, member := range c.Nodes {
			if member.ID.String() == usage.ID && member.Connected {
				n.node, n.disks, n.partitions, n.Zone = member.ID, member.Disks, member.Partitions, string(member.Zone)
			}
		}
		fillsSoon := n.DaysLeft > 0 && n.DaysLeft <= diskFullWarningDays
		if n.Percent >= health.WarnPercent || fillsSoon || n.hasFullMetadataDisk() {
			list.Add(n.buildWarning())
		}
	}
	return list
}

// fullNode is a node that is running out of space.
type fullNode struct {
	health.NodeSpace
	node       rt.NodeID
	disks      membership.DiskState
	partitions int
	cluster    membership.Status
}

// missingDiskCause is the cause of a lack of space that a failed disk explains.
const missingDiskCause = "One of its disks is out of service."

func (n fullNode) buildWarning() health.Warning {
	w := health.Warning{Kind: "node-nearly-full", Node: n.ID, Title: n.describe()}

	// The free space omits the disks that are out of service, so it says nothing about what the node can hold.
	hasSpareCapacity := n.Used < n.Capacity/100*health.WarnPercent
	lacksDisk := n.disks&membership.DisksFailed != 0 && n.Used+n.Free < n.Capacity
	if lacksDisk && hasSpareCapacity && !n.needsRoomForMetadata() {
		w.Cause = missingDiskCause
		w.Remedy = "First mount, repair or replace that disk. " + askNodeRemedy + n.caveats()
		return w
	}

	w.Cause = "A node rejects uploads once it has filled its disks or reached its capacity in the layout."
	if n.needsRoomForMetadata() {
		w.Cause = "The disk of its data directory holds the metadata, objects of up to 32 KiB, K2V items and mail. " +
			"Once it is full, the node rejects those, however much space it has for blocks."
	}
	w.Remedy = "Make room in one of these ways:\n- " + strings.Join(n.remedies(), "; or\n- ") + "." + n.caveats()
	return w
}

// hasFullMetadataDisk reports whether the node refuses data although it has room for blocks. Unlike a
// measurement, this also covers a lack of inodes, and peers before feature level 6.
func (n fullNode) hasFullMetadataDisk() bool {
	return n.disks&membership.DisksFull != 0 && n.DiskFree > min(block.SizeMax, n.Used/10)
}

// needsRoomForMetadata reports whether more space for blocks would not relieve the node.
func (n fullNode) needsRoomForMetadata() bool {
	return n.IsLimitedByMetadata || n.hasFullMetadataDisk()
}

// anyLacksRows reports whether some replica cannot catch up on rows. That can hold up garbage collection in their
// buckets on every node, and even a migration.
func (n fullNode) anyLacksRows() bool {
	return len(n.cluster.Nodes) > 1 && slices.ContainsFunc(n.cluster.Nodes, func(m membership.NodeStatus) bool {
		return m.Connected && m.Partitions > 0 && m.Disks&membership.NoRoomForRows != 0
	})
}

func (n fullNode) describe() string {
	text := fmt.Sprintf("node %s is %d %% full", n.Name, n.Percent)
	if n.hasFullMetadataDisk() {
		return text + ", and has no room for metadata"
	}
	if n.IsLimitedByMetadata && n.MetadataDisk.Percent == n.Percent {
		text = "the metadata disk of " + text
	}
	switch {
	case n.Free == 0 || n.disks.Full():
		return text + " and accepts no more data"
	case n.DaysLeft == 1:
		return text + ", and will be full within a day"
	case n.DaysLeft > 1:
		return text + fmt.Sprintf(", and will be full within %d days", n.DaysLeft)
	}
	return text
}

// remedies returns the alternative ways to make room.
func (n fullNode) remedies() []string {
	list := []string{"delete data"}
	if n.anyLacksRows() || n.needsRoomForMetadata() {
		list[0] += ", beginning with objects of up to 32 KiB, K2V items and mail, and run `granary gc --now --yes`"
	}

	if n.Unreferenced*block.SizeMax > n.Used/20 && !n.IsLimitedByMetadata {
		list[0] = fmt.Sprintf("it is about to free up to %s, so look again in ten minutes; if it is still full, %s",
			phrase.Count(n.Unreferenced, "block"), list[0])
	}
	hasOtherFiles := n.Other > n.Used/4 // this includes the reserve
	if n.IsLimitedByMetadata {
		disk := n.MetadataDisk
		hasOtherFiles = disk.Total-disk.Free-disk.Used > disk.Used/4
	}
	if hasOtherFiles {
		list = append(list, "remove the files of other programs from its disks, if there are any")
	}

	// A further disk takes only blocks.
	isLimitedByDisks := n.DiskFree < n.Free+n.Capacity/10
	switch {
	case n.needsRoomForMetadata():
		list = append(list, "stop it and move its data directory to a larger disk")
	case isLimitedByDisks && n.Metadata > n.Used-n.Used/10:
		list = append(list, "stop it, move its data directory and blocks to a larger disk, and assign it a higher "+
			"capacity")
	case isLimitedByDisks:
		list = append(list, "add a disk to its data.disks, restart it and assign it a higher capacity")
	}

	if n.cluster.Change != nil && n.anyLacksRows() { // the migration may be unable to end
		return list
	}
	if !isLimitedByDisks && !n.needsRoomForMetadata() {
		list = append(list, fmt.Sprintf("raise its capacity with `granary layout assign %.8s --capacity SIZE` and "+
			"`granary layout apply`", n.ID))
	}
	return append(list, n.newNodeRemedy())
}

// newNodeRemedy returns the way to make room with further machines.
func (n fullNode) newNodeRemedy() string {
	// The rows of a bucket stay together, so a further node may take none of them.
	if n.Metadata > n.Used/2 || n.needsRoomForMetadata() || n.disks&membership.NoRoomForRows != 0 {
		return fmt.Sprintf("replace it with a larger node in zone %s (`granary node invite`), then run `granary "+
			"layout remove %.8s` and `granary layout apply`", n.Zone, n.ID)
	}

	// The layout goes by capacities, and must not leave this node more data than it has room for.
	commands := "`granary layout apply`"
	if room := n.Used + n.Free; room < n.Capacity-n.Capacity/20 {
		commands = fmt.Sprintf("`granary layout assign %.8s --capacity %s` and %s",
			n.ID, formatCapacity(room), commands)
	}
	return fmt.Sprintf("add a node in zone %s (`granary node invite`), then run %s",
		strings.Join(n.zonesToExtend(), " and one in zone "), commands)
}

// zonesToExtend returns the zones that need more capacity before this node is relieved. If every zone holds all data,
// the smallest one limits the cluster, and a layout moves nothing for the sake of the others.
func (n fullNode) zonesToExtend() (zones []string) {
	v, capacities := n.cluster.Layout, map[string]float64{}
	for _, role := range v.Roles {
		if role.Node == n.node {
			capacities[string(role.Zone)] += float64(n.Used + n.Free)
		} else if role.IsStorageNode() {
			capacities[string(role.Zone)] += float64(role.Capacity)
		}
	}

	// The node's share shows how much the cluster stores. It may still hold that of the previous layout.
	share := float64(max(1, n.partitions)) / float64(v.Params.Partitions)
	if before := n.cluster.Before; before != nil && (n.cluster.Change != nil || n.Unreferenced > 0) {
		share = max(share, float64(len(before.Partitions(n.node)))/float64(before.Params.Partitions))
	}
	const headroom = 1.5
	stored := float64(n.Used) / share
	for _, zone := range slices.Sorted(maps.Keys(capacities)) {
		if len(capacities) <= v.Params.Replicas && capacities[zone] < headroom*stored {
			zones = append(zones, zone)
		}
	}
	if len(zones) == 0 {
		return []string{n.Zone}
	}
	return zones
}

// caveats returns the sentences that follow the remedies.
func (n fullNode) caveats() (text string) {
	if n.cluster.Level < membership.FeatureLevel(membership.FeatureFullNodes) {
		text += "\nRun `granary upgrade finish` first. Until then, a full node holds up every layout change."
	}
	if n.cluster.Change != nil {
		text += "\nUntil the running migration has finished, no other layout can be applied, and deleting large " +
			"objects frees no space."
	}
	return text
}

// formatCapacity formats a size for the flag --capacity. It rounds down by less than 1 %.
func formatCapacity(bytes int64) string {
	size, units := max(1, bytes/1000), "KMGT"
	for size >= 100_000 && len(units) > 1 {
		size, units = size/1000, units[1:]
	}
	return fmt.Sprintf("%d%c", size, units[0])
}

// handoverWarnings returns a warning for each node that has left the layout, but whose blocks are still needed.
func (h *Handler) handoverWarnings(ctx context.Context, c membership.Status) (list health.Warnings) {
	survey, err := h.Health.Survey(ctx)
	if err != nil { // the caller has reported it
		return nil
	}
	lacking := members.NamesWhere(c, func(n membership.NodeStatus) bool {
		return survey.HasMissingBlocks(n) || survey.HasUnconfirmedBlocks(n)
	})
	for _, n := range c.Nodes {
		isLeaving := c.Change != nil && c.Before.IsStorageNode(n.ID) // the migration shows that
		remedy := "keep it online"
		if !n.Connected {
			remedy = "bring it back online"
		}
		if !isLeaving && len(lacking) > 0 && survey.DependsOnFormerReplica(n) {
			list.Add(health.Warning{
				Kind:    "node-still-needed",
				Subject: n.ID.String(),
				Title:   fmt.Sprintf("node %s has left the layout, but is still needed", members.DisplayName(n)),
				Cause:   fmt.Sprintf("It may hold blocks that are missing on %s.", phrase.JoinNames(lacking)),
				Remedy: fmt.Sprintf("Do not remove or erase the node, and %s until the blocks have been fetched.",
					remedy),
			})
		}
	}
	return list
}
