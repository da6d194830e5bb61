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
	"granary/core/rt"
)

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }

// addWarning adds a warning that needs no confirmation.
func (m *reportBuilder) addWarning(code NoticeCode, remedy, format string, args ...any) {
	m.Warnings = append(m.Warnings, Notice{Code: code, Text: fmt.Sprintf(format, args...), Remedy: remedy})
}

// requireConfirmation adds a warning that the operator must confirm.
func (m *reportBuilder) requireConfirmation(code NoticeCode, remedy, format string, args ...any) {
	m.addWarning(code, remedy, format, args...)
	m.Warnings[len(m.Warnings)-1].Confirm = true
}

// refusalsFor converts an error from layout.Assign into refusal notices.
func refusalsFor(roles []layout.Role, p layout.Params, err error) []Notice {
	storing, zones, regions := 0, map[string]bool{}, map[string]bool{}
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
			"%s, %d needed for the code %s", plural(storing, "storage node"), p.Replicas, p.CodeName())
	case errors.Is(err, layout.ErrTooFewNodes):
		return refuse(TooFewNodes, "add nodes with capacity, or lower the number of replicas",
			"%s, %d needed for %d replicas", plural(storing, "storage node"), p.Replicas, p.Replicas)
	case errors.Is(err, layout.ErrTooFewZones) && len(regions) < p.MinRegions:
		return refuse(TooFewRegions, "add a node in another region (the part of the zone name before the "+
			"slash), or lower the minimum number of regions", "storage nodes in %s (%s), %d needed",
			plural(len(regions), "region"), formatNames(sortedKeys(regions)), p.MinRegions)
	case errors.Is(err, layout.ErrTooFewZones):
		return refuse(TooFewZones, "add a node in another zone, or lower the minimum number of zones",
			"storage nodes in %s (%s), %d needed", plural(len(zones), "zone"),
			formatNames(sortedKeys(zones)), p.MinZones)
	case errors.Is(err, layout.ErrCapacity):
		return refuse(TooLittleCapacity, "capacities are in bytes: check their units",
			"%s cannot hold %d replicas of %d partitions of one byte in %s", plural(storing, "storage node"),
			p.Replicas, p.Partitions, plural(minZones(roles, p), "zone"))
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
func (m *reportBuilder) fillFaultTolerance() (lessSafe bool) {
	after := outage.ForLayout(m.Next).FaultTolerance()
	m.Survives = after.Text(m.in.nodeName)
	if m.in.Previous == nil {
		return false
	}
	before := outage.ForLayout(m.in.Previous).FaultTolerance()
	m.SurvivesBefore = before.Text(m.in.nodeName)
	if !after.WorseThan(before) {
		return false
	}
	m.requireConfirmation(FaultToleranceReduced, "keep the current number of replicas and zones",
		"the cluster will survive the loss of %s. Now it survives the loss of %s", m.Survives, m.SurvivesBefore)
	return true
}

// fillWarnings adds the warnings about reduced fault tolerance or capacity, lost encryption, unused capacity,
// partition sizes, free space and offline nodes.
func (m *reportBuilder) fillWarnings() {
	lessSafe := m.fillFaultTolerance()
	if m.in.Previous != nil {
		m.warnRegressions(lessSafe)
		m.warnUnencrypted()
	}
	m.Warnings = append(m.Warnings, m.in.CheckCapacities(m.Next.Roles)...)
	m.warnAboutCode()
	m.warnUnusedCapacity()
	m.warnCoarsePartitions()
	m.warnFreeSpace()
	m.warnOfflineNodes()
}

// warnRegressions warns about reduced capacity, spread or replication compared with the live version. The
// warning about fewer zones is omitted if lessSafe is set, because the FaultToleranceReduced warning covers it.
func (m *reportBuilder) warnRegressions(lessSafe bool) {
	u, s := m.Usable, m.Settings
	if rounding := uint64(m.Next.Params.Partitions); m.Next.Split == 0 && u.After < u.Before ||
		u.After+rounding < u.Before { // splitting an odd partition size loses a byte
		m.requireConfirmation(UsableCapacityReduced, "add capacity to the limiting zones or nodes, or remove less",
			"usable capacity falls from %s to %s", formatBytes(u.Before), formatBytes(u.After))
	}
	if s.MinZones < s.MinZonesBefore && !lessSafe {
		m.requireConfirmation(SpreadReduced, "keep storage nodes in the current number of zones",
			"each partition will span %s instead of %d", plural(s.MinZones, "zone"), s.MinZonesBefore)
	}
	if s.MinRegions < s.MinRegionsBefore {
		m.requireConfirmation(SpreadReduced, "keep the current minimum number of regions",
			"each partition will span %s instead of %d", plural(s.MinRegions, "region"), s.MinRegionsBefore)
	}

	if before := m.in.Previous.Params.Replicas; s.Replicas < before {
		m.requireConfirmation(ReplicasReduced, "", "each partition will have %s instead of %d",
			plural(s.Replicas, "replica"), before)
	}
}

// warnUnencrypted warns if a fully encrypted cluster would store data on a node without encryption at rest,
// which clients may rely on.
func (m *reportBuilder) warnUnencrypted() {
	plain := func(id rt.NodeID) bool { return !slices.Contains(m.in.Encrypted, id) }
	before, after := m.in.Previous.StorageNodes(), m.Next.StorageNodes()
	if i := slices.IndexFunc(after, plain); i >= 0 && !slices.ContainsFunc(before, plain) {
		m.requireConfirmation(UnencryptedNode, "configure an encryption key on every storage node first",
			"all data is encrypted now, but node %s will store it without encryption, and requests that require "+
				"encryption will be denied", m.in.nodeName(after[i]))
	}
}

// warnUnusedCapacity warns about added capacity that does not increase the usable capacity.
func (m *reportBuilder) warnUnusedCapacity() {
	for _, n := range m.Nodes {
		switch {
		case n.Added && n.Capacity > 0 && n.After == 0 && m.in.Previous != nil:
			m.requireConfirmation(IdleNode, "add the capacity where it is the limit: "+formatNames(m.Limit.Limiting),
				"%s adds %s to %s but gets no partition", n.Name, formatBytes(n.Capacity), n.Zone)
		case !n.Added && n.Capacity > n.CapacityBefore && !n.Limits && m.Usable.After <= m.Usable.Before:
			m.addWarning(IdleCapacity, "add the capacity where it is the limit: "+formatNames(m.Limit.Limiting),
				"%s grows by %s, but usable capacity does not increase", n.Name,
				formatBytes(n.Capacity-n.CapacityBefore))
		}
	}
}

// warnCoarsePartitions warns about nodes that are smaller than one partition, and about a partition count that is too
// low.
func (m *reportBuilder) warnCoarsePartitions() {
	var small []string
	for _, n := range m.Nodes {
		if n.TooSmall {
			small = append(small, n.Name)
		}
	}

	s, u := m.Settings, m.Usable
	if len(small) > 0 {
		m.addWarning(TooSmall, "enlarge them, make them gateways, or use more partitions",
			"these nodes are smaller than one partition of %s and store no data: %s", formatBytes(u.PartitionSize),
			formatNames(small))
	}
	if s.Partitions < s.PartitionsAdvised && u.Advised > u.Optimum {
		remedy := fmt.Sprintf("set the partitions to %d: this alone moves no data", s.PartitionsAdvised)
		m.addWarning(FewPartitions, remedy, "%d partitions lose %s to rounding; with %d, %s would be usable",
			s.Partitions, formatPercent(u.Rounding), s.PartitionsAdvised, formatBytes(u.Advised))
	}
	if m.Next.Split > 0 && u.Optimum > u.After {
		m.addWarning(SplitOnly, "the next layout change or a rebalance will use the finer partitions",
			"partitions are split in place; a table optimized for %d partitions would make %s more usable",
			s.Partitions, formatBytes(u.Optimum-u.After))
	}
}

// warnFreeSpace compares the data currently in each node's partitions with the node's capacity.
func (m *reportBuilder) warnFreeSpace() {
	for i := range m.nodeTable.members {
		c := &m.nodeTable.members[i]
		name, capacity := m.in.nodeName(c.id), formatBytes(c.newRole.Capacity)
		switch {
		case c.bytesAfter > c.newRole.Capacity && (c.bytesAfter > c.bytesBefore ||
			c.newRole.Capacity < c.oldRole.Capacity):
			m.Refusals = append(m.Refusals, Notice{Code: InsufficientSpace,
				Remedy: "add capacity, or delete data first",
				Text: fmt.Sprintf("%s would hold %s at current partition sizes, %s more than its %s", name,
					formatBytes(c.bytesAfter), formatBytes(c.bytesAfter-c.newRole.Capacity), capacity)})
		case c.bytesIncoming > 0 && c.bytesBefore+c.bytesIncoming > c.newRole.Capacity:
			m.requireConfirmation(LowMigrationSpace, "let the node drop partitions before it receives new ones",
				"%s holds %s and receives %s, together %s more than its %s", name, formatBytes(c.bytesBefore),
				formatBytes(c.bytesIncoming), formatBytes(c.bytesBefore+c.bytesIncoming-c.newRole.Capacity), capacity)
		}
	}

	if g := m.Migration; g.PartitionMax > unevenThreshold*g.PartitionMean {
		m.addWarning(UnevenPartitions, "", "the largest partition holds %s, the mean is %s: nodes fill unevenly",
			formatBytes(g.PartitionMax), formatBytes(g.PartitionMean))
	}
}

// unevenThreshold is the ratio of the largest to the mean partition size above which the report warns.
const unevenThreshold = 4

// warnOfflineNodes warns about moves to offline nodes and moves that have no online source.
func (m *reportBuilder) warnOfflineNodes() {
	var gaining []string
	for _, n := range m.Nodes {
		if n.Down && n.Gained > 0 {
			gaining = append(gaining, n.Name)
		}
	}

	if len(gaining) > 0 {
		m.requireConfirmation(TargetOffline, "wait until they are back online, or remove them",
			"partitions are assigned to nodes that are down: %s", formatNames(gaining))
	}

	lost := 0
	for _, mv := range m.moves {
		if len(mv.sources) < mv.needed {
			lost++
		}
	}

	switch {
	case lost == 0:
	case m.in.Previous.Params.HasCode():
		m.requireConfirmation(SourcesOffline, "bring the nodes that store them back online",
			"%s cannot be rebuilt because fewer than %d of the nodes that store their fragments are up",
			plural(lost, "replica"), m.in.Previous.Params.Data)
	default:
		m.requireConfirmation(SourcesOffline, "bring one of the nodes that store them back online",
			"%s cannot be copied because every node that stores them is down", plural(lost, "replica"))
	}
}
