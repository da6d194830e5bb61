package keysum_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"
	"testing"

	"granary/core/lib/kv/keysum"
)

// page is a cursor over records that stay in place when they are damaged, as in a page of a B-tree.
type page struct {
	keys, stored [][]byte
	at           int
}

func newPage(keys ...byte) *page {
	p := &page{}
	for _, k := range keys {
		p.keys, p.stored = append(p.keys, []byte{k}), append(p.stored, keysum.PrependChecksum([]byte{k}, []byte{k}))
	}
	return p
}

func (p *page) move(to int) (k, stored []byte) {
	if p.at = to; to < 0 || to >= len(p.keys) {
		p.at = -100 // undefined
		return nil, nil
	}
	return p.keys[to], p.stored[to]
}

func (p *page) Seek(key []byte) (k, stored []byte) {
	return p.move(sort.Search(len(p.keys), func(i int) bool { return bytes.Compare(p.keys[i], key) >= 0 }))
}
func (p *page) Next() (k, stored []byte) { return p.move(p.at + 1) }
func (p *page) Prev() (k, stored []byte) { return p.move(p.at - 1) }
func (p *page) Last() (k, stored []byte) { return p.move(len(p.keys) - 1) }

// checkReads makes every lookup and scan of one-byte keys below 16. Each must fail or return what the intact
// page has. It returns the number of failures.
func checkReads(t *testing.T, p *page, keys []byte) (failed int) {
	t.Helper()
	check := func(what string, got []byte, err error, want []byte) {
		if errors.Is(err, keysum.ErrDamaged) {
			failed++
		} else if err != nil || !bytes.Equal(got, want) {
			t.Errorf("page %v: %s: got %v, %v, want %v", p.keys, what, got, err, want)
		}
	}
	between := func(lo, hi byte) []byte {
		return slices.DeleteFunc(slices.Clone(keys), func(k byte) bool { return k < lo || k >= hi })
	}
	for lo := range byte(16) {
		got, err := keysum.Get(p, []byte{lo})
		check(fmt.Sprint("get ", lo), got, err, between(lo, lo+1))
		for hi := lo; hi <= 16; hi++ {
			start := []byte{lo}
			end := []byte{hi}
			want := between(lo, hi)
			if lo == 0 {
				start = nil
			}
			if hi == 16 {
				end = nil
			}
			collect := func(_, value []byte) bool { got = append(got, value...); return true }
			got = nil
			err = keysum.Ascend(p, start, end, collect)
			check(fmt.Sprint("ascend ", start, end), got, err, want)
			got = nil
			err = keysum.Descend(p, start, end, collect)
			slices.Reverse(got)
			check(fmt.Sprint("descend ", start, end), got, err, want)
		}
	}
	return failed
}

// No single bit flip in any key causes a read to return a wrong result, including reads of other keys whose
// search the corrupted key misdirects.
func TestKeyBitFlipNeverCausesWrongRead(t *testing.T) {
	for _, keys := range [][]byte{{}, {7}, {1, 2, 4, 5, 8, 11, 12, 14}} {
		if failed := checkReads(t, newPage(keys...), keys); failed > 0 {
			t.Errorf("%d reads of the intact page %v failed", failed, keys)
		}
		for i := range keys {
			for bit := range 8 {
				p := newPage(keys...)
				p.keys[i][0] ^= 1 << bit
				if checkReads(t, p, keys) == 0 {
					t.Errorf("no read of page %v failed", p.keys)
				}
			}
		}
	}
}

func TestCorrect(t *testing.T) {
	key := []byte("a key")
	record := slices.Concat(key, keysum.PrependChecksum(key, nil))
	correct := func(bits ...int) ([]byte, bool, error) {
		r := bytes.Clone(record)
		for _, bit := range bits {
			r[bit/8] ^= 1 << (bit % 8)
		}
		return keysum.RepairKey(r[:len(key)], r[len(key):])
	}
	if got, damaged, err := correct(); !bytes.Equal(got, key) || damaged || err != nil {
		t.Errorf("intact: %q, %v, %v", got, damaged, err)
	}
	for first := range 8 * len(record) {
		if got, damaged, err := correct(first); !bytes.Equal(got, key) || !damaged || err != nil {
			t.Errorf("bit %d: %q, %v, %v", first, got, damaged, err)
		}
		for second := range first {
			if got, _, err := correct(first, second); !errors.Is(err, keysum.ErrDamaged) {
				t.Errorf("bits %d and %d: %q, %v", first, second, got, err)
			}
		}
	}
	if _, _, err := keysum.RepairKey(key, []byte{1}); !errors.Is(err, keysum.ErrDamaged) {
		t.Errorf("a value without a checksum: %v", err)
	}
}
