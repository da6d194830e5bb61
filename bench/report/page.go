package report

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// listDistinct returns the values of a field in the rows that match, in the order of their first appearance.
func listDistinct[T comparable](rows []Row, field func(Row) (value T, matches bool)) (list []T) {
	for _, row := range rows {
		if value, ok := field(row); ok && !slices.Contains(list, value) {
			list = append(list, value)
		}
	}
	return list
}

// ListOthers returns the systems besides the current build that have results.
func (r *Results) ListOthers() []System {
	return slices.DeleteFunc(slices.Clone(AllSystems[1:]), func(system System) bool {
		return !slices.ContainsFunc(r.Rows, func(row Row) bool { return row.System == system })
	})
}

// FormatSection returns the Markdown for one scenario: its targets, a table with a row for each measurement and a
// column for each system, and its notes. It is empty if the scenario has never run. Targets that are relative to an
// earlier build appear only if one was measured.
func (r *Results) FormatSection(scenario, description string, targets []Target) string {
	systems := listDistinct(r.Rows, func(row Row) (System, bool) { return row.System, row.Scenario == scenario })
	if systems == nil {
		return ""
	}
	slices.SortFunc(systems, func(a, b System) int { return slices.Index(AllSystems, a) - slices.Index(AllSystems, b) })
	text := fmt.Sprintf("\n## %s\n\n%s\n\n", scenario, description)

	var lines [][]string
	for _, t := range targets {
		if t.relativeTo == Before && !slices.Contains(systems, Before) {
			continue
		}
		j := r.judge(scenario, t)
		lines = append(lines, []string{j.name, j.result, j.bound, j.verdict})
	}
	if lines != nil {
		text += MarkdownTable([]string{"measurement", "result", "target", "verdict"}, lines) + "\n"
	}
	return text + r.formatValues(scenario, systems) + r.FormatNotes(scenario)
}

func (r *Results) formatValues(scenario string, systems []System) string {
	var lines [][]string
	for _, name := range listDistinct(r.Rows, func(row Row) (string, bool) {
		return row.Measurement, row.Scenario == scenario && row.Note == ""
	}) {
		lines = append(lines, []string{name})
	}

	head, sizes := []string{"measurement"}, []string{r.SizeName}
	for _, system := range systems {
		size := 0
		for i, line := range lines {
			row, ok := r.Find(scenario, system, line[0])
			cell := ""
			if ok {
				cell, size = FormatNumber(row.Median), max(size, row.Size)
			}
			if row.Min < row.Max {
				cell += fmt.Sprintf(" (%s to %s)", FormatNumber(row.Min), FormatNumber(row.Max))
			}
			lines[i] = append(line, cell)
		}
		head, sizes = append(head, string(system)), append(sizes, strconv.Itoa(size))
	}
	if r.SizeName != "" {
		lines = slices.Insert(lines, 0, sizes)
	}
	return MarkdownTable(head, lines)
}

// FormatNotes returns a Markdown list of a scenario's notes, each with the systems to which it applies.
func (r *Results) FormatNotes(scenario string) (list string) {
	isNote := func(row Row) bool { return row.Scenario == scenario && row.Note != "" }
	for _, note := range listDistinct(r.Rows, func(row Row) (string, bool) { return row.Note, isNote(row) }) {
		systems := listDistinct(r.Rows, func(row Row) (string, bool) {
			return string(row.System), isNote(row) && row.Note == note
		})
		list += "\n* " + strings.TrimPrefix(strings.Join(systems, ", ")+": ", ": ") + note + "."
	}
	if list == "" {
		return ""
	}
	return list + "\n"
}

// Overview is a table with a row for each scenario in which the current build has the first measurement. It suits
// many scenarios with few measurements.
type Overview struct {
	Title   string   // of the column with the scenarios
	Columns []string // the measurements
	// Formats holds the formats of package fmt for the measurements that FormatNumber does not suit.
	Formats map[string]string
	// Others lists the systems that are compared. Each adds its value, and the current build's ratio to it.
	Others []System
	// Targets, if not nil, holds the targets by scenario, which are shown in a last column.
	Targets map[string]Target
}

// FormatOverview returns an overview as Markdown.
func (r *Results) FormatOverview(o Overview) string {
	head := []string{o.Title}
	for _, name := range o.Columns {
		head = append(head, name)
		for _, other := range o.Others {
			head = append(head, string(other), "ratio")
		}
	}
	if o.Targets != nil {
		head = append(head, "target")
	}

	var lines [][]string
	for _, scenario := range listDistinct(r.Rows, func(row Row) (string, bool) {
		return row.Scenario, row.System == Current && row.Measurement == o.Columns[0]
	}) {
		line := []string{scenario}
		for _, name := range o.Columns {
			own, measured := r.Find(scenario, Current, name)
			line = append(line, formatCell(o.Formats[name], own.Median, measured))
			for _, system := range o.Others {
				other, ok := r.Find(scenario, system, name)
				line = append(line, formatCell(o.Formats[name], other.Median, ok),
					formatCell("%.2f", own.Median/other.Median, measured && ok))
			}
		}
		if t, ok := o.Targets[scenario]; ok {
			j := r.judge(scenario, t)
			line = append(line, fmt.Sprintf("%s %s: %s", j.name, j.bound, j.verdict))
		}
		lines = append(lines, append(line, make([]string, len(head)-len(line))...))
	}
	return MarkdownTable(head, lines)
}

func formatCell(format string, value float64, measured bool) string {
	switch {
	case !measured:
		return ""
	case format == "":
		return FormatNumber(value)
	}
	return fmt.Sprintf(format, value)
}
