package check

import (
	"strings"
	"testing"
)

func TestLinearizableRegister(t *testing.T) {
	// A return of 0 stands for an unknown outcome, and a value of 0 for absence.
	op := func(k OpKind, v ValueID, call, ret int64) Op {
		o := Op{Kind: k, Key: "k", Value: v, Absent: k == Get && v == 0, Size: -1, Call: call, Return: ret, Outcome: OK}
		if ret == 0 {
			o.Return, o.Outcome = Never, Unknown
		}
		return o
	}
	for _, c := range []struct {
		name string
		ops  []Op
		want string // the end of the violation; empty for none
	}{
		{name: "read of the last write", ops: []Op{op(Put, 1, 1, 2), op(Get, 1, 3, 4)}, want: ""},
		{name: "read beside a write", ops: []Op{op(Put, 1, 1, 2), op(Put, 2, 3, 6), op(Get, 1, 4, 5)}, want: ""},
		{name: "absent after a deletion", ops: []Op{op(Put, 1, 1, 2), op(Delete, 0, 3, 4), op(Get, 0, 5, 6)}, want: ""},
		{
			name: "late effect of a failed write",
			ops:  []Op{op(Put, 1, 1, 0), op(Get, 0, 5, 6), op(Get, 1, 7, 8)},
			want: "",
		},
		{name: "no effect of a failed write", ops: []Op{op(Put, 1, 1, 0), op(Get, 0, 5, 6)}, want: ""},
		{
			name: "stale read",
			ops:  []Op{op(Put, 1, 1, 2), op(Put, 2, 3, 4), op(Get, 2, 5, 6), op(Get, 1, 7, 8)},
			want: "#3: saw v1, which no order of the writes explains",
		},
		{
			name: "new, then old",
			ops: []Op{op(Put, 1, 1, 2), op(Put, 2, 3, 0), op(Get, 1, 4, 5), op(Get, 2, 6, 7),
				op(Get, 1, 8, 9), op(Get, 1, 10, 11)},
			want: "#4: saw v1, although #3 saw v2",
		},
		{
			name: "present, then absent",
			ops:  []Op{op(Put, 1, 1, 0), op(Get, 1, 2, 3), op(Get, 0, 4, 5)},
			want: "#2: saw absence, although #1 saw v1",
		},
		{
			name: "present after a deletion",
			ops:  []Op{op(Put, 1, 1, 2), op(Delete, 0, 3, 4), op(Get, 1, 5, 6)},
			want: "#2: saw v1, which no order of the writes explains",
		},
		{
			name: "effect twice",
			ops: []Op{op(Put, 1, 1, 0), op(Put, 2, 2, 3), op(Get, 1, 4, 5), op(Put, 3, 6, 7),
				op(Get, 1, 8, 9)},
			want: "#4: saw v1, although #2 saw v1 before it was replaced",
		},
		{
			name: "value from nowhere",
			ops:  []Op{op(Get, 7, 1, 2)},
			want: "#0: saw v7, which no order of the writes explains",
		},
	} {
		got, unknown, err := Linearizable(&History{Ops: c.ops}, 0)
		if err != nil || unknown > 0 || len(got) != min(len(c.want), 1) ||
			(len(got) > 0 && !strings.HasSuffix(got[0].String(), c.want)) {
			t.Errorf("%s: %v, %d unknown, %v; want %q", c.name, got, unknown, err, c.want)
		}
	}
	h := &History{Ops: []Op{op(Put, 1, 1, 2), op(Put, 2, 3, 4), op(Get, 2, 5, 6)}}
	if got, unknown, _ := Linearizable(h, 1); len(got) > 0 || unknown != 1 {
		t.Errorf("with a budget of one step: %v, %d unknown", got, unknown)
	}
}
