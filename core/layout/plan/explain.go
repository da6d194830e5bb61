package plan

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/rt"
)

// roundingThreshold is the smallest rounding loss, as a share of the bound, that an explanation mentions.
const roundingThreshold = 0.001

// explainer builds an explanation line by line.
type explainer struct{ strings.Builder }

func (s *explainer) addLine(format string, args ...any) { fmt.Fprintf(s, format+"\n", args...) }

func (s *explainer) addWhatIf(w *WhatIf) {
	change := ""
	if w.Gain != 0 {
		change = ", " + formatChange(w.Gain)
	}
	if until := w.untilText(); until != "" {
		change += ", " + until
	}
	s.addLine("With %s: %s usable%s.", w.Text, formatBytes(w.Usable), change)
}

// Explain describes in prose the layout's usable capacity, its limiting factor and the changes that would
// increase it. For a refused layout it returns the reasons.
func (r *Report) Explain() string {
	s, u, l := r.Settings, r.Usable, r.Limit
	var t explainer
	if len(r.Refusals) > 0 {
		for _, n := range r.Refusals {
			t.addLine("There can be no such layout: %s. To do: %s.", n.Text, n.Remedy)
		}
		return t.String()
	}
	t.addLine("The layout holds %s: %d partitions of at most %s, each on %s in at least %s.",
		formatBytes(u.After), s.Partitions,
		formatBytes(u.PartitionSize), plural(s.Replicas, "node"), plural(s.MinZones, "zone"))
	t.addLine("It survives the loss of %s.", r.Survives)
	t.addLine("No table of these nodes holds more than %s: %s.", formatBytes(u.Bound), l.Text)
	t.addLine("Each partition needs a place in %s. %s.", plural(l.Spread, l.Level), l.describeDomains())
	if u.Optimum > u.After {
		t.addLine("The tolerance of %s leaves %s unused, so that less moves.", formatTolerance(s.Tolerance),
			formatBytes(u.Optimum-u.After))
	}
	switch lost := formatBytes(u.Bound - min(u.Optimum, u.Bound)); {
	case u.Rounding < roundingThreshold:
	case s.PartitionsAdvised > s.Partitions:
		t.addLine("%s is lost because partitions are whole; %d partitions instead of %d would hold %s.", lost,
			s.PartitionsAdvised, s.Partitions, formatBytes(u.Advised))
	default:
		t.addLine("%s is lost because partitions are whole.", lost)
	}
	for i := range r.WhatIf {
		t.addWhatIf(&r.WhatIf[i])
	}
	for _, n := range r.Warnings {
		t.addLine("Mind (%s): %s.", n.Code, n.Text)
	}
	return t.String()
}

// describeDomains names the domains that limit capacity and the domains with spare capacity.
func (l *Limit) describeDomains() string {
	verb := "holds all that it can"
	if len(l.Limiting) > 1 {
		verb = "hold all that they can"
	}
	text := fmt.Sprintf("%s %s", formatNames(l.Limiting), verb)
	if len(l.Full) == 0 {
		return text
	}
	return fmt.Sprintf("%s could hold every partition and more, which helps nobody; %s", formatNames(l.Full),
		text)
}

// ExplainNode describes in prose why a node is assigned its number of partitions. ok is false if the node is
// not in the report.
func (r *Report) ExplainNode(id rt.NodeID) (text string, ok bool) {
	i := slices.IndexFunc(r.Nodes, func(n Node) bool { return n.ID == id.String() })
	if i < 0 {
		return "", false
	}
	n := &r.Nodes[i]
	var t explainer
	switch {
	case len(r.Refusals) > 0:
		return r.Explain(), true
	case n.Removed:
		t.addLine("%s leaves: its %s go to other nodes.", n.Name, plural(n.Before, "partition"))
		return t.String(), true
	case n.Capacity == 0:
		t.addLine("%s, in zone %s, is a gateway: it serves requests and stores no partition.", n.Name, n.Zone)
		return t.String(), true
	}
	t.addLine("%s, in zone %s, offers %s and stores %d of %s: %s of what it offers, once the layout is full.",
		n.Name, n.Zone, formatBytes(n.Capacity), n.After, plural(r.Settings.Partitions, "partition"),
		formatPercent(n.Used))
	if n.Before > 0 && n.Gained+n.Lost > 0 {
		t.addLine("It had %d; it gets %d others and gives %d away.", n.Before, n.Gained, n.Lost)
	}
	r.explainLoad(&t, n)
	r.explainPrice(&t, n)
	for i := range r.WhatIf {
		if w := &r.WhatIf[i]; len(w.Nodes) == 1 && w.Nodes[0] == n.Name {
			t.addWhatIf(w)
		}
	}
	if n.Down {
		t.addLine("It does not answer now.")
	}
	return t.String(), true
}

// explainLoad explains a node's number of partitions.
func (r *Report) explainLoad(t *explainer, n *Node) {
	size := formatBytes(r.Usable.PartitionSize)
	fits := int(min(n.Capacity/max(r.Usable.PartitionSize, 1), uint64(r.Settings.Partitions)))
	zone := r.Zones[slices.IndexFunc(r.Zones, func(z Zone) bool { return z.Name == n.Zone })]
	switch {
	case n.BelowSize:
		t.addLine("A partition may hold %s, which is more than it offers: it gets none. More partitions are "+
			"smaller.", size)
	case n.After == r.Settings.Partitions:
		t.addLine("It has every partition, and a node stores each at most once: it cannot have more.")
	case n.After == fits:
		t.addLine("No more partitions of %s fit.", size)
	case zone.After <= r.Settings.Partitions && zone.Full:
		t.addLine("%d would fit. Zone %s has a replica of every partition and needs no other; its %s share them.",
			fits, n.Zone, plural(zone.Nodes, "node"))
	default:
		t.addLine("%d would fit; the other nodes have room for the rest.", fits)
	}
}

// explainPrice explains the effect of adding capacity to a node.
func (r *Report) explainPrice(t *explainer, n *Node) {
	switch {
	case n.Price > 0:
		t.addLine("It limits the layout: a byte more here makes about %s usable.", formatNumber(n.Price))
	case n.Limits:
		t.addLine("It limits the layout together with others: alone, a byte more here makes nothing usable, a " +
			"byte less takes something away.")
	default:
		t.addLine("It does not limit the layout: more capacity here makes nothing usable. What limits is %s.",
			formatNames(r.Limit.Limiting))
	}
}
