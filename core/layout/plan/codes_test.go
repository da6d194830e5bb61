package plan

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
)

func withCode(t *testing.T, name string) layout.Params {
	t.Helper()
	p, err := layout.DefaultParams().WithCode(name)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestListedCodes(t *testing.T) {
	r := make1(t, ReportInput{Roles: equal(4, 8*terabyte), Params: withCode(t, "2+2")})
	var got []string
	for _, o := range r.Codes {
		got = append(got, fmt.Sprint(o.Code, " ", formatBytes(o.Usable), " ", o.Spare, " ", o.Chosen))
	}
	want := []string{"none 10.7 TB 1 false", "2+1 21.3 TB 0 false", "3+1 24 TB 0 false", "2+2 16 TB 1 true"}
	if !slices.Equal(got, want) {
		t.Errorf("codes %q, want %q", got, want)
	}
	if share := r.Dispersion.Rebuild; math.Abs(share-2.0/3) > 0.01 {
		t.Errorf("each of three peers sends %g of a lost node's data, want two thirds", share)
	}
}

// TestRebuildWaitsForSlowestNeededZone checks that a fast zone cannot send the fragments of a slow one.
func TestRebuildWaitsForSlowestNeededZone(t *testing.T) {
	r := make1(t, ReportInput{Roles: equal(3, terabyte), Params: layout.DefaultParams(),
		ZoneBandwidth: map[layout.ZoneName]uint64{"za": 9e6, "zb": 9e6, "zc": 1e6}})
	copies, coded := *r.Codes[0].RebuildSeconds, *r.Codes[1].RebuildSeconds
	if math.Abs(copies-2e5) > 1 || math.Abs(coded-2e6) > 1 {
		t.Errorf("rebuild in %g s from copies and %g s from fragments, want 2e5 and 2e6", copies, coded)
	}
}

func TestCodeWarnings(t *testing.T) {
	three, four := equal(3, 8*terabyte), equal(4, 8*terabyte)
	twoZones := append(slices.Clone(three[:2]), role(3, "za", 8*terabyte))
	tests := []struct {
		name, from, to string
		before, after  []layout.Role
		stored, speed  uint64
		want           string // ! marks a warning that needs confirmation
	}{
		{"new code", "none", "2+1", three, three, 0, 0, "no_spare_fragment!"},
		{"accepted before", "2+1", "2+1", three, four, 0, 0, ""},
		{"fragment to spare", "2+1", "2+2", three, four, 0, 0, ""},
		{"two fragments in a zone", "2+1", "2+1", three, twoZones, 0, 0,
			"fault_tolerance_reduced! zone_loss_destroys_data!"},
		{"slow uplinks", "2+1", "2+1", three, three, 0, 2_500_000, "slow_rebuild"},
		{"fast uplinks", "2+1", "2+1", three, three, 0, 12_500_000, ""},
		{"bound by a small zone", "2+2", "2+2", append(three[:3:3], role(9, "zd", terabyte)),
			append(three[:3:3], role(9, "zd", terabyte)), 0, 0, "below_three_copies"},
		{"removed", "2+1", "none", three, three, 3 * terabyte, 0, "fragments_expand"},
		{"removed without room", "2+1", "none", three, three, 5 * terabyte, 0, "no_space_for_copies!"},
		{"other k without room", "2+1", "3+1", three, four, 5 * terabyte, 0, "no_space_for_copies! no_spare_fragment!"},
	}
	for _, tt := range tests {
		in := ReportInput{Roles: tt.after, Params: withCode(t, tt.to), AnyBandwidth: tt.speed,
			PartitionBytes: slices.Repeat([]uint64{tt.stored / 256}, 256)}
		var err error
		if in.Previous, err = layout.Assign(tt.before, withCode(t, tt.from), nil); err != nil {
			t.Fatal(err)
		}
		if got := strings.TrimSpace(codes(make1(t, in).Warnings)); got != tt.want {
			t.Errorf("%s: warnings %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestMigrationOfFragments replaces one of three nodes, each of which stores 256 GB.
func TestMigrationOfFragments(t *testing.T) {
	before := equal(3, terabyte)
	prev, err := layout.Assign(before, withCode(t, "2+1"), nil)
	if err != nil {
		t.Fatal(err)
	}
	in := ReportInput{Previous: prev, Roles: append(before[:2:2], role(9, "zc", terabyte)), Params: prev.Params,
		PartitionBytes: slices.Repeat([]uint64{1e9}, 256),
		Bandwidth:      map[rt.NodeID]uint64{node(1): 1e6, node(2): 8e6, node(3): 4e6, node(9): 1e9}}
	if got := *make1(t, in).Migration.Seconds; math.Abs(got-64_000) > 1 {
		t.Errorf("%g s from the former holder, want 64000", got)
	}
	in.Down = []rt.NodeID{node(3)}
	if got := *make1(t, in).Migration.Seconds; math.Abs(got-256_000) > 1 {
		t.Errorf("%g s from both other fragments, want 256000", got)
	}
	in.Down = append(in.Down, node(2))
	if got := codes(make1(t, in).Warnings); !strings.Contains(got, string(SourcesOffline)) {
		t.Errorf("warnings with one fragment left: %q", got)
	}
}
