package lifecycle

import (
	"slices"
	"testing"
)

// TestTargetClass checks which transitions are due on January 20 for versions that were written on January 19, 10
// and 1.
func TestTargetClass(t *testing.T) {
	const ia, glacier, large, small = "STANDARD_IA", "GLACIER", 128 << 10, 128<<10 - 1
	type all = []Transition
	for _, tt := range []struct {
		name string
		rule Rule
		size int64
		want [3]string
	}{
		{"day 0", Rule{Transitions: all{{Class: ia}}}, large, [3]string{ia}},
		{"day 1 is rounded up", Rule{Transitions: all{{Class: ia, Days: 1}}}, large, [3]string{}},
		{"the coldest wins", Rule{Transitions: all{{Class: glacier}, {Class: ia}}}, large, [3]string{glacier}},
		{"a future date", Rule{Transitions: all{{Class: ia, Date: at(21, 0).Unix()}}}, large, [3]string{}},
		{"a past date", Rule{Transitions: all{{Class: ia, Date: at(20, 0).Unix()}}}, large, [3]string{ia}},
		{"disabled", Rule{Disabled: true, Transitions: all{{Class: ia}}}, large, [3]string{}},
		{"too small", Rule{Transitions: all{{Class: glacier}}}, small, [3]string{}},
		{"a size filter", Rule{Filter: Filter{SizeMin: 1}, Transitions: all{{Class: ia}}}, small, [3]string{ia}},
		{"small archives", Rule{MinimumVariesByClass: true, Transitions: all{{Class: glacier}},
			NoncurrentTransitions: all{{Class: ia}}}, small, [3]string{glacier}},
		{"days since it was replaced", Rule{NoncurrentTransitions: all{{Class: ia, Days: 5}}}, large,
			[3]string{2: ia}},
		{"all old versions", Rule{NoncurrentTransitions: all{{Class: ia}}}, large, [3]string{"", ia, ia}},
		{"except the newest", Rule{NoncurrentTransitions: all{{Class: ia, Kept: 1}}}, large, [3]string{2: ia}},
	} {
		rules := Rules{tt.rule}
		if err := rules.CheckAndAssignIDs(); err != nil {
			t.Fatal(err)
		}
		e := rules.NewEvaluator(CalendarDay, at(20, 12), "k")
		var got []string
		for _, date := range []int{19, 10, 1} {
			e.Add(Version{Size: tt.size, Modified: at(date, 12)})
			got = append(got, e.TargetClass())
		}
		if !slices.Equal(got, tt.want[:]) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
