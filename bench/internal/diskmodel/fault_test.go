package diskmodel

import (
	"slices"
	"testing"
)

func TestFaultFailsOverlappingRequests(t *testing.T) {
	f := faultState{Fault: Fault{Operations: Writes, Ranges: []Range{{50, 60}, {10, 20}}, Skip: 1, Limit: 2}}
	for _, step := range []struct {
		name      string
		op        Operations
		request   Range
		goodBytes int64
		fails     bool
	}{
		{"the first match is skipped", Writes, Range{10, 20}, 10, false},
		{"another operation", Reads, Range{10, 20}, 10, false},
		{"between the ranges", Writes, Range{20, 50}, 30, false},
		{"across both ranges", Writes, Range{4, 70}, 6, true},
		{"from inside a range", Writes, Range{59, 70}, 0, true},
		{"after the limit", Writes, Range{10, 20}, 10, false},
	} {
		if goodBytes, fails := f.apply(step.op, step.request); goodBytes != step.goodBytes || fails != step.fails {
			t.Errorf("%s: got %d, %t; want %d, %t", step.name, goodBytes, fails, step.goodBytes, step.fails)
		}
	}
}

func TestSubtract(t *testing.T) {
	got := Subtract([]Range{{0, 10}, {20, 30}, {40, 50}}, []Range{{2, 4}, {20, 45}, {50, 60}})
	if want := []Range{{0, 2}, {4, 10}, {45, 50}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
