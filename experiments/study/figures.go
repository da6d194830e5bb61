package study

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"granary/plots"
)

// figureSet collects the figures of one group of clients and one operation.
type figureSet struct {
	*study
	tables  map[string]Table // by file name
	kind    Row              // the clients and the operation
	figures []plots.Figure
}

// planFigures returns the figures of the study file, followed by the standard ones.
func (s *study) planFigures(tables map[string]Table) []plots.Figure {
	figures, isPlanned := slices.Clone(s.variants[0].Figure), map[string]bool{}
	for _, row := range tables["summary.csv"] {
		set := &figureSet{study: s, tables: tables, kind: Row{"clients": row["clients"], "operation": row["operation"]}}
		if name := fmt.Sprint(set.kind); !isPlanned[name] {
			isPlanned[name] = true
			set.addSweepFigures()
			set.addLoadFigure()
			set.addTimeFigures()
			figures = append(figures, set.figures...)
		}
	}
	return figures
}

// addSweepFigures compares the variants by their percentiles and anomalies, over the values of the first variable or,
// without a sweep, by system.
func (f *figureSet) addSweepFigures() {
	where, title := Row{"phase": wholeRun}, ""
	rows := f.tables["summary.csv"].Where(f.kind)
	if len(rows.Where(Row{"phase": during})) == len(rows.Where(where)) { // otherwise a variant would be missing
		where, title = Row{"phase": during}, " during the faults"
	}
	x := plots.XAxis{Axis: plots.Axis{Label: "system"}, Category: "{system}"}
	if len(f.variables) > 0 {
		x = planAxis(f.variables[0])
	}
	figure := plots.Figure{Data: "summary.csv", Kind: plots.Lines, X: x}
	if x.Category != "" {
		figure.Kind = plots.Bars
	}
	columns := slices.DeleteFunc(f.listVariantColumns(), func(column string) bool { return column == x.Label })

	for _, y := range []struct{ name, column, label, unit string }{
		{"p50", "p50_ms", "median latency", "ms"},
		{"p99", "p99_ms", "p99 latency", "ms"},
		{"failed", "failed_percent", "failed requests", "%"},
		{"stale", "stale_percent", "stale reads", "%"},
	} {
		figure.Title, figure.Y = y.label+title, plots.Axis{Label: y.label, Unit: y.unit}
		f.add(y.name, figure, columns, plots.Series{
			Where: where,
			Y:     y.column,
			Low:   y.column + "_low",
			High:  y.column + "_high",
		})
	}
}

// addLoadFigure shows latency over throughput, if the first variable changes the load.
func (f *figureSet) addLoadFigure() {
	describeLoad := func(v *variant) (text string) {
		for _, g := range v.Clients {
			text += fmt.Sprintln(g.Rate, g.Concurrency, g.Pause)
		}
		return text
	}
	if len(f.variables) == 0 || !f.affects(0, describeLoad) {
		return
	}
	figure := plots.Figure{Data: "summary.csv", Kind: plots.Lines, Title: "median latency over throughput"}
	figure.X = plots.XAxis{Column: "ok_per_s", Unsorted: true}
	figure.X.Axis = plots.Axis{Label: "successful requests", Unit: "1/s", Min: new(0.0)}
	figure.Y = plots.Axis{Label: "median latency", Unit: "ms"}
	figure.Y.Log = spansMagnitudes(f.tables[figure.Data].Where(f.kind).Numbers("p50_ms"))
	like := plots.Series{Where: Row{"phase": wholeRun}, Y: "p50_ms"}
	f.add("load", figure, slices.Delete(f.listVariantColumns(), 1, 2), like)
}

// spansMagnitudes reports whether a linear axis would flatten most of the values.
func spansMagnitudes(values []float64) bool {
	return len(values) > 0 && slices.Min(values) > 0 && slices.Max(values) > 30*slices.Min(values)
}

// planAxis returns a numeric axis if all values of a variable are numbers with the same unit, and otherwise an axis
// of categories.
func planAxis(v variable) plots.XAxis {
	_, unit := splitQuantity(formatValue(v.values[0]))
	for _, value := range v.values {
		number, ownUnit := splitQuantity(formatValue(value))
		if number == "" || ownUnit != unit || strings.ContainsAny(unit, "0123456789") {
			return plots.XAxis{Axis: plots.Axis{Label: v.name}, Category: "{" + v.name + "}"}
		}
	}
	return plots.XAxis{Axis: plots.Axis{Label: v.name, Unit: unit}, Column: v.name}
}

// addTimeFigures shows latency and anomalies over time, and the distribution of latency.
func (f *figureSet) addTimeFigures() {
	columns := f.listVariantColumns()
	figure := plots.Figure{Data: "timeline.csv", Kind: plots.Lines}
	figure.X = plots.XAxis{Axis: plots.Axis{Label: "start of the request", Unit: "s"}, Column: "start_s"}

	latency := plots.Axis{Label: "latency", Unit: "ms"}
	latencies := f.tables["distribution.csv"].Where(f.kind).Numbers("latency_ms")
	latency.Log = spansMagnitudes(latencies)
	figure.Title, figure.Y = "median and maximum latency", latency
	f.add("time", figure, columns, plots.Series{
		Y:      "p50_ms",
		Low:    "p50_ms",
		High:   "max_ms",
		Spread: plots.Band,
		Style:  plots.Line,
	})
	for _, y := range [][2]string{{"failed", "failed requests"}, {"stale", "stale reads"}} {
		figure.Title, figure.Y = y[1], plots.Axis{Label: y[1], Unit: "%"}
		f.add(y[0]+"-time", figure, columns, plots.Series{Y: y[0] + "_percent", Style: plots.Line})
	}

	figure = plots.Figure{Data: "distribution.csv", Kind: plots.Lines, Title: "distribution of latency"}
	figure.X = plots.XAxis{Axis: latency, Column: "latency_ms"}
	if latency.Log {
		figure.X.Max = new(2 * slices.Max(latencies)) // the next power of ten may leave much of the figure empty
	} else {
		figure.X.Min = new(0.0)
	}
	figure.Y = plots.Axis{Label: "requests at least this slow", Unit: "%", Log: true, Max: new(100.0)}
	if shares := f.tables[figure.Data].Where(f.kind).Numbers("percent_at_least"); slices.Min(append(shares, 100)) > 10 {
		figure.Y.Min = new(10.0)
	}
	f.add("distribution", figure, columns, plots.Series{Y: "percent_at_least", Style: plots.Steps})
}

// planSeries returns the series like the given one to which a row belongs, and which the columns distinguish from the
// others. ok is false if it would repeat another one, because a variable does not apply to its system.
func (f *figureSet) planSeries(row Row, rows Table, columns []string, like plots.Series) (_ plots.Series, ok bool) {
	where := maps.Clone(f.kind)
	maps.Copy(where, like.Where)
	like.Where, like.Optional = where, true

	v := f.findVariant(row)
	var labels []string
	for i, column := range f.listVariantColumns() {
		isIgnored, value := i > 0 && v.ignores[i-1], row[column]
		if !slices.Contains(columns, column) {
			if isIgnored {
				labels = append(labels, "has no "+column)
			}
			continue
		}
		like.Where[column] = value
		if isIgnored && v.repeats[i-1] {
			return like, false
		}
		// A value is omitted if all series share it.
		if isIgnored || (len(columns) > 1 && len(rows.Where(Row{column: value})) == len(rows)) {
			continue
		}
		if number, _ := splitQuantity(value); number != "" && i > 0 { // a name explains itself
			value = column + " " + value
		}
		labels = append(labels, value)
	}
	like.Label = strings.ReplaceAll(strings.Join(labels, ", "), "{", "{{")
	return like, true
}

// add adds a figure with a series like the given one for each combination of values in the columns. It adds nothing if
// all values are zero or missing, and several figures if one cannot distinguish that many series.
func (f *figureSet) add(name string, figure plots.Figure, columns []string, like plots.Series) {
	rows := f.tables[figure.Data].Where(f.kind).Where(like.Where)
	if rows.Sum(like.Y) == 0 {
		return
	}
	var all []plots.Series
	isSeen := map[*variant]bool{}
	for _, row := range rows {
		v := f.findVariant(row)
		if isSeen[v] {
			continue
		}
		isSeen[v] = true
		series, ok := f.planSeries(row, rows, columns, like)
		if isOnAxis := len(v.ignores) > 0 && figure.X.Column == f.variables[0].name; isOnAxis && v.ignores[0] {
			series.Style, series.Spread = plots.Dashed, plots.Band // markers would look like measurements
		}
		isSame := func(other plots.Series) bool { return maps.Equal(other.Where, series.Where) }
		if ok && !slices.ContainsFunc(all, isSame) {
			all = append(all, series)
		}
	}

	groups := [][]plots.Series{all}
	if len(all) > plots.Colors {
		bySystem := map[string][]plots.Series{}
		for _, series := range all {
			bySystem[series.Where["system"]] = append(bySystem[series.Where["system"]], series)
		}
		groups = nil
		for _, system := range slices.Sorted(maps.Keys(bySystem)) {
			groups = slices.AppendSeq(groups, slices.Chunk(bySystem[system], plots.Colors))
		}
	}
	name = fmt.Sprintf("%s-%s-%s", url.PathEscape(f.kind["clients"]), f.kind["operation"], name)
	figure.Title = fmt.Sprintf("%s, %s: %s", f.kind["clients"], f.kind["operation"], figure.Title)
	figure.Width = 640
	for i, series := range groups {
		figure.File, figure.Series = name+".svg", series
		if figure.Data == "timeline.csv" {
			figure.Marks = f.markFaults(series)
		}
		if len(groups) > 1 {
			figure.File = fmt.Sprintf("%s-%d.svg", name, i+1)
		}
		if slices.ContainsFunc(series, func(s plots.Series) bool { return len(rows.Where(s.Where).Numbers(s.Y)) > 0 }) {
			f.figures = append(f.figures, figure)
		}
	}
}

// markFaults marks the faults in the first run of each series. The label of a fault that only some series have names
// the values that distinguish them.
func (f *figureSet) markFaults(all []plots.Series) (marks []plots.Mark) {
	columns := f.listVariantColumns()
	var shown Table
	var periods []period
	affected := map[period]Table{}
	for _, v := range f.variants {
		row := newTable([][]string{columns, append([]string{v.System.Name}, v.values...)})[0]
		maps.Copy(row, f.kind)
		if !slices.ContainsFunc(all, func(s plots.Series) bool { return maps.Equal(s.Where, row) }) {
			continue
		}
		shown = append(shown, row)
		for _, p := range v.runs[0].Faults {
			if affected[p] == nil {
				periods = append(periods, p)
			}
			affected[p] = append(affected[p], row)
		}
	}

	for _, p := range periods {
		mark := plots.Mark{From: p.From.Seconds(), To: p.To.Seconds(), Label: p.Label}
		for _, column := range columns {
			value := Row{column: affected[p][0][column]}
			if len(affected[p].Where(value)) == len(affected[p]) && len(shown.Where(value)) < len(shown) {
				mark.Label += ", " + strings.TrimPrefix(column+" "+value[column], "system ")
			}
		}
		marks = append(marks, mark)
	}
	return marks
}
