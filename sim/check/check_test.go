package check

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/sim/testtier"
)

// play builds a history from lines. "1 put a v1" is a call, and "1 ok" its return. "1 ok v1" and "1 ok -" are
// the results of reads. Events happen in order of the lines. Etags are e1 for v1; sizes are the number.
func play(t *testing.T, story string) *History {
	t.Helper()
	h := &History{}
	open := map[string]int{}
	value := func(s string) (v ValueID) {
		if s != "-" {
			fmt.Sscanf(s, "v%d", &v)
		}
		return v
	}
	for _, line := range strings.Split(strings.TrimSpace(story), "\n") {
		f := strings.Fields(line)
		kind, known := map[string]OpKind{
			"put":    Put,
			"copy":   Put,
			"delete": Delete,
			"get":    Get,
			"head":   Head,
			"list":   List,
		}[f[1]]
		if known {
			op := Op{Client: int(f[0][0] - '0'), Kind: kind, Key: f[2], Size: -1}
			switch f[1] {
			case "put":
				op.Value = value(f[3])
				op.ETag, op.Size = "e"+f[3][1:], int64(op.Value)
			case "copy":
				op.CopySource = f[3]
			case "list":
				op.Key = ""
				op.Listing = &Listing{Prefix: strings.Trim(f[2], "-")}
				if len(f) > 3 {
					op.Listing.Delimiter = f[3]
				}
				op.Listing.Pages = []ListPage{{}}
			}
			open[f[0]] = h.Begin(0, op)
			continue
		}
		outcome, ok := map[string]Outcome{"ok": OK, "failed": Failed, "unknown": Unknown}[f[1]]
		if !ok {
			t.Fatalf("line %q", line)
		}
		at := open[f[0]]
		op := &h.Ops[at]
		switch {
		case op.Kind == List:
			p := &op.Listing.Pages[0]
			for _, item := range f[2:] {
				switch name, v, entry := strings.Cut(item, "="); {
				case item == "...":
					p.Truncated = true
				case entry:
					p.Entries = append(p.Entries, ListEntry{Key: name, ETag: "e" + v[1:], Size: int64(value(v))})
				default:
					p.Prefixes = append(p.Prefixes, name)
				}
			}
		case len(f) > 2 && op.CopySource != "":
			op.ETag = "e" + f[2][1:]
		case len(f) > 2:
			op.Value = value(f[2])
			op.Absent = f[2] == "-"
			if len(f) > 3 {
				op.Mismatch = strings.Join(f[3:], " ")
			}
		}
		h.End(0, at, outcome)
		if op.Kind == List {
			op.Listing.Pages[0].Call, op.Listing.Pages[0].Return = op.Call, op.Return
		}
	}
	return h
}

// TestEachViolationKindIsDetected has one history per violation kind, and similar legal histories.
func TestEachViolationKindIsDetected(t *testing.T) {
	tests := []struct {
		name, story string
		want        []ViolationKind
	}{
		{
			name:  "quorum of one: the write went to one replica, the read to another",
			story: "1 put a v1\n1 ok\n1 put a v2\n1 ok\n2 get a\n2 ok v2\n3 get a\n3 ok v1",
			want:  []ViolationKind{Stale},
		},
		{
			name:  "resurrection",
			story: "1 put a v1\n1 ok\n1 delete a\n1 ok\n2 get a\n2 ok v1",
			want:  []ViolationKind{Resurrected},
		},
		{
			name:  "stale read",
			story: "1 put a v1\n1 ok\n2 put a v2\n2 ok\n2 get a\n2 ok v2\n3 get a\n3 ok v1",
			want:  []ViolationKind{Stale},
		},
		{
			name:  "lost update",
			story: "1 put a v1\n1 ok\n2 put a v2\n2 ok\n3 get a\n3 ok v1",
			want:  []ViolationKind{Lost},
		},
		{name: "lost object", story: "1 put a v1\n1 ok\n2 get a\n2 ok -", want: []ViolationKind{Lost}},
		{name: "thin air", story: "1 put a v1\n1 ok\n2 get a\n2 ok v7", want: []ViolationKind{NeverWritten}},
		{name: "another key's value", story: "1 put b v1\n1 ok\n2 get a\n2 ok v1", want: []ViolationKind{NeverWritten}},
		{name: "future", story: "2 get a\n2 ok v1\n1 put a v1\n1 ok", want: []ViolationKind{FutureRead}},
		{
			name:  "failed write seen",
			story: "1 put a v1\n1 failed\n2 head a\n2 ok v1",
			want:  []ViolationKind{FailedWriteSeen},
		},
		{
			name:  "wrong bytes",
			story: "1 put a v1\n1 ok\n2 get a\n2 ok v1 byte 5 is wrong",
			want:  []ViolationKind{WrongBytes},
		},
		{name: "listing misses a key", story: "1 put a v1\n1 ok\n2 list -\n2 ok", want: []ViolationKind{ListMissing}},
		{
			name:  "listing misses a key between others",
			story: "1 put a v1\n1 ok\n1 put b v2\n1 ok\n1 put c v3\n1 ok\n2 list -\n2 ok a=v1 c=v3 ...",
			want:  []ViolationKind{ListMissing},
		},
		{
			name:  "listing shows a deleted key",
			story: "1 put a v1\n1 ok\n1 delete a\n1 ok\n2 list -\n2 ok a=v1",
			want:  []ViolationKind{ListGhost},
		},
		{
			name:  "listing shows a replaced version",
			story: "1 put a v1\n1 ok\n1 put a v2\n1 ok\n2 list -\n2 ok a=v1",
			want:  []ViolationKind{ListStale},
		},
		{
			name:  "listing out of order",
			story: "1 put a v1\n1 ok\n1 put b v2\n1 ok\n2 list -\n2 ok b=v2 a=v1",
			want:  []ViolationKind{ListMalformed},
		},
		{
			name:  "listing outside of the prefix",
			story: "1 put a v1\n1 ok\n2 list x\n2 ok a=v1",
			want:  []ViolationKind{ListMalformed},
		},
		{
			name:  "listing ignores the delimiter",
			story: "1 put x/a v1\n1 ok\n2 list - /\n2 ok x/a=v1",
			want:  []ViolationKind{ListMalformed},
		},
		{
			name:  "listing shows an empty prefix",
			story: "1 put x/a v1\n1 ok\n1 delete x/a\n1 ok\n2 list - /\n2 ok x/",
			want:  []ViolationKind{ListGhost},
		},
		{
			name:  "listing misses a prefix",
			story: "1 put x/a v1\n1 ok\n2 list - /\n2 ok",
			want:  []ViolationKind{ListMissing},
		},
		{
			name:  "copy holds another value",
			story: "1 put a v1\n1 ok\n1 put a v2\n1 ok\n2 copy b a\n2 ok v1\n3 get b\n3 ok v2",
			want:  []ViolationKind{NeverWritten},
		},

		{name: "concurrent write seen", story: "1 put a v1\n2 get a\n2 ok v1\n1 ok", want: nil},
		{name: "concurrent write not seen", story: "1 put a v1\n2 get a\n2 ok -\n1 ok", want: nil},
		{
			name:  "two reads disagree on concurrent writes",
			story: "1 put a v1\n2 put a v2\n1 ok\n2 ok\n3 get a\n3 ok v1\n3 get a\n3 ok v2\n3 get a\n3 ok v1",
			want:  nil,
		},
		{name: "unknown put seen late", story: "1 put a v1\n1 unknown\n2 put a v2\n2 ok\n3 get a\n3 ok v1", want: nil},
		{
			name:  "unknown delete",
			story: "1 put a v1\n1 ok\n2 delete a\n2 unknown\n3 get a\n3 ok -\n3 get a\n3 ok v1",
			want:  nil,
		},
		{
			name:  "write called during the old read",
			story: "1 put a v1\n1 ok\n3 get a\n1 put a v2\n1 ok\n3 ok v1",
			want:  nil,
		},
		{name: "copy", story: "1 put a v1\n1 ok\n2 copy b a\n2 ok v1\n3 get b\n3 ok v1", want: nil},
		{
			name:  "copy of unknown outcome",
			story: "1 put a v1\n1 ok\n2 copy b a\n2 unknown\n3 get b\n3 ok v1\n3 get b\n3 ok -",
			want:  nil,
		},
		{
			name:  "listing behind its last line",
			story: "1 put a v1\n1 ok\n1 put b v2\n1 ok\n2 list -\n2 ok a=v1 ...",
			want:  nil,
		},
		{
			name:  "listing with prefix and delimiter",
			story: "1 put x/a v1\n1 ok\n1 put x/b/c v2\n1 ok\n1 put y v3\n1 ok\n2 list x/ /\n2 ok x/a=v1 x/b/",
			want:  nil,
		},
		{name: "listing during a delete", story: "1 put a v1\n1 ok\n1 delete a\n2 list -\n2 ok a=v1\n1 ok", want: nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h := play(t, tt.story)
			v, err := CrossCheck(h, 0)
			if err != nil {
				t.Error(err)
			}
			var got []ViolationKind
			for _, x := range v.Violations {
				got = append(got, x.Kind)
			}
			if d := cmp.Diff(tt.want, got); d != "" {
				t.Errorf("faults (-want +got):\n%s%v", d, v.Violations)
			}
			for _, key := range v.Report.Illegal {
				page, err := RenderKeyHistory(h, key)
				if err != nil || !bytes.Contains(page, []byte("<html")) {
					t.Errorf("no picture of %q: %v", key, err)
				}
			}
		})
	}
}

func TestPagesOfAListing(t *testing.T) {
	h := play(t, "1 put a v1\n1 ok\n1 put b v2\n1 ok\n1 put c v3\n1 ok\n1 put d v4\n1 ok")
	pages := func(second ...ListEntry) []ListPage {
		p := []ListPage{
			{
				Call:      h.Tick(),
				Return:    h.Tick(),
				Entries:   []ListEntry{{"a", "e1", 1}, {"b", "e2", 2}},
				Truncated: true,
			},
			{Call: h.Tick(), Return: h.Tick(), Entries: second},
		}
		return p
	}
	list := func(p []ListPage, maxLines int) []Violation {
		g := &History{Ops: append([]Op(nil), h.Ops...), events: h.events}
		i := g.Begin(0, Op{Kind: List, Size: -1, Listing: &Listing{Pages: p, Max: maxLines}})
		g.End(0, i, OK)
		v, err := CrossCheck(g, 0)
		if err != nil {
			t.Error(err)
		}
		return v.Violations
	}
	c, d := ListEntry{"c", "e3", 3}, ListEntry{"d", "e4", 4}
	if v := list(pages(c, d), 2); len(v) > 0 {
		t.Error(v)
	}
	if v := list(pages(d), 2); len(v) != 1 || v[0].Kind != ListMissing || v[0].Key != "c" {
		t.Errorf("a key lost between pages: %v", v)
	}
	if v := list(pages(c, d), 1); len(v) != 1 || v[0].Kind != ListMalformed {
		t.Errorf("too many lines: %v", v)
	}
	wrong := d
	wrong.Size = 5
	if v := list(pages(c, wrong), 2); len(v) != 1 || v[0].Kind != WrongBytes {
		t.Errorf("wrong size: %v", v)
	}
}

func TestDurable(t *testing.T) {
	h := play(t, "1 put a v1\n1 ok\n1 put b v2\n1 ok\n1 put c v3\n1 unknown\n1 put d v4\n1 ok")
	since := h.Tick()
	for _, line := range []string{"a", "b"} {
		i := h.Begin(0, Op{Kind: Get, Key: line, Size: -1, Value: 1})
		h.End(0, i, map[string]Outcome{"a": OK, "b": Failed}[line])
	}
	var got []string
	for _, v := range Durable(h, since) {
		got = append(got, fmt.Sprint(v.Kind, " ", v.Key))
	}
	want := []string{"unreadable at the end d", "unreadable at the end b"}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

// TestHTMLOfLongHistory checks that only the operations around the violation are rendered.
func TestHTMLOfLongHistory(t *testing.T) {
	testtier.SkipSlow(t)
	h := regular(rand.New(rand.NewPCG(3, 2)), 6, 700, 1)
	i := h.Begin(0, Op{Kind: Get, Key: "a", Value: 1, Size: -1})
	h.End(0, i, OK)
	h.Ops[0].Kind = Put
	h.Ops[0].Value = 1
	h.Ops[0].Outcome = OK
	v := ReadAfterWriteDirect(h)
	if len(v) == 0 {
		t.Fatal("the planted stale read passes")
	}
	page, err := RenderKeyHistory(h, "a")
	if err != nil || len(page) > 400_000 {
		t.Errorf("%d bytes, %v", len(page), err)
	}
	if !bytes.Contains(page, []byte(string(v[0].Kind))) {
		t.Error("the picture does not name the fault")
	}
	if _, err := RenderKeyHistory(h, "nobody"); err == nil {
		t.Error("a picture of nothing")
	}
}

// Replicas have diverged if one lacks a row, has a different version of it or lacks its dependents. Equal replicas
// pass in any order of comparison.
func TestConverged(t *testing.T) {
	replica := func(node string, rows map[string]uint64) ReplicaSnapshot {
		return ReplicaSnapshot{Partition: "0", Node: node, Rows: rows}
	}
	full := map[string]uint64{"a": 1, "b": 2}
	for name, tt := range map[string]struct {
		other map[string]uint64
		want  string
	}{
		"same":  {other: map[string]uint64{"b": 2, "a": 1}, want: ""},
		"empty": {other: nil, want: "2 rows, for example y lacks row \"b\""},
		"lacks": {other: map[string]uint64{"b": 2}, want: "y lacks row \"a\""},
		"more":  {other: map[string]uint64{"a": 1, "b": 2, "c": 3}, want: "x lacks row \"c\""},
		"other": {other: map[string]uint64{"a": 1, "b": 3}, want: "1 rows, for example row \"b\" is not the same"},
	} {
		elsewhere := ReplicaSnapshot{Partition: "1", Node: "x"}
		got := ReplicasConverged([]ReplicaSnapshot{elsewhere, replica("x", full), replica("y", tt.other)})
		if (len(got) > 0) != (tt.want != "") || (len(got) > 0 && !strings.Contains(got[0].Text, tt.want)) {
			t.Errorf("%s: %v, want %q", name, got, tt.want)
		}
	}
}
