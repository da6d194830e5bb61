//go:build linux

package main

import (
	"testing"

	"granary/bench/report"
	"granary/core/lib/golden"
)

func TestCommittedDataMeetsTargets(t *testing.T) {
	results := golden.Must(report.Load("data.csv"))
	_, missed := formatResults(results, 0.5, 0.25)
	if _, stricter := formatResults(results, 0.3, 0.25); missed != nil || stricter == nil {
		t.Errorf("missed: %v; with a stricter ratio: %v", missed, stricter)
	}
}
