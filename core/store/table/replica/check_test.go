package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/table/merkle"
)

// TestCheckFindsInvalidVotes verifies that Check reports impossible votes and a global row under the wrong
// partition key. Package sim/world/integration tests the other faults on whole nodes.
func TestCheckFindsInvalidVotes(t *testing.T) {
	def := markDef()
	def.Head = func(m mark) Head { return Head{Stamp: hlc.Stamp(m.Stamp)} }
	registry := &Registry{}
	tab := Register(registry, def)
	full := markDef()
	full.ID, full.Global = def.ID+1, true
	Register(registry, full)
	row, err := codec.Marshal(mark{Stamp: 7})
	if err != nil {
		t.Fatal(err)
	}
	check := func(r storedRow, id TableID, pk []byte) string {
		w := newWriter()
		stored, err := codec.Seal(kindMark, 1, r)
		if err != nil {
			t.Fatal(err)
		}
		key := NewReader(w, pk).KeyOf(id, []byte("k"))
		w.Put(key, stored)
		tree := merkle.Tree{Writer: w, Hash: tab.Schema().digestOf}
		tree.UpdateRow(key, merkle.Digest{}, merkle.DigestOfRow(key, r.Row, false))
		var faults []string
		rows := Check(w, registry, func(format string, args ...any) {
			faults = append(faults, fmt.Errorf(format, args...).Error())
		})
		if rows[id] != 1 {
			t.Errorf("%d rows", rows[id])
		}
		return strings.Join(faults, "; ")
	}
	pk := slices.Repeat([]byte{1}, def.PKLen)
	if got := check(storedRow{Row: row, Votes: []Head{{Stamp: 6}}}, def.ID, pk); got != "" {
		t.Errorf("a vote for an older head: %s", got)
	}
	if got := check(storedRow{Row: row, Votes: []Head{{Stamp: 7}}}, def.ID, pk); !strings.Contains(got,
		"not older than the row") {
		t.Errorf("a vote for the head: %q", got)
	}
	if got := check(storedRow{Row: row}, full.ID, pk); !strings.Contains(got, "in a global table") {
		t.Errorf("a global row elsewhere: %q", got)
	}
}
