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
