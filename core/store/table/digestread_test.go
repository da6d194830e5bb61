package table

import (
	"bytes"
	"testing"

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
