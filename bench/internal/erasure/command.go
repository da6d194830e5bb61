// Package erasure implements "bench erasure", which compares the code 2+1 with three copies on three real nodes:
// disk space, the CPU time of all nodes, and the traffic between them. The two classes take turns in one
// cluster, because ratios within a run are more stable than absolute times. MinIO with 2+1 can take turns too,
// both with and without TLS.
package erasure

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/report"
)

// Main runs the erasure subcommand. It fails if a ratio misses its target.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	var binary, minioBinary string
	h.GranaryFlag(&binary)
	h.ProgramFlag(&minioBinary, "minio", "", "`path` of a MinIO binary to compare with")
	h.ResultsFlag()
	rounds := h.Flags.Int("rounds", 5, "turns of each class")
	objects := h.Flags.Int("objects", 3, "objects of 64 MiB in each turn")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if *rounds < 1 || *objects < 1 {
		return errors.New("-rounds and -objects must be at least 1")
	}
	c, err := cluster.StartThreeNodes(ctx, cluster.Options{Binary: binary, Folder: filepath.Join(h.Dir, "granary")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := c.EnableErasureCode(ctx); err != nil {
		return err
	}
	stores := []*store{{cluster: c, bucket: "replicated"}, {cluster: c, bucket: "coded", class: cluster.CodedClass}}
	var peers []report.System
	if minioBinary != "" {
		peers = []report.System{report.MinIO, report.MinIOWithTLS}
	}
	for i, system := range peers {
		name := fmt.Sprint("peer", i+1)
		o := cluster.Options{Binary: minioBinary, Folder: filepath.Join(h.Dir, name)}
		peer, err := cluster.StartSystem(ctx, system, o, 3)
		if err != nil {
			return fmt.Errorf("%s: %w", system, err)
		}
		defer peer.Close()
		stores = append(stores, &store{cluster: peer, bucket: name, peer: system})
	}
	for _, s := range stores {
		if err := s.createBucket(ctx); err != nil {
			return err
		}
	}
	lastID := uint64(0)
	for round := range *rounds + 1 {
		for _, s := range stores {
			costs, err := s.measureTurn(ctx, lastID+1, *objects)
			if err != nil {
				return fmt.Errorf("%s: %w", s.bucket, err)
			}
			if lastID += uint64(*objects); round > 0 { // the first round fills the buffer pools
				s.turns = append(s.turns, costs)
			}
		}
	}
	table, missed := formatResults(stores)
	return errors.Join(missed, h.WriteReport("erasure.md", fmt.Sprintf("# Erasure coding and three copies\n\n"+
		"Written by `go run ./bench erasure`. %s.\n\nThree nodes on one machine have the code 2+1. One client writes "+
		"and reads objects of 64 MiB, through each node in turn.\nThe figures are per object, for all nodes together, "+
		"and are the medians of %d turns of %d objects.\ngranary's nodes talk to each other over TLS, but its client "+
		"does not use it. MinIO, if it is listed, has the code 2+1,\nand uses TLS either for both or for neither."+
		"\n\n%s", h.MachineInfo, *rounds, *objects, table)))
}

// quantities lists the rows of the report. target is the largest acceptable ratio of coded to replicated, or 0.
var quantities = []struct {
	name   string
	target float64
	value  func(turnCosts) float64
}{
	{"disk, MiB", 0.51, func(t turnCosts) float64 { return t.put.diskMiB }},
	{"PUT, CPU ms", 0, func(t turnCosts) float64 { return t.put.cpuMillis }},
	{"PUT, MiB between nodes", 0.55, func(t turnCosts) float64 { return t.put.trafficMiB }},
	{"PUT, ms", 0, func(t turnCosts) float64 { return t.put.millis }},
	{"GET, CPU ms", 3, func(t turnCosts) float64 { return t.get.cpuMillis }},
	{"GET, MiB between nodes", 0, func(t turnCosts) float64 { return t.get.trafficMiB }},
	{"GET, ms", 0, func(t turnCosts) float64 { return t.get.millis }},
}

// formatResults returns a Markdown table for the replicated class, the coded class and any peers, and an
// error for each missed target.
func formatResults(stores []*store) (table string, missed error) {
	head := []string{"", "three copies", "2+1", "ratio", "target"}
	for _, s := range stores[2:] {
		head = append(head, string(s.peer), fmt.Sprint("2+1 to ", s.peer))
	}
	formatRatio := func(a, b float64) string {
		if b < 1 { // not measured, or only background traffic
			return ""
		}
		return fmt.Sprintf("%.3f", a/b)
	}
	var lines [][]string
	for _, q := range quantities {
		var medians []float64
		for _, s := range stores {
			var values []float64
			for _, t := range s.turns {
				values = append(values, q.value(t))
			}
			slices.Sort(values)
			medians = append(medians, values[len(values)/2])
		}
		copies := medians[0]
		coded := medians[1]
		target := ""
		if q.target > 0 {
			target = fmt.Sprint("≤ ", q.target)
			if copies == 0 || coded/copies > q.target {
				missed = errors.Join(missed, fmt.Errorf("%s: the ratio is %.3f, want %s", q.name, coded/copies, target))
			}
		}
		line := []string{q.name, report.FormatNumber(copies), report.FormatNumber(coded), formatRatio(coded, copies),
			target}
		for _, peer := range medians[2:] {
			if peer > 0 {
				line = append(line, report.FormatNumber(peer), formatRatio(coded, peer))
			} else {
				line = append(line, "", "")
			}
		}
		lines = append(lines, line)
	}
	return report.MarkdownTable(head, lines), missed
}
