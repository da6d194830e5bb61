//go:build linux

package scale

import (
	"testing"

	"granary/bench/report"
	"granary/core/lib/golden"
)

func TestPageMatchesData(t *testing.T) {
	results := golden.Must(report.Load("../../results/scale/data.csv"))
	page, figures := formatPage(results)
	golden.Check(t, "../../results/scale/README.md", page)
	golden.Check(t, "../../results/scale/figures.toml", figures)
}
