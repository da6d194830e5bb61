package plan

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/lib/phrase"
	"granary/core/rt"
)

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }

// addWarning adds a warning that needs no confirmation.
func (rb *reportBuilder) addWarning(code NoticeCode, remedy, format string, args ...any) {
	rb.Warnings = append(rb.Warnings, Notice{Code: code, Text: fmt.Sprintf(format, args...), Remedy: remedy})
}

// requireConfirmation adds a warning that the operator must confirm.
func (rb *reportBuilder) requireConfirmation(code NoticeCode, remedy, format string, args ...any) {
	rb.addWarning(code, remedy, format, args...)
	rb.Warnings[len(rb.Warnings)-1].Confirm = true
}

// refusalsFor converts an error from layout.Assign into refusal notices.
func refusalsFor(roles []layout.Role, p layout.Params, err error) []Notice {
	storing := 0
	zones := map[string]bool{}
	regions := map[string]bool{}
	for _, r := range roles {
		if r.IsStorageNode() {
			storing++
			zones[string(r.Zone)] = true
			regions[r.Zone.Region()] = true
		}
	}

	refuse := func(code NoticeCode, remedy, format string, args ...any) []Notice {
		return []Notice{{Code: code, Text: fmt.Sprintf(format, args...), Remedy: remedy}}
	}
	switch {
	case errors.Is(err, layout.ErrTooFewNodes) && p.HasCode():
		return refuse(TooFewNodes, "add nodes with capacity, or choose a code with fewer fragments",
			"%s, %d needed for the code %s", phrase.Count(storing, "storage node"), p.Replicas, p.CodeName())
	case errors.Is(err, layout.ErrTooFewNodes):
		return refuse(TooFewNodes, "add nodes with capacity, or lower the number of replicas",
			"%s, %d needed for %d replicas", phrase.Count(storing, "storage node"), p.Replicas, p.Replicas)
	case errors.Is(err, layout.ErrTooFewZones) && len(regions) < p.MinRegions:
		return refuse(TooFewRegions, "add a node in another region (the part of the zone name before the "+
			"slash), or lower the minimum number of regions", "storage nodes in %s (%s), %d needed",
			phrase.Count(len(regions), "region"), formatNames(sortedKeys(regions)), p.MinRegions)
	case errors.Is(err, layout.ErrTooFewZones):
		return refuse(TooFewZones, "add a node in another zone, or lower the minimum number of zones",
			"storage nodes in %s (%s), %d needed", phrase.Count(len(zones), "zone"),
			formatNames(sortedKeys(zones)), p.MinZones)
	case errors.Is(err, layout.ErrCapacity):
		return refuse(TooLittleCapacity, "capacities are in bytes: check their units",
			"%s cannot hold %d replicas of %d partitions of one byte in %s", phrase.Count(storing, "storage node"),
			p.Replicas, p.Partitions, phrase.Count(minZones(roles, p), "zone"))
	case errors.Is(err, layout.ErrParams):
		var all []Notice
		for line := range strings.SplitSeq(err.Error(), "\n") {
			all = append(all, refuse(InvalidParameter, "correct the value", "%s",
				strings.TrimPrefix(line, "layout: "))...)
		}
		return all
	}
	rt.Break("plan: unexpected kind of error: %v", err)
	return nil
}

// fillFaultTolerance records the fault tolerance of the new and the live layout. If the new layout is less fault
// tolerant, it requires confirmation and returns true.
func (rb *reportBuilder) fillFaultTolerance() (lessSafe bool) {
	after := outage.ForLayout(rb.Next).FaultTolerance()
	rb.Survives = after.Text(rb.in.nodeName)
	if rb.in.Previous == nil {
		return false
	}
	before := outage.ForLayout(rb.in.Previous).FaultTolerance()
	rb.SurvivesBefore = before.Text(rb.in.nodeName)
	if !after.WorseThan(before) {
		return false
	}
	rb.requireConfirmation(FaultToleranceReduced, "keep the current number of replicas and zones",
		"the cluster will survive the loss of %s. Now it survives the loss of %s", rb.Survives, rb.SurvivesBefore)
	return true
}

// fillWarnings adds the warnings about reduced fault tolerance or capacity, lost encryption, unused capacity,
// partition sizes, free space and offline nodes.
func (rb *reportBuilder) fillWarnings() {
	lessSafe := rb.fillFaultTolerance()
	if rb.in.Previous != nil {
		rb.warnRegressions(lessSafe)
		rb.warnUnencrypted()
	}
	rb.Warnings = append(rb.Warnings, rb.in.CheckCapacities(rb.Next.Roles)...)
	rb.warnAboutCode()
	rb.warnUnusedCapacity()
	rb.warnCoarsePartitions()
	rb.warnFreeSpace()
	rb.checkMetadataRoom()
	rb.warnUnmeasuredMetadata()
	rb.warnOfflineNodes()
}

// warnRegressions warns about reduced capacity, spread or replication compared with the live version. The
// warning about fewer zones is omitted if lessSafe is set, because the FaultToleranceReduced warning covers it.
func (rb *reportBuilder) warnRegressions(lessSafe bool) {
	u, s := rb.Usable, rb.Settings
	if rounding := uint64(rb.Next.Params.Partitions); (rb.Next.Split == 0 && u.After < u.Before) ||
		u.After+rounding < u.Before { // splitting an odd partition size loses a byte
		rb.requireConfirmation(UsableCapacityReduced, "add capacity to the limiting zones or nodes, or remove less",
			"usable capacity falls from %s to %s", formatBytes(u.Before), formatBytes(u.After))
	}
	if s.MinZones < s.MinZonesBefore && !lessSafe {
		rb.requireConfirmation(SpreadReduced, "keep storage nodes in the current number of zones",
			"each partition will span %s instead of %d", phrase.Count(s.MinZones, "zone"), s.MinZonesBefore)
	}
	if s.MinRegions < s.MinRegionsBefore {
		rb.requireConfirmation(SpreadReduced, "keep the current minimum number of regions",
			"each partition will span %s instead of %d", phrase.Count(s.MinRegions, "region"), s.MinRegionsBefore)
	}

	if before := rb.in.Previous.Params.Replicas; s.Replicas < before {
		rb.requireConfirmation(ReplicasReduced, "", "each partition will have %s instead of %d",
			phrase.Count(s.Replicas, "replica"), before)
	}
}

// warnUnencrypted warns if a fully encrypted cluster would store data on a node without encryption at rest,
// which clients may rely on.
func (rb *reportBuilder) warnUnencrypted() {
	plain := func(id rt.NodeID) bool { return !slices.Contains(rb.in.Encrypted, id) }
	before, after := rb.in.Previous.StorageNodes(), rb.Next.StorageNodes()
	if i := slices.IndexFunc(after, plain); i >= 0 && !slices.ContainsFunc(before, plain) {
		rb.requireConfirmation(UnencryptedNode, "configure an encryption key on every storage node first",
			"all data is encrypted now, but node %s will store it without encryption, and requests that require "+
				"encryption will be denied", rb.in.nodeName(after[i]))
	}
}

// warnUnusedCapacity warns about added capacity that does not increase the usable capacity.
func (rb *reportBuilder) warnUnusedCapacity() {
	for _, n := range rb.Nodes {
		switch {
		case n.Added && n.Capacity > 0 && n.After == 0 && rb.in.Previous != nil:
			remedy := "add the capacity where it is the limit: " + formatNames(rb.Limit.Limiting)
			for _, old := range rb.Nodes {
				if old.Down && old.After > 0 && old.Zone == n.Zone {
					remedy = "if it replaces the offline node in that zone, first run granary layout remove " + old.Name
				}
			}
			rb.requireConfirmation(IdleNode, remedy, "%s adds %s to %s but gets no partition", n.Name,
				formatBytes(n.Capacity), n.Zone)
		case !n.Added && n.Capacity > n.CapacityBefore && !n.Limits && rb.Usable.After <= rb.Usable.Before:
			rb.addWarning(IdleCapacity, "add the capacity where it is the limit: "+formatNames(rb.Limit.Limiting),
				"%s grows by %s, but usable capacity does not increase", n.Name,
				formatBytes(n.Capacity-n.CapacityBefore))
		}
	}
}

// warnCoarsePartitions warns about nodes that are smaller than one partition, and about a partition count that is too
// low.
func (rb *reportBuilder) warnCoarsePartitions() {
	var small []string
	for _, n := range rb.Nodes {
		if n.TooSmall {
			small = append(small, n.Name)
		}
	}

	s, u := rb.Settings, rb.Usable
	if len(small) > 0 {
		rb.addWarning(TooSmall, "enlarge them, make them gateways, or use more partitions",
			"these nodes are smaller than one partition of %s and store no data: %s", formatBytes(u.PartitionSize),
			formatNames(small))
	}
	if s.Partitions < s.PartitionsAdvised && u.Advised > u.Optimum {
		remedy := fmt.Sprintf("set the partitions to %d: this alone moves no data", s.PartitionsAdvised)
		rb.addWarning(FewPartitions, remedy, "%d partitions lose %s to rounding; with %d, %s would be usable",
			s.Partitions, formatPercent(u.Rounding), s.PartitionsAdvised, formatBytes(u.Advised))
	}
	if rb.Next.Split > 0 && u.Optimum > u.After {
		rb.addWarning(SplitOnly, "the next layout change or a rebalance will use the finer partitions",
			"partitions are split in place; a table optimized for %d partitions would make %s more usable",
			s.Partitions, formatBytes(u.Optimum-u.After))
	}
}

// warnFreeSpace compares the data currently in each node's partitions with the node's capacity.
func (rb *reportBuilder) warnFreeSpace() {
	for i := range rb.nodeTable.members {
		c := &rb.nodeTable.members[i]
		name, capacity := rb.in.nodeName(c.id), formatBytes(c.newRole.Capacity)

		// Rows are only estimated, and those of a full node exceed its capacity a little. Such a node must still be
		// replaceable by one of the same size, because no deletion frees space while it is dead.
		var tolerated uint64
		if c.bytesIncoming > 0 { // the second case then asks for a confirmation
			tolerated = min(c.rowsAfter, c.newRole.Capacity/10)
		}
		getsFuller := c.bytesAfter > c.bytesBefore || c.newRole.Capacity < c.oldRole.Capacity
		switch {
		case c.bytesAfter-tolerated > c.newRole.Capacity && getsFuller:
			rb.Refusals = append(rb.Refusals, Notice{
				Code:   InsufficientSpace,
				Remedy: "add capacity, or delete data first",
				Text: fmt.Sprintf("%s would hold %s at current partition sizes, %s more than its %s", name,
					formatBytes(c.bytesAfter), formatBytes(c.bytesAfter-c.newRole.Capacity), capacity),
			})
		case c.bytesIncoming > 0 && c.bytesBefore+c.bytesIncoming > c.newRole.Capacity:
			rb.requireConfirmation(LowMigrationSpace, "let the node drop partitions before it receives new ones",
				"%s holds %s and receives %s, together %s more than its %s", name, formatBytes(c.bytesBefore),
				formatBytes(c.bytesIncoming), formatBytes(c.bytesBefore+c.bytesIncoming-c.newRole.Capacity), capacity)
		}
	}

	// In an almost empty cluster, the partition of any bucket is far above the mean.
	g := rb.Migration
	isSignificant := g.PartitionMax > rb.Next.Size/unevenThreshold
	if isSignificant && g.PartitionMax > unevenThreshold*g.PartitionMean {
		rb.addWarning(UnevenPartitions, "", "the largest partition holds %s, the mean is %s: nodes fill unevenly",
			formatBytes(g.PartitionMax), formatBytes(g.PartitionMean))
	}
}

// unevenThreshold is the ratio of the largest to the mean partition size above which the report warns.
const unevenThreshold = 4

// warnOfflineNodes warns about moves to offline nodes and moves that have no online source.
func (rb *reportBuilder) warnOfflineNodes() {
	var gaining []string
	for _, n := range rb.Nodes {
		if n.Down && n.Gained > 0 {
			gaining = append(gaining, n.Name)
		}
	}

	if len(gaining) > 0 {
		rb.requireConfirmation(TargetOffline, "wait until they are back online, or remove them",
			"partitions are assigned to nodes that are down: %s", formatNames(gaining))
	}

	lost := 0
	for _, mv := range rb.moves {
		if len(mv.sources) < mv.needed {
			lost++
		}
	}

	switch {
	case lost == 0:
	case rb.in.Previous.Params.HasCode():
		rb.requireConfirmation(SourcesOffline, "bring the nodes that store them back online",
			"%s cannot be rebuilt because fewer than %d of the nodes that store their fragments are up",
			phrase.Count(lost, "replica"), rb.in.Previous.Params.Data)
	default:
		rb.requireConfirmation(SourcesOffline, "bring one of the nodes that store them back online",
			"%s cannot be copied because every node that stores them is down", phrase.Count(lost, "replica"))
	}
}
