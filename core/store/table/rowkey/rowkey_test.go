package rowkey

import (
	"bytes"
	"math"
	"testing"

	"granary/core/layout"
)

func TestKeyIsGolden(t *testing.T) {
	key := Append(nil, 0x1234, 1, []byte("pk"), []byte("sort"))
	if string(key) != "\x80\x12\x34\x01pksort" || Prefix(key) != 0x1234 || Table(key) != 1 {
		t.Errorf("%x", key)
	}
}

// The ranges of adjacent prefixes are contiguous, and Prefixes is the inverse of RangeOfPrefixes.
func TestUnder(t *testing.T) {
	for _, at := range [][2]layout.Prefix{{0, 0}, {0, 0xffff}, {0xff, 0x100}, {0xffff, 0xffff}, {3, 0x7f00}} {
		r := RangeOfPrefixes(at[0], at[1])
		if first, last := r.Prefixes(); first != at[0] || last != at[1] {
			t.Errorf("%x: %x to %x", at, first, last)
		}
		if at[1] < 0xffff && string(r.Hi) != string(RangeOfPrefixes(at[1]+1, 0xffff).Lo) {
			t.Errorf("%x ends at %x", at, r.Hi)
		}
	}
}

// Extend coalesces any number of adjacent partitions into one range.
func TestExtend(t *testing.T) {
	for _, partitions := range []int{1, 16, 256, 1024, 1 << 16} {
		var all []Range
		for p := range partitions {
			all = AppendRange(all, RangeOfPrefixes(layout.Partition(p).Range(partitions)))
		}
		if want := RangeOfPrefixes(0, math.MaxUint16); len(all) != 1 || !bytes.Equal(all[0].Hi, want.Hi) {
			t.Errorf("%d partitions are %d ranges, up to %x", partitions, len(all), all[0].Hi)
		}
	}
	if apart := AppendRange([]Range{RangeOfPrefixes(0, 3)}, RangeOfPrefixes(5, 6)); len(apart) != 2 {
		t.Errorf("ranges with a gap became %x", apart)
	}
}
