package diagnosis

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
	"granary/core/store/block"
)

// diskFullWarningDays is the forecast time until a node is full, in days, at which the status starts to warn.
const diskFullWarningDays = 14

// SpaceWarnings returns a warning for each node that is full, nearly full or forecast to fill up soon. It offers only
// the remedies that work in the cluster's current state, the most fitting first. The simulator's topic "space" follows
// them. process is nil unless nodes holds only this node.
func SpaceWarnings(c membership.Status, nodes []health.NodeSpace, process *nodeinfo.Process) (list health.Warnings) {
	for _, usage := range nodes {
		n := fullNode{NodeSpace: usage, cluster: c}
		for _, member := range c.Nodes {
			if member.ID.String() == usage.ID && member.Connected {
				n.node = member.ID
				n.disks = member.Disks
				n.partitions = member.Partitions
				n.Zone = string(member.Zone)
			}
		}
		fillsSoon := n.DaysLeft > 0 && n.DaysLeft <= diskFullWarningDays
		if n.Percent >= health.WarnPercent || fillsSoon || n.hasFullMetadataDisk() {
			n.measureFileSystems(process)
			list.Add(n.buildWarning())
		}
	}
	return list
}

// findNodeSpace returns a list with the usage of a node, which is empty if it has no storage role. space may be nil.
func findNodeSpace(space *health.ClusterSpace, id rt.NodeID) []health.NodeSpace {
	if space == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(space.Nodes), func(n health.NodeSpace) bool { return n.ID != id.String() })
}

// fullNode is a node that is running out of space.
type fullNode struct {
	health.NodeSpace
	node       rt.NodeID
	disks      membership.DiskState
	partitions int
	cluster    membership.Status

	// fileSystems lists those that are filling up, and snapshotBytes is the size of the metadata snapshots. Only the
	// node itself knows them.
	fileSystems   []nodeinfo.FileSystem
	snapshotBytes int64
	// isMetadataAffected is set if one of fileSystems holds the data directory.
	isMetadataAffected bool
}

// remedy is a way to make room, for people and for programs.
type remedy struct {
	text   string
	action warning.Action
}

func (n fullNode) buildWarning() health.Warning {
	w := health.Warning{Kind: warning.NodeNearlyFull, Node: n.ID, Title: n.describe()}

	// The free space omits the disks that are out of service, so it says nothing about what the node can hold.
	hasSpareCapacity := n.Used < n.Capacity/100*health.WarnPercent
	lacksDisk := n.disks&membership.DisksFailed != 0 && n.Used+n.Free < n.Capacity
	if lacksDisk && hasSpareCapacity && !n.needsRoomForMetadata() {
		w.Variant = warning.VariantDiskMissing
		w.Cause = "One of its disks is out of service."
		w.Remedy = "First mount, repair or replace that disk. " + askNodeRemedy
		n.addCaveats(&w)
		return w
	}

	w.Cause = "A node rejects uploads once it has filled its disks or reached its capacity in the layout."
	if n.needsRoomForMetadata() {
		w.Cause = "The disk of its data directory holds the metadata, objects of up to 32 KiB, K2V items and mail. " +
			"Once it is full, the node rejects those, however much space it has for blocks."
	}
	var texts []string
	for _, r := range n.remedies() {
		r.action.Node = n.ID
		texts, w.Actions = append(texts, r.text), append(w.Actions, r.action)
	}
	if len(texts) == 0 {
		texts = []string{"first make room on the node that is still syncing, and then look at the status again"}
	}
	w.Remedy = n.explainUsage() + "Make room in one of these ways:\n- " + strings.Join(texts, "; or\n- ") + "."
	n.addCaveats(&w)
	return w
}

// hasFullMetadataDisk reports whether the node refuses data although it has room for blocks. Unlike a
// measurement, this also covers a lack of inodes.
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

// isStalled reports whether a partition lacks a quorum while one of the nodes has no room to finish syncing. Deletions
// and layout changes need that quorum, so only more room on that node helps.
func (n fullNode) isStalled() bool {
	c := n.cluster
	cannotSync := func(m membership.NodeStatus) bool {
		return m.Connected && m.Partitions > 0 && m.Synced < c.Layout.Number && m.Disks&membership.NoRoomForRows != 0
	}
	if !slices.ContainsFunc(c.Nodes, cannotSync) {
		return false
	}
	belowQuorum := c.Copies[:min(len(c.Copies), c.Layout.Params.ReadQuorum())]
	return slices.ContainsFunc(belowQuorum, func(partitions int) bool { return partitions > 0 })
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

// isLimitedByDisks reports whether the node's disks, rather than its capacity in the layout, are running out of space.
func (n fullNode) isLimitedByDisks() bool { return n.DiskFree < n.Free+n.Capacity/10 }

// measureFileSystems fills in what a node knows about its own disks. process may be nil.
func (n *fullNode) measureFileSystems(process *nodeinfo.Process) {
	if process == nil || process.MeasureFileSystems == nil {
		return
	}
	for i, fs := range process.MeasureFileSystems() {
		holdsMetadata := i == 0
		isFillingUp := (n.IsLimitedByMetadata && holdsMetadata) || (!n.IsLimitedByMetadata && fs.HoldsBlocks)
		if isFillingUp {
			n.fileSystems = append(n.fileSystems, fs)
			n.isMetadataAffected = n.isMetadataAffected || holdsMetadata
		}
	}
	n.snapshotBytes = process.SnapshotBytes
}

// measureOtherFiles estimates the space that the files of other programs take on the disks that are filling up, and
// returns the space that granary takes there for comparison.
func (n fullNode) measureOtherFiles() (other, own int64) {
	other, own = n.Other, n.Used
	if n.IsLimitedByMetadata {
		disk := n.MetadataDisk
		other, own = disk.Total-disk.Free-disk.Used, disk.Used
	}
	if len(n.fileSystems) == 0 {
		return other, own
	}
	if !n.IsLimitedByMetadata && !n.isLimitedByDisks() {
		return 0, own
	}

	// The metadata disk may also hold blocks, which are not counted by disk.
	if n.fileSystems[0].HoldsBlocks {
		own = n.Used
	}
	own += n.snapshotBytes
	other = -own
	for _, fs := range n.fileSystems {
		other += fs.Used
	}
	return other, own
}

// isFilledByOthers reports whether the node knows that other programs take more of its space than it does.
func (n fullNode) isFilledByOthers() bool {
	other, own := n.measureOtherFiles()
	return len(n.fileSystems) > 0 && other > own && !n.hasLargeReserve()
}

// hasLargeReserve reports whether data.reserve keeps more space free than all files take.
func (n fullNode) hasLargeReserve() bool {
	return n.isLimitedByDisks() &&
		slices.ContainsFunc(n.fileSystems, func(fs nodeinfo.FileSystem) bool { return fs.ConfiguredReserve > fs.Used })
}

// explainUsage returns a sentence, followed by a space, if something other than the stored data explains the lack of
// space. It begins the remedy, which a warning about a full disk takes over.
func (n fullNode) explainUsage() string {
	other, own := n.measureOtherFiles()
	switch {
	case n.isFilledByOthers():
		return fmt.Sprintf("The files of other programs take about %s of the disk, and granary only %s. ",
			phrase.Size(other), phrase.Size(own))
	case !n.isLimitedByDisks() && !n.needsRoomForMetadata():
		return fmt.Sprintf("Its capacity in the layout is %s, but its disks have another %s free. ",
			phrase.Size(n.Capacity), phrase.Size(n.DiskFree-n.Free))
	}
	return ""
}

// otherFilesRemedy returns the advice to remove the files of other programs, or "" if they are insignificant.
func (n fullNode) otherFilesRemedy() string {
	other, own := n.measureOtherFiles()
	if other <= own/4 {
		return ""
	}
	if len(n.fileSystems) == 0 {
		return "remove the files of other programs from its disks, if there are any"
	}

	quoteMountPoint := func(fs nodeinfo.FileSystem) string { return phrase.QuoteForShell(fs.MountPoint) }
	paths := phrase.FormatEach(n.fileSystems, quoteMountPoint)
	// The ballast file is left out of the list, where it would look like junk.
	return fmt.Sprintf("remove the files of other programs, but none of granary's (`sudo du -axh -d 2 --exclude "+
		"BALLAST %s | sort -h | tail` lists the largest files and folders; no restart is needed)",
		strings.Join(paths, " "))
}

// deletionRemedy returns the advice to delete stored data.
func (n fullNode) deletionRemedy() remedy {
	r := remedy{"delete data (`granary usage` lists the largest buckets)", warning.Action{Kind: warning.DeleteData}}
	if n.anyLacksRows() || n.needsRoomForMetadata() {
		r.action.Kind = warning.DeleteSmallData
		r.text += ", beginning with objects of up to 32 KiB, K2V items and mail, and run `granary gc --now --yes`"
	}
	if n.Unreferenced*block.SizeMax > n.Used/20 && !n.IsLimitedByMetadata {
		r.text = fmt.Sprintf("it is about to free up to %s, so look again in ten minutes; if it is still full, %s",
			phrase.Count(n.Unreferenced, "block"), r.text)
	}
	return r
}

// remedies returns the alternative ways to make room. Those that cost no data and no hardware come first.
func (n fullNode) remedies() (list []remedy) {
	add := func(kind, text string) { list = append(list, remedy{text, warning.Action{Kind: kind}}) }
	isLimitedByDisks := n.isLimitedByDisks()
	isStalled := n.isStalled()
	mayChangeLayout := !isStalled && (n.cluster.Change == nil || !n.anyLacksRows()) // a migration may be unable to end
	if mayChangeLayout && !isLimitedByDisks && !n.needsRoomForMetadata() {
		list = append(list, n.capacityRemedy())
	}
	if n.hasLargeReserve() {
		add(warning.FreeDiskSpace, fmt.Sprintf("lower data.reserve, which keeps %s free, and restart it",
			phrase.Size(n.fileSystems[0].ConfiguredReserve)))
	}
	for _, fs := range n.fileSystems {
		if fs.SnapshotCommand != "" && (isLimitedByDisks || n.needsRoomForMetadata()) {
			add(warning.FreeDiskSpace, fmt.Sprintf("delete snapshots of the file system at %s, which keep the "+
				"space of deleted data (see `%s`)", fs.MountPoint, fs.SnapshotCommand))
		}
	}
	if text := n.otherFilesRemedy(); text != "" {
		add(warning.FreeDiskSpace, text)
	}
	if !isStalled {
		list = append(list, n.deletionRemedy())
	}

	// A further disk takes only blocks. It does not help if the metadata fills the disk, or if other programs
	// leave no room for the metadata.
	isMostlyMetadata := n.Metadata > n.Used-n.Used/10
	isMetadataCrowdedOut := n.isMetadataAffected && n.isFilledByOthers()
	switch {
	case n.needsRoomForMetadata():
		add(warning.MoveMetadata, "stop it and move its data directory to a larger disk")
	case isLimitedByDisks && (isMostlyMetadata || isMetadataCrowdedOut):
		add(warning.MoveAllData, "stop it, move its data directory and blocks to a larger disk, and assign it a "+
			"higher capacity")
	case isLimitedByDisks:
		add(warning.AddDisk, "add a disk: mount an empty one, and run `granary disk add PATH` on that node with "+
			"its mount point, which also gives the node a higher capacity")
	}

	if mayChangeLayout {
		list = append(list, n.newNodeRemedy())
	}
	return list
}

// capacityRemedy returns the advice to let the node use the free space of its disks.
func (n fullNode) capacityRemedy() remedy {
	a := warning.Action{Kind: warning.RaiseCapacity, Capacity: n.Used + n.DiskFree}
	a.Command = fmt.Sprintf("granary layout assign %.8s --capacity %s", n.ID, formatCapacity(a.Capacity))

	// A second layout would have to wait for the migration to the first one.
	then := " and "
	if len(n.cluster.Nodes) > 1 {
		then = ", do the same for any other node with this warning, and run "
	}
	return remedy{"raise its capacity with " + a.Quoted() + then + applyLayout.Quoted(), a}
}

// newNodeRemedy returns the way to make room with further machines.
func (n fullNode) newNodeRemedy() remedy {
	a := addNode

	// The rows of a bucket stay together, so a further node may take none of them.
	if n.Metadata > n.Used/2 || n.needsRoomForMetadata() || n.disks&membership.NoRoomForRows != 0 {
		a.Kind, a.Zones = warning.ReplaceNode, []string{n.Zone}
		return remedy{fmt.Sprintf("replace it with a larger node in zone %s (%s), then run "+
			"`granary layout remove %.8s` and %s", n.Zone, a.Quoted(), n.ID, applyLayout.Quoted()), a}
	}

	// The layout goes by capacities, and must not leave this node more data than it has room for.
	commands := applyLayout.Quoted()
	if room := n.Used + n.Free; room < n.Capacity-n.Capacity/20 {
		a.Capacity = room
		commands = fmt.Sprintf("`granary layout assign %.8s --capacity %s` and %s", n.ID,
			formatCapacity(room), commands)
	}
	a.Zones = n.zonesToExtend()
	return remedy{fmt.Sprintf("add a node in zone %s (%s), then run %s", strings.Join(a.Zones, " and one in zone "),
		a.Quoted(), commands), a}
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

// addCaveats adds the sentences that follow the remedies.
func (n fullNode) addCaveats(w *health.Warning) {
	if n.cluster.Change != nil {
		w.Remedy += "\nUntil the running migration has finished, no other layout can be applied, and deleting large " +
			"objects frees no space."
	}
	if caveat := n.stagedChangesCaveat(); caveat != "" {
		w.Remedy += caveat
		w.Actions = append(w.Actions, warning.Action{Kind: warning.RevertLayout, Command: "granary layout revert"})
	}
}

// stagedChangesCaveat returns the advice on staged changes that would be applied along with a remedy, or "".
func (n fullNode) stagedChangesCaveat() string {
	if n.isStalled() {
		return "" // no remedy changes the layout
	}

	// The nodes that wait for the switch to three replicas have staged roles, which must not be applied before it.
	var assignments []string
	for _, change := range n.cluster.Pending {
		if n.cluster.Growth != nil && change.From == nil && change.To.IsStorageNode() {
			assignments = append(assignments, fmt.Sprintf("`granary layout assign %s --zone %s --capacity %s`",
				change.Node.Short(), phrase.QuoteForShell(string(change.To.Zone)),
				formatCapacity(int64(change.To.Capacity))))
		}
	}

	switch {
	case len(assignments) > 0:
		return "\nBefore you change the layout, run `granary layout revert`, or the only replica is spread over the " +
			"nodes that have joined. Afterwards, let them wait for three replicas again with " +
			phrase.JoinNames(assignments) + ", and do not apply that."
	case hasDeliberateChanges(n.cluster):
		return "\nLayout changes are already staged, and would be applied too. If `granary layout plan` refuses them " +
			"or warns about them, first discard them with `granary layout revert`."
	}
	return ""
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
func handoverWarnings(c membership.Status, survey health.ClusterSurvey) (list health.Warnings) {
	// A former replica may still have blocks in its repair queue, but nobody needs it to get them. A replica that has
	// missed the migration lacks blocks before it can report any.
	lacking := members.NamesWhere(c, func(n membership.NodeStatus) bool {
		isReplica := n.Partitions > 0 || (c.Before != nil && c.Before.IsStorageNode(n.ID))
		isStraggler := n.Partitions > 0 && c.Change == nil && n.Synced < c.Layout.Number
		return isReplica && (isStraggler || survey.HasMissingBlocks(n) || survey.HasUnconfirmedBlocks(n))
	})
	for _, n := range c.Nodes {
		isLeaving := c.Change != nil && c.Before.IsStorageNode(n.ID) // the migration shows that
		remedy := "keep it online"
		if !n.Connected {
			remedy = "bring it back online"
		}
		if !isLeaving && len(lacking) > 0 && survey.DependsOnFormerReplica(n) {
			list.Add(health.Warning{
				Kind:    warning.NodeStillNeeded,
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
