package plan

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/lib/phrase"
	"granary/core/rt"
)

// roundingThreshold is the smallest rounding loss, as a share of the bound, that an explanation mentions.
const roundingThreshold = 0.001

// explanationBuilder builds an explanation line by line.
type explanationBuilder struct{ strings.Builder }

func (b *explanationBuilder) addLine(format string, args ...any) {
	fmt.Fprintf(b, format+"\n", args...)
}

func (b *explanationBuilder) addWhatIf(w *WhatIf) {
	change := ""
	if w.Gain != 0 {
		change = ", " + formatByteDelta(w.Gain)
	}
	if until := w.untilText(); until != "" {
		change += ", " + until
	}
	b.addLine("With %s: %s usable%s.", w.Text, formatBytes(w.Usable), change)
}

// Explain describes in prose the layout's usable capacity, its limiting factor and the changes that would
// increase it. For a refused layout it returns the reasons.
func (r *Report) Explain() string {
	s := r.Settings
	u := r.Usable
	l := r.Limit
	var t explanationBuilder
	if len(r.Refusals) > 0 {
		for _, n := range r.Refusals {
			t.addLine("No such layout is possible: %s. Remedy: %s.", n.Text, n.Remedy)
		}
		return t.String()
	}

	t.addLine("The layout holds %s: %d partitions of at most %s, each on %s in at least %s.",
		formatBytes(u.After), s.Partitions,
		formatBytes(u.PartitionSize), phrase.Count(s.Replicas, "node"), phrase.Count(s.MinZones, "zone"))
	t.addLine("It survives the loss of %s.", r.Survives)
	t.addLine("The upper bound for these nodes is %s: %s.", formatBytes(u.Bound), l.Text)
	t.addLine("Each partition must span %s. %s.", phrase.Count(l.Spread, l.Level), l.describeDomains())
	if u.Optimum > u.After {
		t.addLine("The tolerance of %s leaves %s unused in order to move less data.", formatTolerance(s.Tolerance),
			formatBytes(u.Optimum-u.After))
	}

	switch lost := formatBytes(u.Bound - min(u.Optimum, u.Bound)); {
	case u.Rounding < roundingThreshold:
	case s.PartitionsAdvised > s.Partitions:
		t.addLine("%s is lost to rounding to whole partitions; %d partitions instead of %d would hold %s.", lost,
			s.PartitionsAdvised, s.Partitions, formatBytes(u.Advised))
	default:
		t.addLine("%s is lost to rounding to whole partitions.", lost)
	}

	for i := range r.WhatIf {
		t.addWhatIf(&r.WhatIf[i])
	}
	for _, n := range r.Warnings {
		t.addLine("Warning (%s): %s.", n.Code, n.Text)
	}
	return t.String()
}

// describeDomains names the domains that limit capacity and the domains with spare capacity.
func (l *CapacityLimit) describeDomains() string {
	verb := "is fully used"
	if len(l.Limiting) > 1 {
		verb = "are fully used"
	}
	text := fmt.Sprintf("%s %s", formatNames(l.Limiting), verb)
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
	var t explanationBuilder
	switch {
	case len(r.Refusals) > 0:
		return r.Explain(), true
	case n.Removed:
		t.addLine("%s leaves: its %s move to other nodes.", n.Name, phrase.Count(n.Before, "partition"))
		return t.String(), true
	case n.Capacity == 0:
		t.addLine("%s, in zone %s, is a gateway: it serves requests and stores no partition.", n.Name, n.Zone)
		return t.String(), true
	}

	t.addLine("%s, in zone %s, has a capacity of %s and stores %d of %s, which use %s of its capacity when the "+
		"cluster is full.",
		n.Name, n.Zone, formatBytes(n.Capacity), n.After, phrase.Count(r.Settings.Partitions, "partition"),
		formatPercent(n.Used))
	if n.Before > 0 && n.Gained+n.Lost > 0 {
		t.addLine("It had %d partitions; it gains %d and loses %d.", n.Before, n.Gained, n.Lost)
	}

	r.explainLoad(&t, n)
	r.explainMarginalGain(&t, n)
	for i := range r.WhatIf {
		if w := &r.WhatIf[i]; len(w.Nodes) == 1 && w.Nodes[0] == n.Name {
			t.addWhatIf(w)
		}
	}

	if n.Down {
		t.addLine("It is currently offline.")
	}
	return t.String(), true
}

// explainLoad explains a node's number of partitions.
func (r *Report) explainLoad(t *explanationBuilder, n *NodeSummary) {
	size := formatBytes(r.Usable.PartitionSize)
	fits := int(min(n.Capacity/max(r.Usable.PartitionSize, 1), uint64(r.Settings.Partitions)))
	zone := r.Zones[slices.IndexFunc(r.Zones, func(z ZoneSummary) bool { return z.Name == n.Zone })]
	switch {
	case n.TooSmall:
		t.addLine("A partition can hold %s, which exceeds this node's capacity, so it gets none. A higher "+
			"partition count makes partitions smaller.", size)
	case n.After == r.Settings.Partitions:
		t.addLine("It stores every partition, which is the maximum for one node.")
	case n.After == fits:
		t.addLine("No more partitions of %s fit.", size)
	case zone.After <= r.Settings.Partitions && zone.Full:
		t.addLine("%d would fit. Zone %s has a replica of every partition and needs no other; its %s share them.",
			fits, n.Zone, phrase.Count(zone.Nodes, "node"))
	default:
		t.addLine("%d would fit, but the other nodes have space for the rest.", fits)
	}
}

// explainMarginalGain explains the effect of adding capacity to a node.
func (r *Report) explainMarginalGain(t *explanationBuilder, n *NodeSummary) {
	switch {
	case n.Price > 0:
		t.addLine("It limits the layout: each byte added here increases usable capacity by about %s B.",
			formatNumber(n.Price))
	case n.Limits:
		t.addLine("It limits the layout together with other nodes: adding capacity only here has no effect, but " +
			"removing capacity reduces usable capacity.")
	default:
		t.addLine("It does not limit the layout: adding capacity here has no effect. Capacity is limited by %s.",
			formatNames(r.Limit.Limiting))
	}
}
