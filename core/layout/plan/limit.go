package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"granary/core/layout"
	"granary/core/lib/phrase"
	"granary/core/rt"
)

// variantsMax limits the number of nodes that fillWhatIf enlarges individually.
const variantsMax = 50

// fillCapacityLimit sets Report.Limit from the highest failure level that limits capacity.
func (rb *reportBuilder) fillCapacityLimit() {
	level := rb.limitingLevel()
	full, limiting := map[string]bool{}, map[string]bool{}
	for i := range rb.nodeTable.members {
		if c := &rb.nodeTable.members[i]; c.newRole.IsStorageNode() {
			domain := rb.domainName(level, c)
			if rb.bound.HasSurplus(level, c.id) {
				full[domain] = true
			} else {
				limiting[domain] = true
			}
		}
	}
	rb.Limit = CapacityLimit{
		Level:    level.Name,
		Spread:   level.Spread,
		Full:     sortedKeys(full),
		Limiting: sortedKeys(limiting),
	}
	rb.Limit.Text = rb.limitText()
}

// limitingLevel returns the highest failure level that limits the cluster's capacity.
func (rb *reportBuilder) limitingLevel() *layout.LevelBound {
	for i := len(rb.bound.Levels) - 1; i > 0; i-- {
		if l := &rb.bound.Levels[i]; l.Tight {
			return l
		}
	}
	return &rb.bound.Levels[0]
}

// domainName returns the name of the node, zone or region that contains c at level l.
func (rb *reportBuilder) domainName(l *layout.LevelBound, c *nodeChange) string {
	switch l.Name {
	case "zone":
		return string(c.newRole.Zone)
	case "region":
		return c.newRole.Zone.Region()
	}
	return rb.in.nodeName(c.id)
}

// limitText returns one sentence that names the limiting domains and the best remedies.
func (rb *reportBuilder) limitText() string {
	verb := phrase.Agree(int64(len(rb.Limit.Limiting)), "limits", "limit")

	var answers []string
	grown := false
	for _, w := range rb.WhatIf {
		switch {
		case len(w.Nodes) > 0 && !grown:
			grown = true
			answers = append(answers, fmt.Sprintf("%s gives %s", w.Text, formatByteDelta(w.Gain)))
		case w.Gain > 0 && ((w.MinZones > 0 && w.MinZones == rb.Settings.MinZones-1) ||
			(w.MinRegions > 0 && w.MinRegions == rb.Settings.MinRegions-1)):
			answers = append(answers, fmt.Sprintf("dropping to %s would give %s", w.Text, formatBytes(w.Usable)))
		}
	}

	text := formatNames(rb.Limit.Limiting) + " " + verb
	if len(answers) == 0 {
		return text
	}
	return text + ": " + strings.Join(answers, "; ")
}

// fillWhatIf evaluates adding capacity to the limiting nodes, best node first, and changing the minimum
// number of zones and regions.
func (rb *reportBuilder) fillWhatIf() {
	step := rb.capacityStep()
	var limiting []rt.NodeID
	type nodeSize struct {
		zone     layout.ZoneName
		capacity uint64
	}

	seen := map[nodeSize]bool{}
	byName := slices.SortedFunc(slices.Values(rb.nodeTable.members),
		func(a, b nodeChange) int { return cmp.Compare(rb.in.nodeName(a.id), rb.in.nodeName(b.id)) })
	for _, c := range byName {
		kind := nodeSize{c.newRole.Zone, c.newRole.Capacity}
		if c.newRole.IsStorageNode() && rb.bound.MarginalLoss(c.id) > 0 && !seen[kind] {
			seen[kind] = true
			limiting = append(limiting, c.id)
		}
	}

	for _, node := range limiting[:min(len(limiting), variantsMax)] {
		if rb.in.Interrupt() != nil {
			return
		}
		rb.WhatIf = append(rb.WhatIf, rb.evaluateGrowth(step, node))
	}

	slices.SortStableFunc(rb.WhatIf, func(a, b WhatIf) int { return cmp.Compare(b.Gain, a.Gain) })
	if len(rb.WhatIf) > 0 && rb.WhatIf[0].Gain <= 0 {
		rb.WhatIf = slices.Insert(rb.WhatIf, 0, rb.evaluateJointGrowth(step))
	}
	rb.addSpreadVariants()
}

// addSpreadVariants computes the usable capacity with other values of MinZones, and of MinRegions if it
// exceeds 1, and adds the results to Report.WhatIf. It skips values with which the loss of a zone could break
// a write quorum.
func (rb *reportBuilder) addSpreadVariants() {
	s := rb.Settings
	_, zones, _ := layout.CountDomains(rb.in.Roles)

	try := func(w WhatIf, zones, regions int) {
		params := rb.in.Params
		params.MinZones, params.MinRegions = zones, regions
		rb.WhatIf = append(rb.WhatIf, rb.evaluateVariant(w, rb.in.Roles, params))
	}
	setZones := func(n int) { try(WhatIf{Text: phrase.Count(n, "zone"), MinZones: n}, n, rb.in.Params.MinRegions) }

	for n := s.MinZones - 1; n >= max(s.MinRegions, rb.in.Params.WriteQuorum()+1); n-- {
		setZones(n)
	}

	if more := s.MinZones + 1; more <= min(s.Replicas, zones) {
		setZones(more)
	}
	for n := s.MinRegions - 1; n >= 1; n-- {
		try(WhatIf{Text: phrase.Count(n, "region"), MinRegions: n}, s.MinZones, n)
	}
}

// capacityStep returns the capacity that the what-if analysis adds to a node.
func (rb *reportBuilder) capacityStep() uint64 {
	largest := uint64(1)
	for _, n := range rb.Nodes {
		if n.Limits {
			largest = max(largest, n.Capacity)
		}
	}
	step := uint64(1)
	for step <= largest/50 {
		step *= 10
	}
	return step
}

// evaluateVariant completes w with the usable capacity of the modified cluster.
func (rb *reportBuilder) evaluateVariant(w WhatIf, roles []layout.Role, params layout.Params) WhatIf {
	w.Usable = optimalUsable(roles, params)
	w.Gain = saturatingDiff(w.Usable, rb.Usable.Optimum)
	return w
}

// evaluateGrowth evaluates adding step bytes to each of the given nodes.
func (rb *reportBuilder) evaluateGrowth(step uint64, nodes ...rt.NodeID) WhatIf {
	roles := slices.Clone(rb.in.Roles)
	w := WhatIf{Added: step}
	for _, node := range nodes {
		w.Nodes = append(w.Nodes, rb.in.nodeName(node))
		i := slices.IndexFunc(roles, func(r layout.Role) bool { return r.Node == node })
		roles[i].Capacity = min(roles[i].Capacity+step, layout.CapacityMax)
	}
	each := ""
	if len(nodes) > 1 {
		each = "each of "
	}
	w.Text = fmt.Sprintf("+%s on %s%s", formatBytes(step), each, formatNames(w.Nodes))
	if until := rb.bound.Headroom(nodes[0]); len(nodes) == 1 && until != nil {
		w.Until = floorUint64(until)
		w.Then = rb.marginalGainAfter(nodes[0], w.Until+1)
	}
	return rb.evaluateVariant(w, roles, rb.in.Params)
}

// marginalGainAfter returns the usable bytes gained per further byte of a node's capacity, after the given
// number of bytes has been added to it.
func (rb *reportBuilder) marginalGainAfter(node rt.NodeID, added uint64) float64 {
	roles := slices.Clone(rb.in.Roles)
	i := slices.IndexFunc(roles, func(r layout.Role) bool { return r.Node == node })
	if roles[i].Capacity > layout.CapacityMax-min(added, layout.CapacityMax) {
		return 0
	}
	roles[i].Capacity += added
	b, err := layout.NewCapacityBound(roles, rb.in.Params)
	if err != nil {
		rt.Break("plan: no layout exists after enlarging a node: %v", err)
	}
	price, _ := b.MarginalGain(node).Rat().Float64()
	return price
}

// evaluateJointGrowth evaluates adding capacity to the largest node of every limiting domain.
func (rb *reportBuilder) evaluateJointGrowth(step uint64) WhatIf {
	level := rb.limitingLevel()
	largest := map[string]*nodeChange{}
	for i := range rb.nodeTable.members {
		c := &rb.nodeTable.members[i]
		if !c.newRole.IsStorageNode() || rb.bound.HasSurplus(level, c.id) {
			continue
		}
		if old := largest[rb.domainName(level, c)]; old == nil || old.newRole.Capacity < c.newRole.Capacity {
			largest[rb.domainName(level, c)] = c
		}
	}
	var nodes []rt.NodeID
	for _, name := range sortedKeys(largest) {
		nodes = append(nodes, largest[name].id)
	}
	return rb.evaluateGrowth(step, nodes...)
}
