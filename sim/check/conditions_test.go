package check

import "testing"

// A condition must take a plain write into account.
func TestMixedWrites(t *testing.T) {
	for _, tc := range []struct {
		condition string
		good      bool
	}{
		{condition: "plain", good: true},
		{condition: "first", good: false},
		{condition: WasAbsent, good: false},
	} {
		h := &History{}
		for _, op := range []Op{{ETag: "first", Condition: WasAbsent}, {ETag: "plain"},
			{ETag: "last", Condition: tc.condition}} {
			op.Kind, op.Key = Put, "k"
			h.End(0, h.Begin(0, op), OK)
		}
		if got, left := MixedWrites(h, 0); (len(got) == 0) != tc.good || left > 0 {
			t.Errorf("condition %q: %v, %d without a verdict", tc.condition, got, left)
		}
	}
}

// TestConditions has legal and illegal histories of a compare-and-swap register.
func TestConditions(t *testing.T) {
	create := func(etag string) Op { return Op{Kind: Put, ETag: etag, Condition: WasAbsent, Outcome: OK} }
	swap := func(from, to string) Op { return Op{Kind: Put, ETag: to, Condition: from, Outcome: OK} }
	read := func(etag string) Op { return Op{Kind: Get, ETag: etag, Absent: etag == "", Outcome: OK} }
	refused := func(op Op) Op { op.Outcome, op.ConditionFailed = Failed, true; return op }
	unknown := func(op Op) Op { op.Outcome = Unknown; return op }
	for _, tc := range []struct {
		name string
		good bool
		ops  []Op // one after another
	}{
		{
			name: "a log",
			good: true,
			ops:  []Op{create("a"), swap("a", "b"), read("b"), refused(swap("a", "c")), read("b")},
		},
		{name: "two creations", good: false, ops: []Op{create("a"), create("b")}},
		{name: "a refusal without a reason", good: false, ops: []Op{create("a"), refused(swap("a", "b"))}},
		{name: "a lost write", good: false, ops: []Op{create("a"), swap("a", "b"), read("a")}},
		{
			name: "a write that came late",
			good: true,
			ops: []Op{unknown(create("a")), read(""), read("a"),
				refused(create("b"))},
		},
		{name: "one that came back", good: false, ops: []Op{create("a"), swap("a", "b"), read("b"), read("a")}},
		{
			name: "a deletion",
			good: true,
			ops:  []Op{create("a"), {Kind: Delete, Condition: "a", Outcome: OK}, create("b"), read("b")},
		},
		{
			name: "a plain write, which is not judged",
			good: true,
			ops: []Op{create("a"), {Kind: Put, ETag: "b", Outcome: OK},
				create("c")},
		},
	} {
		h := &History{}
		for _, op := range tc.ops {
			op.Key = "k"
			h.End(0, h.Begin(0, op), op.Outcome)
		}
		got, left := ConditionalWrites(h, 0)
		if (len(got) == 0) != tc.good || left > 0 {
			t.Errorf("%s: %v, %d without a verdict", tc.name, got, left)
		}
	}
}
