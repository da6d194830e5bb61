package checker

import (
	"slices"
	"strings"
	"testing"
	"time"

	"granary/sim/model"
)

// itemStep is an operation on one item in a hand-written history. Step n, counted from 1, runs for 0.1 s at n*10 s.
type itemStep struct {
	kind  model.Kind
	data  string // the value of a write, or the values that a read returns, separated by spaces
	basis int    // the step that returned the token or marker
	// flags has any of "unknown", "concurrent" (with the previous step), "retry" (of it), "if", "token" and "rest".
	flags string
	code  string
}

func itemTestHistory(faults bool, steps []itemStep) *History {
	create := &Operation{
		Request: model.Request{Kind: model.CreateBucket, Bucket: "b"},
		Call:    -time.Minute,
		Return:  -time.Minute,
		Outcome: Answered,
	}
	h := &History{Ops: []*Operation{create}, Replicas: 3, Faultless: !faults}
	for i, s := range steps {
		has := func(flag string) bool { return slices.Contains(strings.Fields(s.flags), flag) }
		op := &Operation{
			Request:    model.Request{Kind: s.kind, Bucket: "b", Key: "p/a"},
			Invocation: i + 1,
			Call:       time.Duration(i+1) * 10 * time.Second,
			Outcome:    Answered,
			AtRest:     has("rest"),
		}
		op.Response.Error = s.code
		switch s.kind {
		case model.InsertItem:
			op.Value = s.data
		case model.DeleteItem, model.DeleteBatch:
			op.Value = model.Tombstone
		case model.DeleteBucket, model.CreateBucket:
			op.Key = ""
		default:
			op.Response.Values = strings.Fields(s.data)
		}

		if s.basis > 0 {
			op.Basis, op.Token = h.Ops[s.basis], "token"
		}
		if has("if") {
			op.IfMatch, op.IfNoneMatch = op.Token, op.Token == ""
		}
		if has("token") {
			op.Response.Token = "token"
		}
		if has("unknown") {
			op.Outcome = Unknown
		}
		if has("concurrent") {
			op.Call = h.Ops[i].Call
		}
		if has("retry") {
			op.Call, op.Invocation = h.Ops[i].Call+time.Second, i
		}
		op.Return = op.Call + time.Second/10
		h.Ops = append(h.Ops, op)
	}
	return h
}

func TestItemHistories(t *testing.T) {
	write := func(data string, basis int, flags string) itemStep {
		return itemStep{kind: model.InsertItem, data: data, basis: basis, flags: flags}
	}
	read := func(data string) itemStep { return itemStep{kind: model.ReadItem, data: data} }
	poll := func(data string, basis int) itemStep {
		return itemStep{kind: model.PollRange, data: data, basis: basis}
	}
	with := func(s itemStep, flags, code string) itemStep {
		s.flags, s.code = s.flags+" "+flags, code
		return s
	}
	first, absent := write("a", 0, "token"), with(read(""), "", model.NoSuchKey)
	x, y := write("x", 0, "unknown"), write("y", 0, "unknown")
	deletion := itemStep{kind: model.DeleteItem, basis: 1, flags: "token"}
	deleteBucket := itemStep{kind: model.DeleteBucket}
	timeout := itemStep{kind: model.PollItem, basis: 1, code: model.NotModified}

	const (
		legal = iota
		needsFaults
		illegal
	)
	tests := []struct {
		name  string
		want  int
		steps []itemStep
	}{
		{"example of the guide", legal, []itemStep{first, read("a"), write("b", 2, "token"), write("c", 2, ""),
			read("b c"), write("d", 5, "token"), read("d")}},
		{"sibling lost", illegal, []itemStep{first, write("b", 1, "token"), write("c", 1, ""), read("c")}},
		{"value never written", illegal, []itemStep{first, read("a z")}},
		{"stale read", illegal, []itemStep{first, write("b", 1, "token"), read("a")}},
		{"retried value", needsFaults, []itemStep{first, write("b", 1, "token"), read("a b")}},
		{"retried value at rest", illegal, []itemStep{first, write("b", 1, "token"), with(read("a b"), "rest", "")}},
		{"token despite a sibling", needsFaults, []itemStep{first, write("b", 0, "token")}},
		{"unknown write comes and goes", needsFaults, []itemStep{x, read("x"), absent}},
		{"unknown write goes at rest", illegal, []itemStep{x, with(read("x"), "rest", ""),
			with(absent, "rest", model.NoSuchKey)}},

		{"tombstone collected", legal, []itemStep{first, deletion, read("null"), absent}},
		{"tombstone lost", illegal, []itemStep{first, {kind: model.DeleteItem}, read("a")}},
		{"batch deletion undone", illegal, []itemStep{first, {kind: model.DeleteBatch}, read("a")}},
		{"empty bucket deleted", legal, []itemStep{first, deletion, deleteBucket}},
		{"live item deleted with its bucket", illegal, []itemStep{first, deleteBucket}},
		{"bucket has an item", legal, []itemStep{first, with(deleteBucket, "", model.BucketNotEmpty)}},
		{"bucket has a tombstone", needsFaults, []itemStep{first, deletion,
			with(deleteBucket, "", model.BucketNotEmpty)}},

		{"lock released and taken", legal, []itemStep{write("a", 0, "if token"), with(deletion, "if", ""),
			write("b", 0, "if token"), with(write("c", 1, "if"), "", model.PreconditionFailed)}},
		{"lock taken twice", illegal, []itemStep{write("a", 0, "if token"), write("b", 0, "if token concurrent")}},
		{"two swaps with one token", illegal, []itemStep{first, write("b", 1, "if token"),
			write("c", 1, "if token concurrent")}},
		{"swap misses a concurrent write", legal, []itemStep{first, write("b", 1, "token"),
			write("c", 1, "if token concurrent"), read("b c")}},
		{"swap misses an earlier write", illegal, []itemStep{first, write("b", 0, ""), write("c", 1, "if")}},
		{"swap refused without a reason", illegal, []itemStep{write("a", 0, "if token"),
			with(write("b", 1, "if"), "", model.PreconditionFailed)}},
		{"retry refused", illegal, []itemStep{write("a", 0, "if token"),
			with(write("a", 0, "if retry"), "", model.PreconditionFailed)}},

		{"poll times out", legal, []itemStep{first, timeout}},
		{"poll misses a write", illegal, []itemStep{first, write("b", 0, ""), timeout}},
		{"range grows", needsFaults, []itemStep{x, y, poll("x", 0), poll("x y", 3)}},
		{"range goes back", illegal, []itemStep{x, y, poll("x", 0), poll("y", 3)}},
		{"range incomplete at rest", illegal, []itemStep{x, y, poll("x", 0), with(read("x y"), "rest", ""),
			with(poll("x", 3), "rest", "")}},
	}
	for _, test := range tests {
		for _, faults := range []bool{false, true} {
			violations := Check(itemTestHistory(faults, test.steps)).Violations
			if want := test.want == legal || (test.want == needsFaults && faults); want != (len(violations) == 0) {
				t.Errorf("%s, faults %v: got violations %v, want legal = %v", test.name, faults, violations, want)
			}
		}
	}
}
