package plan

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"text/tabwriter"

	"granary/core/lib/phrase"
)

// Text renders the whole report for operators.
func (r *Report) Text() string {
	return r.render(func(w *textWriter) {
		w.writeSummary(r)
		w.writeZones(r)
		w.writeWhatIf(r)
		w.writeToleranceTradeoffs(r)
		w.writeLosses(r)
		w.writeCodes(r)
	})
}

// BriefText renders the part of the report that decides whether to apply it: the fault tolerance, the usable
// capacity, the data to move, and all warnings. It has no line per node or zone.
func (r *Report) BriefText() string {
	return r.render(func(w *textWriter) { w.writeBriefSummary(r) })
}

// render surrounds the figures with the headline and the warnings. A refused plan has no figures.
func (r *Report) render(writeFigures func(*textWriter)) string {
	w := &textWriter{}
	if r.Survives != "" {
		w.writeLine("%s", r.Headline())
	}
	w.writeLine("layout version %d", r.Number)
	w.writeLine("")
	if len(r.Refusals) > 0 {
		w.writeNotices("refused", r.Refusals)
		return w.String()
	}
	writeFigures(w)
	if len(r.Warnings) > 0 {
		w.writeLine("")
		w.writeNotices("warning", r.Warnings)
	}
	return w.String()
}

// Headline returns one line stating the failures that the layout survives. It also names any offline nodes
// that must return before the statement holds.
func (r *Report) Headline() string {
	text, down := "survives the loss of: "+r.Survives, []string(nil)
	for _, n := range r.Nodes {
		if n.Down && n.After > 0 {
			down = append(down, n.Name)
		}
	}
	if len(down) > 0 {
		text += "; once these are up: " + formatNames(down)
	}
	return text
}

// textWriter builds a report or an explanation line by line.
type textWriter struct{ strings.Builder }

func (w *textWriter) writeLine(format string, args ...any) { fmt.Fprintf(w, format+"\n", args...) }

// writeTable writes rows of tab-separated cells as aligned columns.
func (w *textWriter) writeTable(rows []string) {
	var b strings.Builder
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(t, row)
	}
	t.Flush()
	for line := range strings.Lines(b.String()) {
		w.writeLine("%s", strings.TrimRight(line, " \n"))
	}
}

// writeSection writes a table after a blank line, unless it has no row besides its headings.
func (w *textWriter) writeSection(rows []string) {
	if len(rows) > 1 {
		w.writeLine("")
		w.writeTable(rows)
	}
}

func (w *textWriter) writeNotices(kind string, notices []Notice) {
	for _, n := range notices {
		ask := ""
		if n.Confirm {
			ask = ", requires confirmation"
		}
		w.writeLine("%s (%s%s): %s", kind, n.Code, ask, n.Text)
		if n.Remedy != "" {
			w.writeLine("    %s", n.Remedy)
		}
	}
}

// capacityRows returns the table rows for the usable capacity, without and with the erasure code.
func (r *Report) capacityRows() []string {
	formatCurrent := func(bytes uint64) string {
		if bytes == 0 {
			return ""
		}
		return ", now " + formatBytes(bytes)
	}
	u := r.Usable
	rows := []string{"usable\t" + formatBytes(u.After) + formatCurrent(u.Before)}
	if code := r.Settings.Code; code != "" {
		rows = append(rows, fmt.Sprintf("coded\t%s with the code %s%s", formatBytes(u.CodedAfter), code,
			formatCurrent(u.CodedBefore)))
	}
	return rows
}

// writeBriefSummary writes the usable capacity and the cost of the migration.
func (w *textWriter) writeBriefSummary(r *Report) {
	rows, g := r.capacityRows(), r.Migration
	switch {
	case r.Usable.Before == 0: // the first layout has no migration
	case g.Replicas == 0:
		rows = append(rows, "to move\tnothing")
	default:
		rows = append(rows, fmt.Sprintf("to move\t%s (%s of the replicas)", g.bytesText(), formatPercent(g.Share)),
			"time\t"+g.timeText())
	}
	w.writeTable(rows)
}

// writeSummary writes the cluster-wide figures.
func (w *textWriter) writeSummary(r *Report) {
	s := r.Settings
	u := r.Usable
	g := r.Migration
	regions := ""
	if s.MinRegions > 1 {
		regions = fmt.Sprintf(" of %d regions", s.MinRegions)
	}

	rows := append(r.capacityRows(),
		fmt.Sprintf("bound\t%s, of which rounding to whole partitions takes %s", formatBytes(u.Bound),
			formatPercent(u.Rounding)),
		"LP\t"+r.LP.text(),
		fmt.Sprintf("table\t%d replicas in %s%s; %d partitions of at most %s", s.Replicas,
			phrase.Count(s.MinZones, "zone"), regions, s.Partitions, formatBytes(u.PartitionSize)),
		fmt.Sprintf("limit\t%s", r.Limit.Text),
	)
	if s.Tolerance > 0 {
		rows = append(rows, fmt.Sprintf("tolerance\t%s, which leaves %s unused", formatTolerance(s.Tolerance),
			formatBytes(u.Optimum-u.After)))
	}

	if u.Before > 0 {
		rows = append(rows, "to move\t"+g.text(), "time\t"+g.timeText())
	}
	if d := r.Dispersion; d != nil {
		rows = append(rows, "sharing\t"+d.text())
	}
	w.writeTable(rows)
}

func (s *LPSummary) text() string {
	if s.Error != "" {
		return "not solved: " + s.Error
	}
	return fmt.Sprintf("optimum %s, of which this table reaches %s",
		formatBytes(uint64(min(math.Round(s.Usable), math.MaxInt64))), formatPercent(s.Reached))
}

func formatTolerance(tenThousandths int) string {
	return formatNumber(float64(tenThousandths)/100) + " %"
}

func (e *MigrationEstimate) text() string {
	if e.Replicas == 0 {
		return "nothing"
	}
	return fmt.Sprintf("%s (%s), %s, in the order of %s; at most %d transfers at once per node",
		phrase.Count(e.Replicas, "replica"), formatPercent(e.Share), e.bytesText(),
		phrase.Count(e.Rounds, "transfer round"), e.TransfersMax)
}

func (e *MigrationEstimate) bytesText() string {
	if e.Measured {
		return formatBytes(e.Bytes)
	}
	return "at most " + formatBytes(e.Bytes)
}

func (e *MigrationEstimate) timeText() string {
	switch {
	case e.Replicas == 0:
		return "none"
	case e.Seconds == nil:
		return "unknown: no bandwidth was measured or given"
	}
	least := "at least"
	if e.Method == byGreedy {
		least = "about"
	}
	duration := formatSeconds(*e.Seconds)
	if !e.Measured {
		duration += " if the cluster is full"
	}
	return fmt.Sprintf("%s %s; the link of %s is the slowest", least, duration, e.Bottleneck)
}

func (d *Dispersion) text() string {
	return fmt.Sprintf("two nodes share at most %s, %s times the expected number; a rebuild reads at most %s "+
		"from one node", phrase.Count(d.MaxPair, "partition"), formatNumber(d.Excess), formatPercent(d.Rebuild))
}

// writeZones writes the table of zones and their nodes.
func (w *textWriter) writeZones(r *Report) {
	rows := []string{"zone\tnode\tcapacity\tused\tpartitions\tgained\tlost\t+1 TB gives\tLP share\tshadow price\t"}
	for _, z := range r.Zones {
		rows = append(rows, fmt.Sprintf("%s\t\t%s\t%s\t%d\t%d\t%d\t\t\t\t%s", z.Name, formatBytes(z.Capacity),
			formatPercent(z.Used), z.After, z.Gained, z.Lost, z.annotation()))
		for _, n := range r.Nodes {
			if n.Zone == z.Name {
				rows = append(rows, n.tableRow(r))
			}
		}
	}
	w.writeLine("")
	w.writeTable(rows)
}

func (z *ZoneSummary) annotation() string {
	switch {
	case z.Limits:
		return "limits"
	case z.Full:
		return "spare capacity"
	}
	return ""
}

func (n *NodeSummary) tableRow(r *Report) string {
	capacity, price := formatBytes(n.Capacity), formatNumber(n.Price)+" TB"
	share, shadowPrice := "", ""
	if n.Capacity > 0 && r.LP.Error == "" {
		share, shadowPrice = formatNumber(n.Share*float64(r.Settings.Partitions)), n.shadowPriceText()
	}

	switch {
	case n.Removed:
		capacity, price = "leaves", ""
	case n.Capacity == 0:
		capacity, price = "gateway", ""
	}

	var marks []string
	for _, mark := range []struct {
		is   bool
		text string
	}{{n.Added, "new"}, {n.Down, "down"}, {n.TooSmall, "too small"}} {
		if mark.is {
			marks = append(marks, mark.text)
		}
	}
	return fmt.Sprintf("\t%s\t%s\t%s\t%d\t%d\t%d\t%s\t%s\t%s\t%s", n.Name, capacity, formatPercent(n.Used),
		n.After, n.Gained, n.Lost, price, share, shadowPrice, strings.Join(marks, ", "))
}

// shadowPriceText returns the node's shadow price, or the range of valid prices if the dual program has many
// solutions, since the solver's choice among them means nothing to an operator.
func (n *NodeSummary) shadowPriceText() string {
	if n.Price != n.LossPrice {
		return formatNumber(n.Price) + " to " + formatNumber(n.LossPrice)
	}
	return formatNumber(n.ShadowPrice)
}

// writeWhatIf writes the table of possible further changes.
func (w *textWriter) writeWhatIf(r *Report) {
	rows := []string{"what if\tusable\tchange\t"}
	for _, v := range r.WhatIf {
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%s", v.Text, formatBytes(v.Usable), formatByteDelta(v.Gain),
			v.untilText()))
	}
	w.writeSection(rows)
}

func (w *WhatIf) untilText() string {
	switch {
	case w.Until == 0:
		return ""
	case w.Then == 0:
		return "until +" + formatBytes(w.Until) + ", then no further gain"
	}
	return fmt.Sprintf("until +%s, then %s TB per TB added", formatBytes(w.Until), formatNumber(w.Then))
}

// writeToleranceTradeoffs writes the table of moved replicas and usable capacity for each tolerance.
func (w *textWriter) writeToleranceTradeoffs(r *Report) {
	if r.Migration.Replicas == 0 {
		return
	}
	rows := []string{"tolerance\tmoves\tusable\t"}
	for _, f := range r.Frontier {
		chosen := ""
		if f.Chosen {
			chosen = "chosen"
		}
		rows = append(rows, fmt.Sprintf("%s\t%d\t%s\t%s", formatTolerance(f.Tolerance), f.Replicas,
			formatBytes(f.Usable), chosen))
	}
	w.writeSection(rows)
}

// writeLosses writes the table of usable capacity after each single failure.
func (w *textWriter) writeLosses(r *Report) {
	rows := []string{"without\tusable\t"}
	for _, l := range r.Losses {
		name, usable := l.Node, formatBytes(l.Usable)
		name = cmp.Or(name, "zone "+l.Zone)
		zones := ""
		switch {
		case l.Refused != "":
			usable, zones = "no layout", l.Refused
		case l.MinZones < r.Settings.MinZones:
			zones = "in " + phrase.Count(l.MinZones, "zone")
		}
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s", name, usable, zones))
	}
	w.writeSection(rows)
}

// Text renders the order for operators.
func (p *ExpansionPlan) Text() string {
	w := &textWriter{}
	if len(p.Items) == 0 {
		w.writeLine("nothing to buy: %s are usable already", formatBytes(p.Before))
		return w.String()
	}

	w.writeLine("%s usable (now %s) after adding %s of capacity at a cost of %s; the lower bound on the cost is %s",
		formatBytes(p.Usable), formatBytes(p.Before), formatBytes(p.Added), formatNumber(p.Cost), formatNumber(p.Bound))
	if p.Coded > 0 {
		w.writeLine("this holds %s of erasure-coded data", formatBytes(p.Coded))
	}

	rows := []string{"zone\tnode\tadd\tthen\tcost"}
	for _, i := range p.Items {
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%s\t%s", i.Zone, i.Node, formatBytes(i.Added),
			formatBytes(i.CapacityBefore+i.Added), formatNumber(i.Cost)))
	}
	w.writeSection(rows)
	return w.String()
}
