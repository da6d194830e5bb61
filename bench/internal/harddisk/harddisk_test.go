//go:build linux

package harddisk

import (
	"testing"

	"granary/bench/report"
	"granary/core/lib/golden"
)

func TestPageMatchesData(t *testing.T) {
	results := golden.Must(report.Load("../../results/harddisk.csv"))
	golden.Check(t, "../../results/harddisk.md", formatPage(results))
}
