package k2v

import (
	"testing"

	"granary/bench/report"
	"granary/core/lib/golden"
)

func TestPageMatchesData(t *testing.T) {
	golden.Check(t, "../../results/k2v.md", formatPage(golden.Must(report.Load("../../results/k2v.csv"))))
}
