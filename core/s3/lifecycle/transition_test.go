package lifecycle

import (
	"slices"
	"testing"
)

// TestTargetClass checks which transitions are due on January 20 for versions that were written on January 19, 10
// and 1.
func TestTargetClass(t *testing.T) {
	const (
		ia      = "STANDARD_IA"
		glacier = "GLACIER"
		large   = 128 << 10
		small   = 128<<10 - 1
	)
	type all = []Transition
	for _, tt := range []struct {
		name string
		rule Rule
		size int64
		want [3]string
	}{
		{name: "day 0", rule: Rule{Transitions: all{{Class: ia}}}, size: large, want: [3]string{ia}},
		{
			name: "day 1 is rounded up",
			rule: Rule{Transitions: all{{Class: ia, Days: 1}}},
			size: large,
			want: [3]string{},
		},
		{
			name: "the coldest wins",
			rule: Rule{Transitions: all{{Class: glacier}, {Class: ia}}},
			size: large,
			want: [3]string{glacier},
		},
		{
			name: "a future date",
			rule: Rule{Transitions: all{{Class: ia, Date: at(21, 0).Unix()}}},
			size: large,
			want: [3]string{},
		},
		{
			name: "a past date",
			rule: Rule{Transitions: all{{Class: ia, Date: at(20, 0).Unix()}}},
			size: large,
			want: [3]string{ia},
		},
		{name: "disabled", rule: Rule{Disabled: true, Transitions: all{{Class: ia}}}, size: large, want: [3]string{}},
		{name: "too small", rule: Rule{Transitions: all{{Class: glacier}}}, size: small, want: [3]string{}},
		{
			name: "a size filter",
			rule: Rule{Filter: Filter{SizeMin: 1}, Transitions: all{{Class: ia}}},
			size: small,
			want: [3]string{ia},
		},
		{
			name: "small archives",
			rule: Rule{
				MinimumVariesByClass:  true,
				Transitions:           all{{Class: glacier}},
				NoncurrentTransitions: all{{Class: ia}},
			},
			size: small,
			want: [3]string{glacier},
		},
		{
			name: "days since it was replaced",
			rule: Rule{NoncurrentTransitions: all{{Class: ia, Days: 5}}},
			size: large,
			want: [3]string{2: ia},
		},
		{
			name: "all old versions",
			rule: Rule{NoncurrentTransitions: all{{Class: ia}}},
			size: large,
			want: [3]string{"", ia, ia},
		},
		{
			name: "except the newest",
			rule: Rule{NoncurrentTransitions: all{{Class: ia, Kept: 1}}},
			size: large,
			want: [3]string{2: ia},
		},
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
