package mail

import (
	"bytes"
	"errors"
	"testing"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// FuzzValues: a row, a record or a tree is refused as damaged, or can be stored again. A claim's UIDs are in
// order.
//
//fuzz:others
func FuzzValues(f *testing.F) {
	for _, v := range []any{logRow{First: 3, Stamp: 9, Prev: 8, Sealed: []byte("x")}, logRow{First: 3, Since: 1},
		logRecord{Entries: make([]messageEntry, 1), Expunged: UIDSet{{First: 1, Last: 2}}}, initialTree(1e9)} {
		data, err := codec.Marshal(v)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(claimKey(5, "ab"), data)
		f.Add(claimKey(2, "ab"), data)
	}
	f.Fuzz(func(t *testing.T, key string, data []byte) {
		restore[logRecord](t, data)
		restore[mailboxTree](t, data)
		value := data
		if r := restore[logRow](t, data); r != nil { // the fuzzer cannot find the checksum
			var err error
			if value, err = codec.Seal(kindRow, 1, r); err != nil {
				t.Fatal(err)
			}
		}
		r, err := decodeRow(client.Item{SortKey: key, Values: []client.Value{nil, value, value}})
		rejected := errors.Is(err, ErrDamaged) || errors.Is(err, ErrUnsupported)
		if !rejected && (err != nil || r.key != key || (r.isClaim() && r.First > r.last)) {
			t.Fatalf("%q with %x: %+v, %v", key, data, r, err)
		}
	})
}

// restore decodes a value, and checks that it stays the same when it is stored again. nil: it is rejected.
func restore[T any](t *testing.T, data []byte) *T {
	var v, again T
	err := decodeValue("value", data, &v)
	if errors.Is(err, ErrUnsupported) {
		return nil
	}
	first, err1 := codec.Marshal(v)
	err2 := decodeValue("value", first, &again)
	second, err3 := codec.Marshal(again)
	if err = errors.Join(err, err1, err2, err3); err != nil || !bytes.Equal(first, second) {
		t.Fatalf("%+v came back as %+v: %v", v, again, err)
	}
	return &v
}
