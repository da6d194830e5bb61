package object

import (
	"encoding/base64"
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// TestAssemble compares findAttempt with an exhaustive search, and covers every error of assembleParts.
func TestAssemble(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var all []partAttempt
		for i := range rapid.IntRange(0, 12).Draw(t, "attempts") {
			all = append(all, partAttempt{owner: block.Owner{byte(i)},
				stamp: hlc.Stamp(rapid.IntRange(1, 9).Draw(t, "stamp")),
				PartInfo: PartInfo{Number: rapid.IntRange(1, 4).Draw(t, "n"), Size: 5,
					ETag: rapid.SampledFrom([]string{"x", "y"}).Draw(t, "etag")}})
		}
		slices.SortStableFunc(all, func(a, b partAttempt) int { return a.Number - b.Number })
		ref := PartRef{Number: rapid.IntRange(1, 4).Draw(t, "want"), ETag: "x"}
		got, ok := findAttempt(all, ref)
		var want *partAttempt
		for i, a := range all {
			if a.Number == ref.Number && a.ETag == "x" && (want == nil || a.stamp >= want.stamp) {
				want = &all[i]
			}
		}
		if ok != (want != nil) || (ok && got.owner != want.owner) {
			t.Fatalf("picked %+v of %+v", got, all)
		}
	})
	all := []partAttempt{{PartInfo: PartInfo{Number: 1, Size: PartSizeMin, ETag: "a"}, blockSize: 8},
		{PartInfo: PartInfo{Number: 2, Size: 5, ETag: "b",
			Checksums: []Checksum{{Algo: "CRC32", Value: "v"}}}, blockSize: 9},
		{PartInfo: PartInfo{Number: 3, Size: 7, ETag: "c"}, blockSize: 8}}
	refs := func(s string) (parts []PartRef) {
		for _, c := range s {
			parts = append(parts, PartRef{Number: int(c-'a') + 1, ETag: string(c)})
		}
		return parts
	}
	bad := refs("b")
	bad[0].Checksums = []Checksum{{Algo: "CRC32", Value: "w"}}
	for _, test := range []struct {
		o    CompleteOptions
		want error
	}{
		{o: CompleteOptions{Parts: refs("ab"), Size: -1}, want: nil},
		{o: CompleteOptions{Parts: refs("ab"), Size: PartSizeMin + 5}, want: nil},
		{o: CompleteOptions{Parts: refs("ab"), Size: 1}, want: ErrDeclaredSize},
		{o: CompleteOptions{Parts: refs("d"), Size: -1}, want: ErrInvalidPart},
		{o: CompleteOptions{Parts: bad, Size: -1}, want: ErrInvalidPart},
		{o: CompleteOptions{Parts: refs("bc"), Size: -1}, want: ErrPartTooSmall},
	} {
		v, infos, err := assembleParts(all, test.o, PartSizeMin)
		if !errors.Is(err, test.want) || (err == nil && (len(infos) != 2 || v.Size != PartSizeMin+5)) {
			t.Errorf("%+v: %+v, %v", test.o, v, err)
		}
		if err == nil && (v.BlockSizeOf(v.Parts[0]) != 8 || v.BlockSizeOf(v.Parts[1]) != 9) {
			t.Errorf("block sizes of %+v", v)
		}
	}
	for want, parts := range map[error][]PartRef{ErrPartOrder: refs("ba"), ErrInvalidPart: nil} {
		if err := checkPartOrder(parts); !errors.Is(err, want) {
			t.Errorf("%v: %v", parts, err)
		}
	}
	for _, n := range []int{0, -1, PartMax + 1} {
		if err := checkPartOrder([]PartRef{{Number: n}}); !errors.Is(err, ErrInvalidPart) {
			t.Errorf("part %d: %v", n, err)
		}
	}
}

// FuzzMarkers: a token of a listing, an upload id or a version id is taken, or refused as such.
//
//fuzz:strangers
func FuzzMarkers(f *testing.F) {
	f.Add("a/b/", "", "a/", "/")
	f.Add("a\x00", UploadID{1}.String(), "", "")
	f.Add("a", NullVersion, "", "")
	for _, raw := range [][]byte{table.AfterKey([]byte("k")).Encode(), make([]byte, model.BallotOrderLen)} {
		f.Add("a", base64.RawURLEncoding.EncodeToString(raw), "", "")
	}
	f.Fuzz(func(t *testing.T, key, marker, prefix, delimiter string) {
		_, objects := ListQuery{After: key, Token: marker, Prefix: prefix, Delimiter: delimiter}.resumePoint()
		_, uploads := uploadsResumePoint(key, marker, prefix, delimiter)
		for _, err := range []error{objects, uploads} {
			if err != nil && !errors.Is(err, ErrBadToken) {
				t.Error(err)
			}
		}
		sort, err := model.VersionSortKey(Key(key), marker)
		if (err != nil && !errors.Is(err, ErrBadVersion)) ||
			(err == nil && model.UnescapePrefix(sort[:model.EscapedKeyLen(sort)]) != key) {
			t.Errorf("version %q of %q: %q, %v", marker, key, sort, err)
		}
	})
}
