package model

import (
	"bytes"
	"fmt"
	"pgregory.net/rapid"
	"slices"
	"strings"
	"testing"

	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// TestSortKeys: upload sort keys preserve key order and prefixes, and can be parsed back.
func TestSortKeys(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := sortKeyLetters.Draw(t, "a"), sortKeyLetters.Draw(t, "b")
		x, y := UploadID{rapid.Byte().Draw(t, "x"), 0, 0, 1}, UploadID{rapid.Byte().Draw(t, "y")}
		sa, sb := UploadSortKey(Key(a), x), UploadSortKey(Key(b), y)
		want := strings.Compare(a, b)
		if want == 0 {
			want = bytes.Compare(x[:], y[:])
		}
		if bytes.Compare(sa, sb) != want {
			t.Fatalf("%q %v, %q %v: %x, %x", a, x, b, y, sa, sb)
		}
		if k, id, ok := ParseUploadSortKey(sa); !ok || string(k) != a || id != x {
			t.Fatalf("%q %v came back as %q %v %v", a, x, k, id, ok)
		}
		if strings.HasPrefix(a, b) != bytes.HasPrefix(sa[:EscapedKeyLen(sa)], EscapePrefix(b)) {
			t.Fatalf("prefix %q of %q", b, a)
		}
		if UnescapePrefix(EscapePrefix(a)) != a || EscapedKeyLen(sa) != len(EscapePrefix(a)) {
			t.Fatalf("%q escaped is %x, length %d", a, EscapePrefix(a), EscapedKeyLen(sa))
		}
	})
}

// TestPartKeys: part rows sort after their upload and within their ranges, and can be skipped in one step.
func TestPartKeys(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k, id := Key(sortKeyLetters.Draw(t, "key")), UploadID{rapid.Byte().Draw(t, "id")}
		n, owner := rapid.IntRange(1, PartMax).Draw(t, "n"), block.Owner{0xff, rapid.Byte().Draw(t, "owner")}
		s := PartSortKey(k, id, n, owner)
		up := UploadSortKey(k, id)
		if !bytes.Equal(UploadSortKeyOfPart(s), up) || bytes.Compare(up, s) >= 0 || skipParts(up) != nil {
			t.Fatalf("part %x of upload %x", s, up)
		}
		if number, o := ParsePartSortKey(s); number != n || o != owner {
			t.Fatalf("part %d %v came back as %d %v", n, owner, number, o)
		}
		next := UploadSortKey(k, UploadID{id[0], 1})
		if skip := skipParts(s); bytes.Compare(skip, s) <= 0 || bytes.Compare(skip, next) > 0 {
			t.Fatalf("skip of %x leads to %x", s, skip)
		}
		first, last := rapid.IntRange(1, PartMax).Draw(t, "first"), rapid.IntRange(1, PartMax).Draw(t, "last")
		start, end := PartsRange(k, id, first, last)
		inside := bytes.Compare(start, s) <= 0 && bytes.Compare(s, end) < 0
		if inside != (first <= n && n <= last) {
			t.Fatalf("part %d in [%d, %d]: %v", n, first, last, inside)
		}
	})
}

// TestCompletedID: a retry yields the same version ID, and a different part list does not.
func TestCompletedID(t *testing.T) {
	seen := map[VersionID]string{}
	for _, id := range []UploadID{{}, {1}} {
		for _, parts := range [][]PartRef{nil, {{Number: 1, ETag: "a"}}, {{Number: 1, ETag: "ab"}},
			{{Number: 2, ETag: "a"}},
			{{Number: 1, ETag: "a"}, {Number: 2, ETag: "b"}}} {
			v := CompletedVersionID(id, parts)
			if was, ok := seen[v]; ok || v != CompletedVersionID(id, slices.Clone(parts)) {
				t.Errorf("%v %v has the id of %s", id, parts, was)
			}
			seen[v] = fmt.Sprint(id, parts)
		}
	}
}

// FuzzSplitUpload: whatever a peer calls a sort key, taking it apart ends well.
//
//fuzz:others
func FuzzSplitUpload(f *testing.F) {
	f.Add(UploadSortKey("a", UploadID{1}))
	f.Add(PartSortKey("a\x00", UploadID{}, 3, block.Owner{4}))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, sort []byte) {
		if k, id, ok := ParseUploadSortKey(sort); ok && bytes.HasPrefix(EscapeKey(k), sort[:EscapedKeyLen(sort)]) {
			_ = UploadSortKey(k, id)
		}
		_ = EscapedKeyLen(sort)
		_ = skipParts(sort)
		_ = UploadSortKeyOfPart(sort)
		_, _, _ = ParseGarbageSortKey(sort)
	})
}

// TestFirstKeyWithNullVersionFrom: a bound on version rows selects the same keys as its image among the object rows.
func TestFirstKeyWithNullVersionFrom(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		bytesOf := rapid.SliceOfN(rapid.SampledFrom([]byte{0, 1, 'a', 0xff}), 0, 4)
		stem := bytesOf.Draw(t, "stem")
		key := slices.Concat(stem, bytesOf.Draw(t, "end of key"))
		bound := slices.Concat(EscapePrefix(string(stem)), bytesOf.Draw(t, "end of bound"))
		first := firstKeyWithNullVersionFrom(bound)
		if first == nil || (bytes.Compare(key, first) >= 0) != (bytes.Compare(NullSortKey(Key(key)), bound) >= 0) {
			t.Fatalf("the first key is %x", first)
		}
	})
}

var sortKeyLetters = rapid.StringOfN(rapid.SampledFrom([]rune{0, 'a', 'b', '/', 0x10ffff}), 0, 5, -1)

// TestOrderOfVersions: ids, and the sort keys of rows, have the order of the writes.
func TestOrderOfVersions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(name string) Version {
			v := Version{
				ID:         genID(t),
				Stamp:      hlc.Stamp(rapid.IntRange(1, 3).Draw(t, name)),
				Versioning: bucket.Versioned,
			}
			h := replica.Head{Stamp: v.Stamp, ID: v.ID}
			for range rapid.IntRange(0, 2).Draw(t, "conditional writes") {
				h = h.Next(hlc.Stamp(rapid.IntRange(1, 3).Draw(t, name)), genID(t))
			}
			return named(v, h)
		}
		a, b := draw("a"), draw("b")
		order := a.Head().Compare(b.Head())
		if got := bytes.Compare(b.SortKey("k"), a.SortKey("k")); got != order {
			t.Fatalf("%+v and %+v: order %d, sort keys %d", a, b, order, got)
		}
		if sort, err := VersionSortKey("k", a.S3VersionID()); err != nil || !bytes.Equal(sort, a.SortKey("k")) {
			t.Fatalf("%q leads to %x, %v", a.S3VersionID(), sort, err)
		}
	})
}

// named is the version that a write with a head makes.
func named(v Version, h replica.Head) Version {
	v.ID = h.ID
	return v.WithHead(h)
}
