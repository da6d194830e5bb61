package layout

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// TestValidateRefuses corrupts a valid version in every way that Validate detects.
func TestValidateRefuses(t *testing.T) {
	params := Params{Replicas: 3, MinZones: 2, Partitions: 8}
	roles := append(talk(), role(8, "pluto", 0))
	good := assign(t, roles, params, nil)
	gateway := uint16(len(good.Roles) - 1)
	tests := []struct {
		name   string
		damage func(v *Version)
		text   string
	}{
		{name: "no number", damage: func(v *Version) { v.Number = 0 }, text: "number 0"},
		{name: "first with parent", damage: func(v *Version) { v.Parent = Hash{1} }, text: "number 1 with parent"},
		{name: "later without parent", damage: func(v *Version) { v.Number = 2 }, text: "number 2 with parent"},
		{name: "algorithm", damage: func(v *Version) { v.Algorithm = 0 }, text: "no algorithm"},
		{name: "parameters", damage: func(v *Version) { v.Params.Replicas = 0 }, text: "replicas 0"},
		{
			name:   "roles out of order",
			damage: func(v *Version) { v.Roles[0], v.Roles[1] = v.Roles[1], v.Roles[0] },
			text:   "not above",
		},
		{name: "role twice", damage: func(v *Version) { v.Roles[1] = v.Roles[0] }, text: "not above"},
		{name: "bad role", damage: func(v *Version) { v.Roles[0].Zone = "" }, text: "zone \"\""},
		{name: "short table", damage: func(v *Version) { v.Table = v.Table[1:] }, text: "table of 23 entries: want 24"},
		{name: "long table", damage: func(v *Version) { v.Table = append(v.Table, 0) }, text: "table of 25 entries"},
		{name: "no table", damage: func(v *Version) { v.Table = nil }, text: "table of 0 entries"},
		{name: "index out of range", damage: func(v *Version) { v.Table[0] = 99 }, text: "entry 0 is role 99"},
		{name: "gateway stores", damage: func(v *Version) { v.Table[2] = gateway }, text: "entry 2 is role 7"},
		{
			name:   "row out of order",
			damage: func(v *Version) { v.Table[0], v.Table[1] = v.Table[1], v.Table[0] },
			text:   "do not ascend",
		},
		{name: "node twice", damage: func(v *Version) { v.Table[1] = v.Table[0] }, text: "do not ascend"},
		{
			name:   "one zone",
			damage: func(v *Version) { copy(v.Table, []uint16{4, 5, 6}) },
			text:   `in zones ["neptune"], want 2`,
		},
		{
			name: "too few nodes",
			damage: func(v *Version) {
				v.Params.Replicas, v.Params.Partitions = 8, 2
				v.Table = v.Table[:16]
			},
			text: "8 needed",
		},
		{name: "size too great", damage: func(v *Version) { v.Size++ }, text: "the loads allow"},
		{name: "size too small", damage: func(v *Version) { v.Size-- }, text: "the loads allow"},
		{
			name:   "better table exists",
			damage: func(v *Version) { v.Roles[gateway].Capacity = 20 * terabyte },
			text:   "the optimum is",
		},
	}
	for _, tt := range tests {
		v := *good
		v.Roles, v.Table = slices.Clone(good.Roles), slices.Clone(good.Table)
		tt.damage(&v)
		if err := v.Validate(); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), tt.text) {
			t.Errorf("%s: %v; want ErrInvalid with %q", tt.name, err, tt.text)
		}
	}
	if err := good.Validate(); err != nil {
		t.Errorf("the good one: %v", err)
	}
}

// TestValidateBounded checks that the error for a completely corrupt table has a bounded length.
func TestValidateBounded(t *testing.T) {
	v := *assign(t, talk(), DefaultParams(), nil)
	v.Table = make(Table, len(v.Table))
	err := v.Validate()
	if !errors.Is(err, ErrInvalid) || len(err.Error()) > 10_000 || !strings.Contains(err.Error(), "more") {
		t.Errorf("%d bytes of error: %.200v", len(err.Error()), err)
	}
}

// TestValidateAnyEntry checks that changing any table entry is detected when all nodes are full.
func TestValidateAnyEntry(t *testing.T) {
	roles := []Role{role(1, "a", 64), role(2, "a", 64), role(3, "b", 64), role(4, "b", 64)}
	good := assign(t, roles, Params{Replicas: 2, Partitions: 16}, nil)
	rapid.Check(t, func(t *rapid.T) {
		v := *good
		v.Table = slices.Clone(good.Table)
		i := rapid.IntRange(0, len(v.Table)-1).Draw(t, "entry")
		v.Table[i] = rapid.Uint16Max(5).Draw(t, "role")
		if err := v.Validate(); (err == nil) != (v.Table[i] == good.Table[i]) {
			t.Fatalf("entry %d from %d to %d: %v", i, good.Table[i], v.Table[i], err)
		}
	})
}
