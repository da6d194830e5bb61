package plan

import (
	"fmt"
	"slices"

	"granary/core/lib/phrase"
	"granary/core/rt"
)

// roundingThreshold is the smallest rounding loss, as a share of the bound, that an explanation mentions.
const roundingThreshold = 0.001

func (w *textWriter) explainWhatIf(v *WhatIf) {
	change := ""
	if v.Gain != 0 {
		change = ", " + formatByteDelta(v.Gain)
	}
	if until := v.untilText(); until != "" {
		change += ", " + until
	}
	w.writeLine("With %s: %s usable%s.", v.Text, formatBytes(v.Usable), change)
}

// Explain describes in prose the layout's usable capacity, its limiting factor and the changes that would
// increase it. For a refused layout it returns the reasons.
func (r *Report) Explain() string {
	s := r.Settings
	u := r.Usable
	l := r.Limit
	var t textWriter
	if len(r.Refusals) > 0 {
		for _, n := range r.Refusals {
			t.writeLine("No such layout is possible: %s. Remedy: %s.", n.Text, n.Remedy)
		}
		return t.String()
	}

	t.writeLine("The layout holds %s: %d partitions of at most %s, each on %s in at least %s.",
		formatBytes(u.After), s.Partitions,
		formatBytes(u.PartitionSize), phrase.Count(s.Replicas, "node"), phrase.Count(s.MinZones, "zone"))
	t.writeLine("It survives the loss of %s.", r.Survives)
	t.writeLine("The upper bound for these nodes is %s: %s.", formatBytes(u.Bound), l.Text)
	t.writeLine("Each partition must span %s. %s.", phrase.Count(l.Spread, l.Level), l.describeDomains())
	if u.Optimum > u.After {
		t.writeLine("The tolerance of %s leaves %s unused in order to move less data.", formatTolerance(s.Tolerance),
			formatBytes(u.Optimum-u.After))
	}

	switch lost := formatBytes(u.Bound - min(u.Optimum, u.Bound)); {
	case u.Rounding < roundingThreshold:
	case s.PartitionsAdvised > s.Partitions:
		t.writeLine("%s is lost to rounding to whole partitions; %d partitions instead of %d would hold %s.", lost,
			s.PartitionsAdvised, s.Partitions, formatBytes(u.Advised))
	default:
		t.writeLine("%s is lost to rounding to whole partitions.", lost)
	}

	for i := range r.WhatIf {
		t.explainWhatIf(&r.WhatIf[i])
	}
	for _, n := range r.Warnings {
		t.writeLine("Warning (%s): %s.", n.Code, n.Text)
	}
	return t.String()
}

// describeDomains names the domains that limit capacity and the domains with spare capacity.
func (l *CapacityLimit) describeDomains() string {
	verb := phrase.Agree(int64(len(l.Limiting)), "is", "are")
	text := fmt.Sprintf("%s %s fully used", formatNames(l.Limiting), verb)
	if len(l.Full) == 0 {
		return text
	}
	return fmt.Sprintf("%s could hold every partition with capacity to spare; %s", formatNames(l.Full), text)
}

// ExplainNode describes in prose why a node is assigned its number of partitions. ok is false if the node is
// not in the report.
func (r *Report) ExplainNode(id rt.NodeID) (text string, ok bool) {
	i := slices.IndexFunc(r.Nodes, func(n NodeSummary) bool { return n.ID == id.String() })
	if i < 0 {
		return "", false
	}

	n := &r.Nodes[i]
	var t textWriter
	switch {
	case len(r.Refusals) > 0:
		return r.Explain(), true
	case n.Removed:
		t.writeLine("%s leaves: its %s move to other nodes.", n.Name, phrase.Count(n.Before, "partition"))
		return t.String(), true
	case n.Capacity == 0:
		t.writeLine("%s, in zone %s, is a gateway: it serves requests and stores no partition.", n.Name, n.Zone)
		return t.String(), true
	}

	t.writeLine("%s, in zone %s, has a capacity of %s and stores %d of %s, which use %s of its capacity when the "+
		"cluster is full.",
		n.Name, n.Zone, formatBytes(n.Capacity), n.After, phrase.Count(r.Settings.Partitions, "partition"),
		formatPercent(n.Used))
	if n.Before > 0 && n.Gained+n.Lost > 0 {
		t.writeLine("It had %d partitions; it gains %d and loses %d.", n.Before, n.Gained, n.Lost)
	}

	r.explainLoad(&t, n)
	r.explainMarginalGain(&t, n)
	for i := range r.WhatIf {
		if w := &r.WhatIf[i]; len(w.Nodes) == 1 && w.Nodes[0] == n.Name {
			t.explainWhatIf(w)
		}
	}

	if n.Down {
		t.writeLine("It is currently offline.")
	}
	return t.String(), true
}

// explainLoad explains a node's number of partitions.
func (r *Report) explainLoad(t *textWriter, n *NodeSummary) {
	size := formatBytes(r.Usable.PartitionSize)
	fits := int(min(n.Capacity/max(r.Usable.PartitionSize, 1), uint64(r.Settings.Partitions)))
	zone := r.Zones[slices.IndexFunc(r.Zones, func(z ZoneSummary) bool { return z.Name == n.Zone })]
	switch {
	case n.TooSmall:
		t.writeLine("A partition can hold %s, which exceeds this node's capacity, so it gets none. A higher "+
			"partition count makes partitions smaller.", size)
	case n.After == r.Settings.Partitions:
		t.writeLine("It stores every partition, which is the maximum for one node.")
	case n.After == fits:
		t.writeLine("No more partitions of %s fit.", size)
	case zone.After <= r.Settings.Partitions && zone.Full:
		t.writeLine("%d would fit. Zone %s has a replica of every partition and needs no other; its %s share them.",
			fits, n.Zone, phrase.Count(zone.Nodes, "node"))
	default:
		t.writeLine("%d would fit, but the other nodes have space for the rest.", fits)
	}
}

// explainMarginalGain explains the effect of adding capacity to a node.
func (r *Report) explainMarginalGain(t *textWriter, n *NodeSummary) {
	switch {
	case n.Price > 0:
		t.writeLine("It limits the layout: each byte added here increases usable capacity by about %s B.",
			formatNumber(n.Price))
	case n.Limits:
		t.writeLine("It limits the layout together with other nodes: adding capacity only here has no effect, but " +
			"removing capacity reduces usable capacity.")
	default:
		t.writeLine("It does not limit the layout: adding capacity here has no effect. Capacity is limited by %s.",
			formatNames(r.Limit.Limiting))
	}
}
