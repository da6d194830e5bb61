package table

import (
	"bytes"
	"errors"
	"testing"

	"granary/core/lib/rpc"
	"granary/core/store/table/replica"
)

// A replica may leave out its rows only if they equal the coordinator's, so every difference must change the digest.
func TestDigestOfReply(t *testing.T) {
	newRows := func() []replica.Row {
		return []replica.Row{
			{Table: replica.Object, Sort: []byte("key"), Value: []byte("versions")},
			{Table: replica.Object + 1, Sort: []byte("version"), Value: bytes.Repeat([]byte("content"), 1000)},
		}
	}
	original := digestReply(replica.Object, newRows())
	if !bytes.Equal(digestReply(replica.Object, newRows()), original) {
		t.Fatal("equal rows have different digests")
	}
	if bytes.Equal(digestReply(replica.Object, newRows()[:1]), original) {
		t.Error("a row has the same digest without its dependent")
	}

	changes := map[string]func(*replica.Row){
		"table":           func(r *replica.Row) { r.Table += 2 },
		"sort key":        func(r *replica.Row) { r.Sort[0]++ },
		"first byte":      func(r *replica.Row) { r.Value[0]++ },
		"last byte":       func(r *replica.Row) { r.Value[len(r.Value)-1]++ },
		"length of value": func(r *replica.Row) { r.Value = append(r.Value, 0) },
		"start of value": func(r *replica.Row) {
			r.Sort = append(r.Sort, r.Value[0])
			r.Value = r.Value[1:]
		},
	}
	for name, change := range changes {
		for i := range newRows() {
			rows := newRows()
			change(&rows[i])
			if bytes.Equal(digestReply(replica.Object, rows), original) {
				t.Errorf("the digest ignores the %s in row %d", name, i)
			}
		}
	}
}

// The digest of a page covers every row, and the range to which it belongs.
func TestDigestOfPage(t *testing.T) {
	a, b := replica.Row{Sort: []byte("a"), Value: []byte("1")}, replica.Row{Sort: []byte("b"), Value: []byte("1")}
	seen := map[string]int{}
	for i, pages := range [][]rangeRows{
		{{}},
		{{Rows: []replica.Row{a}}},
		{{Rows: []replica.Row{a}, Runs: []deadRun{{After: a.Sort}}}},
		{{Rows: []replica.Row{a}, Runs: []deadRun{{After: a.Sort, Digest: [32]byte{1}}}}},
		{{Rows: []replica.Row{b}}},
		{{Rows: []replica.Row{{Sort: []byte("a"), Value: []byte("2")}}}},
		{{Rows: []replica.Row{a, b}}},
		{{Rows: []replica.Row{a, b}}, {}},
		{{Rows: []replica.Row{a}}, {Rows: []replica.Row{b}}},
	} {
		rows, _ := (&rangesResponse{Pages: pages}).locateRows()
		digest := string(digestPage(rows))
		if other, ok := seen[digest]; ok {
			t.Errorf("the responses %d and %d have the same digest", other, i)
		}
		seen[digest] = i
	}
}

// A replica that omits rows which the coordinator does not have counts as failed, and never as empty.
func TestOmittedRowsMustBeKnown(t *testing.T) {
	resp := &rangesResponse{Pages: []rangeRows{{Whole: true}}, MatchesDigest: true}
	if err := restoreOmittedRows(nil, resp, nil); !errors.Is(err, rpc.ErrMalformed) {
		t.Errorf("%v, want ErrMalformed", err)
	}
}
