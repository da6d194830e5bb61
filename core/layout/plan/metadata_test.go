package plan

import (
	"slices"
	"strings"
	"testing"

	"granary/core/layout"
)

// A node that small objects have filled slightly beyond its capacity can be replaced by one of the same size.
func TestFullNodeCanBeReplaced(t *testing.T) {
	roles := equal(3, terabyte)
	params := withCode(t, "none")
	previous, err := layout.Assign(roles, params, nil)
	if err != nil {
		t.Fatal(err)
	}

	for percent, want := range map[uint64]string{101: "", 120: "insufficient_space"} {
		rows := make([]uint64, params.Partitions)
		rows[0] = terabyte / 100 * percent
		report := make1(t, ReportInput{
			Previous:       previous,
			Roles:          append(slices.Clone(roles[:2]), role(4, string(roles[2].Zone), terabyte)),
			Params:         params,
			PartitionBytes: make([]uint64, params.Partitions),
			RowBytes:       rows,
		})
		if got := strings.TrimSpace(codes(report.Refusals)); got != want {
			t.Errorf("%d %% full: refusals %q, want %q", percent, got, want)
		}
	}
}

// The tolerance for a replacement does not let a node's capacity fall below the data that it already has.
func TestCapacityCannotFallBelowRows(t *testing.T) {
	params := withCode(t, "none")
	previous, err := layout.Assign(equal(3, 2*terabyte), params, nil)
	if err != nil {
		t.Fatal(err)
	}

	rows := make([]uint64, params.Partitions)
	rows[0] = terabyte / 100 * 101
	report := make1(t, ReportInput{
		Previous:       previous,
		Roles:          equal(3, terabyte),
		Params:         params,
		PartitionBytes: make([]uint64, params.Partitions),
		RowBytes:       rows,
	})
	if got := codes(report.Refusals); !strings.Contains(got, "insufficient_space") {
		t.Errorf("refusals %q, want insufficient_space", got)
	}
}
