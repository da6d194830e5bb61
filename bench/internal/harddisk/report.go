//go:build linux

package harddisk

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"granary/bench/report"
)

// target is a range that a value of the current build must be in.
type target struct {
	measurement
	relative bool // the value is divided by that of the earlier build
	min, max float64
}

var targets = []target{
	{measurement: measurement{"cold", putRate}, relative: true, min: 5, max: math.Inf(1)},
	{measurement: measurement{"cold", failedPuts}},
	{measurement: measurement{"cold", lateLatency}, max: 1},
	{measurement: measurement{"replica", rateRatio}, min: 0.8, max: math.Inf(1)},
	{measurement: measurement{"replica", failedPuts}},
}

// check describes how the results compare with the target. The text is empty if a value was not measured.
func (t target) check(r results) (text string, met bool) {
	value, measured := r.values[t.measurement][current]
	name, bound := t.name, fmt.Sprint("at most ", t.max)
	if t.relative {
		earlier, ok := r.values[t.measurement][before]
		value, measured, name = value/earlier, measured && ok, name+", as a multiple of the earlier build's"
	}
	if !measured {
		return "", true
	}
	if t.min > 0 {
		bound = fmt.Sprint("at least ", t.min)
	}
	return fmt.Sprintf("%s: %s: %s (target: %s)", t.scenario, name, report.FormatNumber(value), bound),
		value >= t.min && value <= t.max
}

// formatReport returns the results as Markdown, and an error for each target that was missed.
func (b *benchmark) formatReport() (page string, missed error) {
	var s strings.Builder
	fmt.Fprintf(&s, "# On an emulated hard disk\n\nWritten by `bench harddisk")
	for _, name := range []string{"objects", "clients", "cold-time", "time", "slowdown", "replica-slowdown"} {
		fmt.Fprintf(&s, " -%s=%s", name, b.harness.Flags.Lookup(name).Value)
	}
	fmt.Fprintf(&s, "`. %s\n\n", b.harness.MachineInfo)
	s.WriteString("The disk is [a model](../internal/diskmodel/model.go) of a 7,200 rpm desktop disk, with ext4.\n" +
		"granary syncs every write before it acknowledges it. Garage is configured to do so too, which is not its\n" +
		"default. MinIO runs with its defaults: it syncs the files of an object, but not their directories.\n\n")

	head := []string{"scenario", "measurement"}
	var systems []system
	for _, sys := range allSystems {
		if *b.binaries[sys] != "" {
			head, systems = append(head, string(sys)), append(systems, sys)
		}
	}
	var lines [][]string
	for _, m := range b.results.order {
		line := []string{m.scenario, m.name}
		for _, sys := range systems {
			cell := ""
			if value, ok := b.results.values[m][sys]; ok {
				cell = report.FormatNumber(value)
			}
			line = append(line, cell)
		}
		lines = append(lines, line)
	}
	s.WriteString(report.MarkdownTable(head, lines) + "\n")

	for _, t := range targets {
		if text, met := t.check(b.results); !met {
			fmt.Fprintf(&s, "* **Missed:** %s\n", text)
			missed = errors.Join(missed, errors.New(text))
		} else if text != "" {
			fmt.Fprintf(&s, "* Met: %s\n", text)
		}
	}
	return s.String(), missed
}
