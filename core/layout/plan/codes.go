package plan

import (
	"cmp"
	"fmt"
	"slices"

	"granary/core/layout"
)

const (
	// listedFragmentsMax and listedParityMax bound the codes in Report.Codes. Wider codes are valid, but add
	// little capacity.
	listedFragmentsMax = 8
	listedParityMax    = 3
	// baselineReplicas is the number of full copies with which codes are compared.
	baselineReplicas = 3
	// rebuildShare is the share of each zone's uplink that a rebuild is assumed to get.
	rebuildShare = 0.5
	// slowRebuildSeconds is the rebuild time above which a report warns.
	slowRebuildSeconds = 30 * 24 * 3600
)

// CodeOption describes the cluster with one erasure code, or with three full copies.
type CodeOption struct {
	// Code is "k+m", or "none" for three full copies.
	Code string `json:"code"`
	// Usable is the optimal usable capacity if all data uses the code, and Standard if none of it does.
	Usable   uint64 `json:"usable_bytes"`
	Standard uint64 `json:"standard_bytes"`
	// Spare is the number of further replicas that a partition may lose after the loss of a zone. It is negative if
	// the loss of a zone can destroy data.
	Spare int `json:"spare"`
	// RebuildBytes is the most data that must be transferred to rebuild one full node.
	RebuildBytes uint64 `json:"rebuild_bytes"`
	// RebuildSeconds is the duration of the slowest such rebuild if it gets half of the other zones' uplinks. It is
	// absent if their bandwidth is unknown, or if there are too few zones for one replica in each.
	RebuildSeconds *float64 `json:"rebuild_seconds,omitempty"`
	Chosen         bool     `json:"chosen"` // whether the planned layout uses this option
}

// zoneResources holds the figures of a zone that determine the duration of a rebuild.
type zoneResources struct {
	largestNode uint64 // bytes
	uplink      uint64 // bytes per second; 0 if unknown
}

// fillCodes sets Report.Codes: three full copies, each code that has one fragment per zone, and the planned code.
func (rb *reportBuilder) fillCodes() {
	zones, planned := rb.zonesByUplink(), rb.in.Params
	option := func(data, replicas int) layout.Params {
		p := planned
		p.Data = data
		p.Replicas = replicas
		p.MinZones = 0
		p.MinRegions = min(p.MinRegions, replicas)
		return p
	}

	var options []layout.Params
	if len(zones) >= baselineReplicas || planned.HasCode() {
		options = append(options, option(0, baselineReplicas))
	}

	for n := baselineReplicas; n <= min(len(zones), listedFragmentsMax); n++ {
		for parity := 1; parity <= min(n/2, listedParityMax); parity++ {
			options = append(options, option(n-parity, n))
		}
	}

	chosen := slices.IndexFunc(options, func(p layout.Params) bool {
		return p.CodeName() == planned.CodeName() && p.Replicas == planned.Replicas
	})
	if chosen < 0 && planned.HasCode() {
		chosen, options = len(options), append(options, planned)
	}

	for i, p := range options {
		perZone := p.Replicas - min(p.Replicas, len(zones)) + 1
		if i == chosen {
			p, perZone = planned, maxReplicasPerZone(rb.Next)
		}
		data, standard := max(1, p.Data), optimalUsable(rb.in.Roles, p)
		o := CodeOption{
			Code:     cmp.Or(p.CodeName(), layout.NoCode),
			Standard: standard,
			Chosen:   i == chosen,
			Usable:   layout.SaturatingMul(standard, uint64(data)),
			Spare:    p.Replicas - data - perZone,
		}
		o.estimateRebuild(zones, data, len(zones) >= p.Replicas)
		rb.Codes = append(rb.Codes, o)
	}
}

// zonesByUplink returns the zones that have storage nodes, fastest uplink first. The nodes of a zone are assumed to
// share its uplink.
func (rb *reportBuilder) zonesByUplink() []zoneResources {
	byName := map[layout.ZoneName]zoneResources{}
	for _, r := range rb.in.Roles {
		if r.IsStorageNode() {
			z := byName[r.Zone]
			uplink := max(z.uplink, rb.in.bandwidthOf(r.Node))
			byName[r.Zone] = zoneResources{max(z.largestNode, r.Capacity), uplink}
		}
	}
	var zones []zoneResources
	for _, name := range sortedKeys(byName) {
		zones = append(zones, byName[name])
	}
	slices.SortStableFunc(zones, func(a, b zoneResources) int { return cmp.Compare(b.uplink, a.uplink) })
	return zones
}

// estimateRebuild sets RebuildBytes and, if timed is set and all uplinks are known, RebuildSeconds. Each byte of
// the lost node is computed from one byte of each of data other zones. The fastest zones can therefore send no more
// than the node held, and the others share the remainder.
func (o *CodeOption) estimateRebuild(zones []zoneResources, data int, timed bool) {
	timed = timed && zones[len(zones)-1].uplink > 0
	total, seconds := 0.0, 0.0
	for _, z := range zones {
		total += float64(z.uplink)
	}

	for lost, z := range zones {
		held := min(z.largestNode, o.Standard)
		o.RebuildBytes = max(o.RebuildBytes, layout.SaturatingMul(held, uint64(data)))
		rate, remaining := total-float64(z.uplink), data
		for i := 0; timed && remaining > 0; i++ {
			if i != lost {
				seconds = max(seconds, ratio(float64(remaining)*float64(held), rate*rebuildShare))
				rate, remaining = rate-float64(zones[i].uplink), remaining-1
			}
		}
	}

	if timed {
		o.RebuildSeconds = &seconds
	}
}

// maxReplicasPerZone returns the largest number of replicas that any partition has in one zone.
func maxReplicasPerZone(v *layout.Version) (most int) {
	for p := range layout.Partition(v.Params.Partitions) {
		most = max(most, v.MaxReplicasPerZone(p))
	}
	return most
}

// keepsDataWithoutAnyZone reports whether every block still has a copy, or enough fragments, after the loss of a zone.
func keepsDataWithoutAnyZone(v *layout.Version) bool {
	return v.Params.Replicas-maxReplicasPerZone(v) >= max(1, v.Params.Data)
}

// CheckDurability returns the warning that an operator must confirm before using the erasure code of p, given that
// a zone may hold up to perZone fragments of a block. It returns nil if p has no code, or if a fragment is still to
// spare after the loss of a zone.
func CheckDurability(p layout.Params, perZone int) []Notice {
	switch {
	case !p.HasCode() || perZone < p.Parity():
		return nil
	case perZone == p.Parity():
		return []Notice{{
			Code:    NoSpareFragment,
			Confirm: true,
			Text: fmt.Sprintf("with the code %s, after the loss of a zone, one more fault loses erasure-coded data: "+
				"it is about as durable as two copies", p.CodeName()),
			Remedy: "use it for data that also exists elsewhere, or choose a code such as 2+2 in four zones",
		}}
	}
	return []Notice{{
		Code:    ZoneLossDestroysData,
		Confirm: true,
		Text: fmt.Sprintf("a zone may hold %d fragments of a block, but the code %s tolerates the loss of only %d: "+
			"losing that zone destroys erasure-coded data", perZone, p.CodeName(), p.Parity()),
		Remedy: fmt.Sprintf("spread each partition over %d zones", p.Replicas),
	}}
}

// warnAboutCode adds the warnings about the planned erasure code. A risk that the live layout has with the same
// code has been accepted before, and needs no second confirmation. A new code that gives up the survival of a zone is
// refused. Keeping a code never is, because a cluster that has lost a zone must be able to rebuild in the others.
func (rb *reportBuilder) warnAboutCode() {
	prev, p := rb.in.Previous, rb.Next.Params
	rb.warnCodeChange()
	if !p.HasCode() {
		return
	}

	perZone := maxReplicasPerZone(rb.Next)
	isNewCode := prev != nil && prev.Params.CodeName() != p.CodeName()
	switch {
	case isNewCode && keepsDataWithoutAnyZone(prev) && !keepsDataWithoutAnyZone(rb.Next):
		refusal := CheckDurability(p, perZone)[0]
		refusal.Confirm = false
		refusal.Remedy += ", or choose a code with no more fragments than there are zones"
		rb.Refusals = append(rb.Refusals, refusal)
	case prev == nil || isNewCode || perZone > maxReplicasPerZone(prev):
		rb.Warnings = append(rb.Warnings, CheckDurability(p, perZone)...)
	}

	chosen := rb.Codes[slices.IndexFunc(rb.Codes, func(o CodeOption) bool { return o.Chosen })]
	if s := chosen.RebuildSeconds; s != nil && *s > slowRebuildSeconds {
		rb.addWarning(SlowRebuild, "use smaller nodes, faster uplinks or a code with more parity fragments",
			"rebuilding a full node transfers up to %s and takes about %s, during which its data has less redundancy",
			formatBytes(chosen.RebuildBytes), formatSeconds(*s))
	}
	if copies := rb.Codes[0].Usable; chosen.Usable < copies {
		rb.addWarning(BelowThreeCopies, "choose a code with fewer fragments, or enlarge the smallest zones",
			"the code %s makes %s usable, less than the %s of three full copies", chosen.Code,
			formatBytes(chosen.Usable), formatBytes(copies))
	}
}

// warnCodeChange checks the free space for a change of k, including the removal of the code. Nodes that stay in a
// partition then replace each fragment with a full copy, which is k times as large. The share of the data that is
// erasure-coded is not known, so the worst case needs confirmation but is not refused.
func (rb *reportBuilder) warnCodeChange() {
	prev := rb.in.Previous
	if prev == nil || !prev.Params.HasCode() || prev.Params.Data == rb.Next.Params.Data {
		return
	}

	var tight []string
	for _, c := range rb.nodeTable.members {
		staying := (c.bytesAfter - c.rowsAfter) - (c.bytesIncoming - c.rowsIncoming) // rows are never coded
		growth := layout.SaturatingMul(staying, uint64(prev.Params.Data-1))
		if used := c.bytesBefore + c.bytesIncoming; growth > c.newRole.Capacity-min(used, c.newRole.Capacity) {
			tight = append(tight, rb.in.nodeName(c.id))
		}
	}

	text := fmt.Sprintf("leaving the code %s replaces every fragment with a full copy, which is %d times as large",
		prev.Params.CodeName(), prev.Params.Data)
	if len(tight) == 0 {
		rb.addWarning(FragmentsExpand, "", "%s; the migration estimate does not include this", text)
		return
	}

	rb.requireConfirmation(NoSpaceForCopies, "add capacity or delete data first, unless little of it is erasure-coded",
		"%s; if all data is erasure-coded, %s will run out of space, and the migration cannot finish", text,
		formatNames(tight))
}

// writeCodes writes the table of possible erasure codes.
func (w *textWriter) writeCodes(r *Report) {
	rows := []string{"code\tusable\tafter a zone is lost\trebuild of a full node\t"}
	for _, o := range r.Codes {
		name := o.Code
		spare := fmt.Sprintf("%d to spare", o.Spare)
		rebuild := formatBytes(o.RebuildBytes)
		chosen := ""
		if o.Code == layout.NoCode {
			name = "3 copies"
		}
		if o.Spare < 0 {
			spare = "data is lost"
		}
		if o.RebuildSeconds != nil {
			rebuild += " in " + formatSeconds(*o.RebuildSeconds)
		}
		if o.Chosen {
			chosen = "chosen"
		}
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%s\t%s", name, formatBytes(o.Usable), spare, rebuild, chosen))
	}
	w.writeSection(rows)
}
