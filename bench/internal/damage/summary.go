//go:build linux

package damage

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/bench/report"
)

// summary describes a run of some or all cells.
type summary struct {
	matrix
	seed                 uint64
	pairs, possiblePairs int
	results              []result
	took                 time.Duration
}

func describeRemedies(codes []string) string { return cmp.Or(strings.Join(codes, ", "), "none") }

func (s summary) countFailed() (n int) {
	for _, r := range s.results {
		if len(r.Violations) > 0 {
			n++
		}
	}
	return n
}

func (s summary) headline() string {
	var cpu time.Duration
	for _, r := range s.results {
		cpu += r.CPU
	}
	return fmt.Sprintf("%d of %d cells passed in %v, and used %v of CPU time.\n"+
		"The matrix has %d targets and %d cells. With seed %d, their settings cover %d of %d possible pairs.",
		len(s.results)-s.countFailed(), len(s.results), s.took.Round(time.Second), cpu.Round(time.Second),
		len(s.targets), len(s.cells), s.seed, s.pairs, s.possiblePairs)
}

// markdown returns the report of a complete run.
func (s summary) markdown(machineInfo string) string {
	marks := map[[2]string]string{}
	var reasons []string
	for _, o := range s.omitted {
		if !slices.Contains(reasons, o.reason) {
			reasons = append(reasons, o.reason)
		}
		marks[[2]string{o.target, o.damage}] = fmt.Sprintf("(%d)", slices.Index(reasons, o.reason)+1)
	}
	remedies := map[string]int{}
	for _, c := range s.cells {
		r := s.results[slices.IndexFunc(s.results, func(r result) bool { return r.cell == c })]
		mark := "u"
		if len(r.Remedies) > 0 {
			mark = "r"
		}
		if r.Served < len(acknowledged.current()) {
			mark = "L"
		}
		if len(r.Violations) > 0 {
			mark = "F"
		}
		marks[[2]string{r.Target, r.Damage}] += mark
		for _, code := range r.Remedies {
			remedies[code]++
		}
	}

	head := []string{"Target"}
	for _, kind := range damageKinds {
		head = append(head, kind.name)
	}
	var rows, remedyRows [][]string
	for _, target := range s.targets {
		row := []string{"`" + target + "`"}
		for _, damage := range head[1:] {
			row = append(row, marks[[2]string{target, damage}])
		}
		rows = append(rows, row)
	}
	for _, code := range slices.Sorted(maps.Keys(remedies)) {
		remedyRows = append(remedyRows, []string{"`" + code + "`", fmt.Sprint(remedies[code])})
	}

	text := "# Damage matrix\n\nWritten by `make damage`; see [the rules](../internal/damage/doc.go). " +
		machineInfo + ".\n\n" +
		s.headline() + "\n\nEach entry has three letters: for a single node, one node of three, and all three. With " +
		"`u`, every object was served unaided,\nand with `r` after a remedy. `L` means that the damage destroyed " +
		"objects, and that all those which salvage found were recovered.\n`F` is a failure.\n\n" +
		report.MarkdownTable(head, rows) +
		"\nA number marks a damage that is impossible:\n\n"
	for i, reason := range reasons {
		text += fmt.Sprintf("%d. %s%s.\n", i+1, strings.ToUpper(reason[:1]), reason[1:])
	}
	return text + "\n" + report.MarkdownTable([]string{"Advice that was followed", "Cells"}, remedyRows)
}
