package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"granary/core/layout"
	"granary/core/rt"
)

// variantsMax limits the number of nodes that fillWhatIf enlarges individually.
const variantsMax = 50

// fillCapacityLimit sets Report.Limit from the highest failure level that limits capacity.
func (m *reportBuilder) fillCapacityLimit() {
	level := m.limitingLevel()
	full, limiting := map[string]bool{}, map[string]bool{}
	for i := range m.nodeTable.members {
		if c := &m.nodeTable.members[i]; c.newRole.IsStorageNode() {
			domain := m.domainName(level, c)
			if m.bound.HasSurplus(level, c.id) {
				full[domain] = true
			} else {
				limiting[domain] = true
			}
		}
	}
	m.Limit = CapacityLimit{Level: level.Name, Spread: level.Spread, Full: sortedKeys(full),
		Limiting: sortedKeys(limiting)}
	m.Limit.Text = m.limitText()
}

// limitingLevel returns the highest failure level that limits the cluster's capacity.
func (m *reportBuilder) limitingLevel() *layout.LevelBound {
	for i := len(m.bound.Levels) - 1; i > 0; i-- {
		if l := &m.bound.Levels[i]; l.Tight {
			return l
		}
	}
	return &m.bound.Levels[0]
}

// domainName returns the name of the node, zone or region that contains c at level l.
func (m *reportBuilder) domainName(l *layout.LevelBound, c *nodeChange) string {
	switch l.Name {
	case "zone":
		return string(c.newRole.Zone)
	case "region":
		return c.newRole.Zone.Region()
	}
	return m.in.nodeName(c.id)
}

// limitText returns one sentence that names the limiting domains and the best remedies.
func (m *reportBuilder) limitText() string {
	verb := "limits"
	if len(m.Limit.Limiting) > 1 {
		verb = "limit"
	}

	var answers []string
	grown := false
	for _, w := range m.WhatIf {
		switch {
		case len(w.Nodes) > 0 && !grown:
			grown = true
			answers = append(answers, fmt.Sprintf("%s gives %s", w.Text, formatByteDelta(w.Gain)))
		case w.Gain > 0 && (w.MinZones > 0 && w.MinZones == m.Settings.MinZones-1 ||
			w.MinRegions > 0 && w.MinRegions == m.Settings.MinRegions-1):
			answers = append(answers, fmt.Sprintf("dropping to %s would give %s", w.Text, formatBytes(w.Usable)))
		}
	}

	text := formatNames(m.Limit.Limiting) + " " + verb
	if len(answers) == 0 {
		return text
	}
	return text + ": " + strings.Join(answers, "; ")
}

// fillWhatIf evaluates adding capacity to the limiting nodes, best node first, and changing the minimum
// number of zones and regions.
func (m *reportBuilder) fillWhatIf() {
	step := m.capacityStep()
	var limiting []*nodeChange
	type nodeSize struct {
		zone     layout.ZoneName
		capacity uint64
	}

	seen := map[nodeSize]bool{}
	byName := make([]*nodeChange, 0, len(m.nodeTable.members))
	for i := range m.nodeTable.members {
		byName = append(byName, &m.nodeTable.members[i])
	}

	slices.SortFunc(byName, func(a, b *nodeChange) int { return cmp.Compare(m.in.nodeName(a.id), m.in.nodeName(b.id)) })
	for _, c := range byName {
		kind := nodeSize{c.newRole.Zone, c.newRole.Capacity}
		if c.newRole.IsStorageNode() && m.bound.MarginalLoss(c.id) > 0 && !seen[kind] {
			seen[kind] = true
			limiting = append(limiting, c)
		}
	}

	for _, c := range limiting[:min(len(limiting), variantsMax)] {
		if m.in.checkInterrupt() != nil {
			return
		}
		m.WhatIf = append(m.WhatIf, m.evaluateGrowth(step, c))
	}

	slices.SortStableFunc(m.WhatIf, func(a, b WhatIf) int { return cmp.Compare(b.Gain, a.Gain) })
	if len(m.WhatIf) > 0 && m.WhatIf[0].Gain <= 0 {
		m.WhatIf = slices.Insert(m.WhatIf, 0, m.evaluateJointGrowth(step))
	}
	m.addSpreadVariants()
}

// addSpreadVariants computes the usable capacity with other values of MinZones, and of MinRegions if it
// exceeds 1, and adds the results to Report.WhatIf. It skips values with which the loss of a zone could break
// a write quorum.
func (m *reportBuilder) addSpreadVariants() {
	s, zones := m.Settings, 0
	for _, z := range m.Zones {
		if z.Nodes > 0 {
			zones++
		}
	}

	try := func(text string, change func(*WhatIf, *layout.Params)) {
		w, params := WhatIf{Text: text}, m.in.Params
		change(&w, &params)
		m.WhatIf = append(m.WhatIf, m.evaluateVariant(w, m.in.Roles, params))
	}

	setZones := func(n int) {
		try(plural(n, "zone"), func(w *WhatIf, p *layout.Params) { w.MinZones, p.MinZones = n, n })
	}
	for n := s.MinZones - 1; n >= max(s.MinRegions, m.in.Params.WriteQuorum()+1); n-- {
		setZones(n)
	}

	if more := s.MinZones + 1; more <= min(s.Replicas, zones) {
		setZones(more)
	}
	for n := s.MinRegions - 1; n >= 1; n-- {
		try(plural(n, "region"), func(w *WhatIf, p *layout.Params) {
			w.MinRegions, p.MinRegions, p.MinZones = n, n, s.MinZones
		})
	}
}

// capacityStep returns the capacity that the what-if analysis adds to a node.
func (m *reportBuilder) capacityStep() uint64 {
	largest := uint64(1)
	for _, n := range m.Nodes {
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
func (m *reportBuilder) evaluateVariant(w WhatIf, roles []layout.Role, params layout.Params) WhatIf {
	w.Usable = optimalUsable(roles, params)
	w.Gain = saturatingDiff(w.Usable, m.Usable.Optimum)
	return w
}

// evaluateGrowth evaluates adding step bytes to each of the given nodes.
func (m *reportBuilder) evaluateGrowth(step uint64, nodes ...*nodeChange) WhatIf {
	roles := slices.Clone(m.in.Roles)
	w := WhatIf{Added: step}
	for _, c := range nodes {
		w.Nodes = append(w.Nodes, m.in.nodeName(c.id))
		i := slices.IndexFunc(roles, func(r layout.Role) bool { return r.Node == c.id })
		roles[i].Capacity = min(roles[i].Capacity+step, layout.CapacityMax)
	}
	each := ""
	if len(nodes) > 1 {
		each = "each of "
	}
	w.Text = fmt.Sprintf("+%s on %s%s", formatBytes(step), each, formatNames(w.Nodes))
	if until := m.bound.Headroom(nodes[0].id); len(nodes) == 1 && until != nil {
		w.Until = floorUint64(until)
		w.Then = m.marginalGainAfter(nodes[0].id, w.Until+1)
	}
	return m.evaluateVariant(w, roles, m.in.Params)
}

// marginalGainAfter returns the usable bytes gained per further byte of a node's capacity, after the given
// number of bytes has been added to it.
func (m *reportBuilder) marginalGainAfter(node rt.NodeID, added uint64) float64 {
	roles := slices.Clone(m.in.Roles)
	i := slices.IndexFunc(roles, func(r layout.Role) bool { return r.Node == node })
	if roles[i].Capacity > layout.CapacityMax-min(added, layout.CapacityMax) {
		return 0
	}
	roles[i].Capacity += added
	b, err := layout.NewCapacityBound(roles, m.in.Params)
	if err != nil {
		rt.Break("plan: no layout exists after enlarging a node: %v", err)
	}
	price, _ := b.MarginalGain(node).Rat().Float64()
	return price
}

// evaluateJointGrowth evaluates adding capacity to the largest node of every limiting domain.
func (m *reportBuilder) evaluateJointGrowth(step uint64) WhatIf {
	level := m.limitingLevel()
	largest := map[string]*nodeChange{}
	for i := range m.nodeTable.members {
		c := &m.nodeTable.members[i]
		if !c.newRole.IsStorageNode() || m.bound.HasSurplus(level, c.id) {
			continue
		}
		if old := largest[m.domainName(level, c)]; old == nil || old.newRole.Capacity < c.newRole.Capacity {
			largest[m.domainName(level, c)] = c
		}
	}
	var nodes []*nodeChange
	for _, name := range sortedKeys(largest) {
		nodes = append(nodes, largest[name])
	}
	return m.evaluateGrowth(step, nodes...)
}
