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
	roles := equal(3, terabyte)
	r := make1(t, ReportInput{
		Roles:     roles,
		Params:    layout.DefaultParams(),
		Bandwidth: map[rt.NodeID]uint64{roles[0].Node: 9e6, roles[1].Node: 9e6, roles[2].Node: 1e6},
	})
	copies, coded := *r.Codes[0].RebuildSeconds, *r.Codes[1].RebuildSeconds
	if math.Abs(copies-2e5) > 1 || math.Abs(coded-2e6) > 1 {
		t.Errorf("rebuild in %g s from copies and %g s from fragments, want 2e5 and 2e6", copies, coded)
	}
}

// A new code is refused only if it gives up the survival of a zone. TestCodeWarnings has a code that is kept.
func TestNewCodeMustSurviveZone(t *testing.T) {
	for zones, want := range map[string]string{"abcd": "", "aabc": "zone_loss_destroys_data", "aaaa": ""} {
		var roles []layout.Role
		for i, zone := range zones {
			roles = append(roles, role(i, string(zone), terabyte))
		}
		previous, err := layout.Assign(roles, withCode(t, "none"), nil)
		if err != nil {
			t.Fatal(err)
		}
		report := make1(t, ReportInput{Previous: previous, Roles: roles, Params: withCode(t, "3+1")})
		if got := strings.TrimSpace(codes(report.Refusals)); got != want {
			t.Errorf("zones %s: refusals %q, want %q", zones, got, want)
		}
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
		{
			name:   "new code",
			from:   "none",
			to:     "2+1",
			before: three,
			after:  three,
			stored: 0,
			speed:  0,
			want:   "no_spare_fragment!",
		},
		{name: "accepted before", from: "2+1", to: "2+1", before: three, after: four, stored: 0, speed: 0, want: ""},
		{name: "fragment to spare", from: "2+1", to: "2+2", before: three, after: four, stored: 0, speed: 0, want: ""},
		{
			name:   "two fragments in a zone",
			from:   "2+1",
			to:     "2+1",
			before: three,
			after:  twoZones,
			stored: 0,
			speed:  0,
			want:   "fault_tolerance_reduced! zone_loss_destroys_data!",
		},
		{
			name:   "slow uplinks",
			from:   "2+1",
			to:     "2+1",
			before: three,
			after:  three,
			stored: 0,
			speed:  2_500_000,
			want:   "slow_rebuild",
		},
		{
			name:   "fast uplinks",
			from:   "2+1",
			to:     "2+1",
			before: three,
			after:  three,
			stored: 0,
			speed:  12_500_000,
			want:   "",
		},
		{
			name:   "bound by a small zone",
			from:   "2+2",
			to:     "2+2",
			before: append(three[:3:3], role(9, "zd", terabyte)),
			after:  append(three[:3:3], role(9, "zd", terabyte)),
			stored: 0,
			speed:  0,
			want:   "below_three_copies",
		},
		{
			name:   "removed",
			from:   "2+1",
			to:     "none",
			before: three,
			after:  three,
			stored: 3 * terabyte,
			speed:  0,
			want:   "fragments_expand",
		},
		{
			name:   "removed without room",
			from:   "2+1",
			to:     "none",
			before: three,
			after:  three,
			stored: 5 * terabyte,
			speed:  0,
			want:   "no_space_for_copies!",
		},
		{
			name:   "other k without room",
			from:   "2+1",
			to:     "3+1",
			before: three,
			after:  four,
			stored: 5 * terabyte,
			speed:  0,
			want:   "no_space_for_copies! no_spare_fragment!",
		},
	}
	for _, tt := range tests {
		in := ReportInput{
			Roles:          tt.after,
			Params:         withCode(t, tt.to),
			AnyBandwidth:   tt.speed,
			PartitionBytes: slices.Repeat([]uint64{tt.stored / 256}, 256),
		}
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
	in := ReportInput{
		Previous:       prev,
		Roles:          append(before[:2:2], role(9, "zc", terabyte)),
		Params:         prev.Params,
		PartitionBytes: slices.Repeat([]uint64{1e9}, 256),
		Bandwidth:      map[rt.NodeID]uint64{node(1): 1e6, node(2): 8e6, node(3): 4e6, node(9): 1e9},
	}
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
