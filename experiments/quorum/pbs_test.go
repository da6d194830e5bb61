package main

import (
	"encoding/csv"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"testing"
)

// The table in README.md has the committed data, and that agrees with the paper.
func TestPBSTable(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile("pbs.csv")
	if err != nil {
		t.Fatal(err)
	}
	rows, err := csv.NewReader(strings.NewReader(string(data))).ReadAll()
	if err != nil || len(rows) != 1+4*len(pbsProfiles) {
		t.Fatalf("%d lines: %v", len(rows), err)
	}
	for _, c := range []struct {
		row, column       int // within a profile's lines of pbs.csv
		paper             [4]float64
		absolute, percent float64 // the tolerance
	}{
		{row: 0, column: 5, paper: [4]float64{97.4, 43.9, 89.3, 33}, absolute: 1},
		{row: 1, column: 5, paper: [4]float64{99.9, 99.9, 99.9, 99.9}, absolute: 0.1},
		{row: 2, column: 5, paper: [4]float64{99.9, 99.9, 99.9, 99.9}, absolute: 0.1},
		{row: 3, column: 6, paper: [4]float64{1.62, 1.64, 33.2, 151.3}, percent: 15},
		{row: 3, column: 7, paper: [4]float64{1.64, 21, 428, 167.7}, percent: 15},
	} {
		line := "|"
		for i, paper := range c.paper {
			text := rows[1+4*i+c.row][c.column]
			ours, err := strconv.ParseFloat(text, 64)
			if err != nil || math.Abs(ours-paper) > c.absolute+paper*c.percent/100 {
				t.Errorf("%s: the paper has %v, and pbs.csv has %s", pbsProfiles[i].name, paper, text)
			}
			line += fmt.Sprintf(" %v / %s |", paper, text)
		}
		if !strings.Contains(string(readme), line) {
			t.Errorf("README.md lacks the cells %s", line)
		}
	}
}

// A short run finds the paper's share of consistent reads for LinkedIn's disks, and no stale read with majorities.
func TestPBSOnDisks(t *testing.T) {
	const trials = 500
	for q, share := range map[quorumSizes]float64{{1, 1}: 0.439, {2, 2}: 1} {
		r, err := pbsProfiles[1].measure(1, q, 0, trials)
		if err != nil || !near(int(math.Round(r.consistent*trials/100)), trials, share) {
			t.Errorf("%+v: %.1f %% of the reads are consistent, want %.1f %%: %v", q, r.consistent, 100*share, err)
		}
	}
}
