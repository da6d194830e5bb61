package plan

import (
	"slices"
	"strings"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
)

func equal(n int, capacity uint64) []layout.Role {
	var roles []layout.Role
	for i := range n {
		roles = append(roles, role(i+1, "z"+string(rune('a'+i)), capacity))
	}
	return roles
}

// TestWarnings checks that each warning appears exactly when its condition holds.
func TestWarnings(t *testing.T) {
	p := layout.DefaultParams()
	three := equal(3, 10*terabyte)
	with := func(roles []layout.Role, more ...layout.Role) []layout.Role {
		return append(slices.Clone(roles), more...)
	}
	sized := func(i int, capacity uint64) []layout.Role {
		roles := slices.Clone(three)
		roles[i].Capacity = capacity
		return roles
	}
	bytes := slices.Repeat([]uint64{terabyte / 256}, 256)
	uneven := slices.Clone(bytes)
	uneven[7] *= 5
	two := p
	two.Replicas = 2
	fourth := role(9, "zd", 10*terabyte)
	tests := []struct {
		name  string
		first []layout.Role // none: a first layout
		in    ReportInput
		codes string // ! asks
		text  string // in one of the notices
	}{
		{name: "plain", in: ReportInput{Roles: three, Params: p}},
		{name: "unchanged", first: three, in: ReportInput{Roles: three, Params: p}},
		{name: "grows", first: three, in: ReportInput{Roles: with(three, fourth), Params: p}},
		{
			name:  "falls",
			first: three,
			in:    ReportInput{Roles: sized(0, 9*terabyte), Params: p},
			codes: "usable_capacity_reduced!",
			text:  "falls from 10 TB to 9 TB",
		},
		{
			name:  "zone goes",
			first: with(three, role(9, "za", 10*terabyte)),
			in: ReportInput{
				Roles: with(three[:2],
					role(9, "za", 10*terabyte)),
				Params: p,
			},
			codes: "fault_tolerance_reduced!",
			text:  "loss of any node; without zone za, everything stops. Now it survives the loss of any zone",
		},
		{
			name:  "fewer replicas",
			first: three,
			in:    ReportInput{Roles: three, Params: two},
			codes: "fault_tolerance_reduced! replicas_reduced!",
			text:  "2 replicas instead of 3",
		},
		{
			name:  "idle node",
			first: three,
			in:    ReportInput{Roles: with(sized(2, 5*terabyte), role(9, "za", terabyte)), Params: p},
			codes: "usable_capacity_reduced! idle_node!",
			text:  "adds 1 TB to za but gets no partition",
		},
		{
			name:  "idle capacity",
			first: three,
			in:    ReportInput{Roles: sized(1, 11*terabyte), Params: p},
			codes: "idle_capacity",
			text:  "grows by 1 TB, but usable capacity does not increase",
		},
		{
			name:  "above disks",
			first: three,
			in: ReportInput{
				Roles:     with(three, fourth),
				Params:    p,
				DiskBytes: map[rt.NodeID]uint64{node(9): 7 * terabyte},
			},
			codes: "capacity_above_disks!",
			text:  "is 10 TB, but its disks hold only 7 TB",
		},
		{
			name: "above disks in a first layout",
			in: ReportInput{
				Roles:     three,
				Params:    p,
				DiskBytes: map[rt.NodeID]uint64{node(1): terabyte},
			},
			codes: "capacity_above_disks!",
		},
		{
			name:  "slightly above disks, or accepted before",
			first: three,
			in: ReportInput{
				Roles:     with(three, fourth),
				Params:    p,
				DiskBytes: map[rt.NodeID]uint64{node(1): terabyte, node(9): 9 * terabyte},
			},
		},
		{
			name:  "below size",
			first: three,
			in:    ReportInput{Roles: with(three, role(9, "za", 1000)), Params: p},
			codes: "idle_node! too_small",
			text:  "smaller than one partition of 39.1 GB",
		},
		{
			name:  "few partitions",
			in:    ReportInput{Roles: three, Params: layout.Params{Replicas: 3, Partitions: 2}},
			codes: "", // nothing is lost with equal nodes
		},
		{
			name: "lost to rounding",
			in: ReportInput{
				Roles:  randomCluster(20, 5),
				Params: layout.Params{Replicas: 3, Partitions: 64},
			},
			codes: "few_partitions",
			text:  "64 partitions lose 4.87 % to rounding; with 256, 60.2 TB would be usable",
		},
		{
			name:  "no room",
			first: three,
			in:    ReportInput{Roles: sized(0, terabyte/2), Params: p, PartitionBytes: bytes},
			codes: "usable_capacity_reduced!",
			text:  "would hold 1 TB at current partition sizes, 500 GB more than its 500 GB",
		},
		{
			name:  "uneven",
			first: three,
			in:    ReportInput{Roles: three, Params: p, PartitionBytes: uneven},
			codes: "uneven_partitions",
			text:  "the largest partition holds 19.5 GB, the mean is 3.97 GB",
		},
		{
			name:  "down gains",
			first: three,
			in:    ReportInput{Roles: with(three, fourth), Params: p, Down: []rt.NodeID{node(9)}},
			codes: "target_offline!",
			text:  "assigned to nodes that are down: ",
		},
		{
			name:  "no source",
			first: three,
			in: ReportInput{
				Roles:  with(three, fourth),
				Params: p,
				Down:   []rt.NodeID{node(1), node(2), node(3)},
			},
			codes: "sources_offline!",
			text:  "192 replicas cannot be copied",
		},
	}
	for _, tt := range tests {
		if tt.first != nil {
			tt.in.Previous = make1(t, ReportInput{Roles: tt.first, Params: p}).Next
		}
		r := make1(t, tt.in)
		if got := codes(r.Warnings); got != tt.codes || r.Confirm != strings.Contains(got, "!") {
			t.Errorf("%s: warnings %q, confirm %v; want %q", tt.name, got, r.Confirm, tt.codes)
		}
		all := append(slices.Clone(r.Refusals), r.Warnings...)
		found := slices.ContainsFunc(all, func(n Notice) bool { return strings.Contains(n.Text, tt.text) })
		if tt.text != "" && !found {
			t.Errorf("%s: no notice says %q: %v", tt.name, tt.text, all)
		}
	}
}

// TestHeadline checks that the report begins with the failures that the layout survives and the nodes that
// must return first.
func TestHeadline(t *testing.T) {
	in := ReportInput{
		Roles:  equal(3, terabyte),
		Params: layout.DefaultParams(),
		Names: map[rt.NodeID]string{
			node(2): "beta"},
	}
	for _, tt := range []struct {
		down []rt.NodeID
		want string
	}{
		{down: nil, want: "any zone"},
		{down: []rt.NodeID{node(2)}, want: "any zone; once these are up: beta"},
	} {
		in.Down = tt.down
		if got := make1(t, in).Text(); !strings.HasPrefix(got, "survives the loss of: "+tt.want+"\n") {
			t.Errorf("got %.200s, want %s", got, tt.want)
		}
	}
}

// TestNoUnsafeAdvice checks that fewer zones per partition are suggested only if the cluster would still
// survive the loss of any zone, regardless of the capacity gained.
func TestNoUnsafeAdvice(t *testing.T) {
	roles := append(equal(4, 10*terabyte), role(9, "ze", terabyte))
	for replicas, want := range map[int][]int{3: nil, 5: {4}} {
		var fewer []int
		r := make1(t, ReportInput{Roles: roles, Params: layout.Params{Replicas: replicas, Partitions: 64}})
		for _, w := range r.WhatIf {
			if w.MinZones > 0 && w.MinZones < r.Settings.MinZones {
				fewer = append(fewer, w.MinZones)
			}
		}
		if !slices.Equal(fewer, want) || r.Confirm {
			t.Errorf("%d replicas: proposes %v zones, want %v; %v", replicas, fewer, want, r.Warnings)
		}
	}
}

// TestTightRoom covers two full nodes that exchange a partition while neither has space for the incoming one.
func TestTightRoom(t *testing.T) {
	roles := append(equal(3, 4000), role(9, "za", 4000))
	p := layout.Params{Replicas: 3, Partitions: 4}
	first := make1(t, ReportInput{Roles: roles, Params: p}).Next
	next := *first
	next.Number, next.Table = 2, slices.Clone(first.Table)
	last := uint16(len(roles) - 1)
	here := slices.IndexFunc(first.Table, func(i uint16) bool { return i == 0 })
	there := slices.IndexFunc(first.Table, func(i uint16) bool { return i == last })
	next.Table[here], next.Table[there] = last, 0
	in := ReportInput{Previous: first, Next: &next, PartitionBytes: slices.Repeat([]uint64{1900}, 4)}
	r := make1(t, in)
	if got := codes(r.Warnings); got != "low_migration_space! low_migration_space!" || r.Migration.Bytes != 3800 {
		t.Errorf("warnings %q, %d bytes", got, r.Migration.Bytes)
	}
	in.PartitionBytes = slices.Repeat([]uint64{1000}, 4)
	if got := codes(make1(t, in).Warnings); got != "" {
		t.Errorf("with room: %q", got)
	}
}

// TestRefusals checks that an impossible layout yields a report with the reason.
func TestRefusals(t *testing.T) {
	p := layout.DefaultParams()
	zones := p
	zones.MinZones = 3
	bad := p
	bad.Partitions, bad.Tolerance = 100, 9999
	twoZones := []layout.Role{role(1, "a", 100), role(2, "b", 100), role(3, "b", 100)}
	tests := []struct {
		name string
		in   ReportInput
		code string
		text string
	}{
		{
			name: "no nodes",
			in:   ReportInput{Params: p},
			code: "too_few_nodes",
			text: "0 storage nodes, 3 needed for 3 replicas",
		},
		{
			name: "gateways",
			in:   ReportInput{Roles: append(equal(2, 1), role(3, "c", 0)), Params: p},
			code: "too_few_nodes",
			text: "2 storage nodes",
		},
		{
			name: "zones",
			in:   ReportInput{Roles: twoZones, Params: zones},
			code: "too_few_zones",
			text: "in 2 zones (a and b), 3 needed",
		},
		{
			name: "regions",
			in: ReportInput{
				Roles:  []layout.Role{role(1, "eu/a", 1), role(2, "eu/b", 1), role(3, "eu/c", 1)},
				Params: layout.Params{Replicas: 3, Partitions: 1, MinRegions: 2},
			},
			code: "too_few_regions",
			text: "in 1 region (eu), 2 needed",
		},
		{
			name: "tiny",
			in:   ReportInput{Roles: equal(3, 100), Params: p},
			code: "too_little_capacity",
			text: "one byte in 3 zones",
		},
		{
			name: "parameters",
			in:   ReportInput{Roles: equal(3, 100), Params: bad},
			code: "invalid_parameter invalid_parameter",
			text: "partitions 100: want a power of two",
		},
	}
	for _, tt := range tests {
		r := make1(t, tt.in)
		if got := codes(r.Refusals); got != tt.code || r.Next != nil {
			t.Errorf("%s: refusals %q, want %q", tt.name, got, tt.code)
		} else if !strings.Contains(r.Refusals[0].Text, tt.text) || r.Refusals[0].Remedy == "" {
			t.Errorf("%s: %v, want %q", tt.name, r.Refusals, tt.text)
		}
		if len(r.Nodes) != len(tt.in.Roles) {
			t.Errorf("%s: %d nodes described, want %d", tt.name, len(r.Nodes), len(tt.in.Roles))
		}
	}
	if _, err := BuildReport(ReportInput{Params: p, PartitionBytes: []uint64{1}}); err == nil {
		t.Error("sizes of partitions without a version in force")
	}
}

// TestMeasuredPartitionSizes checks that measured sizes are split and merged along with the partitions.
func TestMeasuredPartitionSizes(t *testing.T) {
	p := layout.Params{Replicas: 3, Partitions: 4}
	first := make1(t, ReportInput{Roles: equal(3, 1<<20), Params: p}).Next
	for _, partitions := range []int{2, 4, 16} {
		p.Partitions = partitions
		in := ReportInput{Previous: first, Roles: first.Roles, Params: p}
		in.PartitionBytes = []uint64{40, 80, 120, 160}
		r := make1(t, in)
		for _, n := range r.Nodes {
			if n.Stored != 400 || n.StoredAfter != 400 || n.Before != partitions || n.Gained != 0 {
				t.Errorf("%d partitions: %+v", partitions, n)
			}
		}
	}
}
