package pack

import (
	"bytes"
	"hash/maphash"
	"testing"
	"unsafe"

	"granary/core/lib/golden"
	"granary/core/store/block"
)

var sampleName = formatName(7, bytes.Repeat([]byte{0xab}, secretSize))

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"header.encode":       header{block.Hash{1}, 2, 3, 4}.encode(sampleName, 5),
		"indexEntry.appendTo": indexEntry{block.Hash{1}, 2, 3, 4, uint32(dead)}.appendTo(nil),
		"formatName":          []byte(sampleName),
	})
}

// Every bit of a header and of an index entry is protected.
func TestEveryBitIsChecked(t *testing.T) {
	head, entry := header{block.Hash{1}, 2, 3, 4}, indexEntry{block.Hash{1}, 2, 3, 4, uint32(dead)}
	for _, tt := range []struct {
		raw     []byte
		isValid func([]byte) bool
	}{
		{head.encode(sampleName, 5), func(raw []byte) bool { _, ok := parseHeader(raw, sampleName, 5); return ok }},
		{entry.appendTo(nil), func(raw []byte) bool { _, ok := parseEntry(raw); return ok }},
	} {
		if !tt.isValid(tt.raw) {
			t.Errorf("%x is rejected", tt.raw)
		}
		for bit := range 8 * len(tt.raw) {
			damaged := bytes.Clone(tt.raw)
			damaged[bit/8] ^= 1 << (bit % 8)
			if tt.isValid(damaged) {
				t.Errorf("%x is accepted", damaged)
			}
		}
	}
}

func TestTableIsCompact(t *testing.T) {
	const count = 1 << 12 // the share of one shard in a million
	tab := &table{seed: maphash.MakeSeed(), keyMask: 1<<keyRandomBits - 1}
	for n := range uint32(count) {
		r := record{
			key:   tab.keyOf(block.Hash{255, byte(n), byte(n >> 8)}),
			slot:  1<<24 - 1 - n,
			page:  pagesMax - 1 - n,
			pages: header{size: ContentMax}.pages(),
			state: state(n % 4),
		}
		tab.insert(r)
		if got, _ := tab.get(r); got != r {
			t.Fatalf("stored %+v, got %+v", r, got)
		}
	}
	size := 0
	for _, bucket := range tab.buckets {
		size += cap(bucket) * int(unsafe.Sizeof(packedRecord{}))
	}
	if size > 15*count {
		t.Errorf("%d bytes for each record", size/count)
	}
}
