package object

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/hlc"
	"granary/core/store/block"
)

// drawPartAttempts returns up to 12 attempts, sorted by part number. Their numbers, ETags and timestamps come from
// small sets, so that many are equal. Each has an owner of its own, which identifies it.
func drawPartAttempts(t *rapid.T) (attempts []partAttempt) {
	for i := range rapid.IntRange(0, 12).Draw(t, "attempts") {
		attempts = append(attempts, partAttempt{
			owner: block.Owner{byte(i)},
			stamp: hlc.Stamp(rapid.IntRange(1, 9).Draw(t, "timestamp")),
			PartInfo: PartInfo{
				Number: rapid.IntRange(1, 4).Draw(t, "number"),
				ETag:   rapid.SampledFrom([]string{"listed", "other"}).Draw(t, "ETag"),
			},
		})
	}
	slices.SortStableFunc(attempts, func(a, b partAttempt) int { return a.Number - b.Number })
	return attempts
}

// TestFindAttemptAgreesWithScan checks that a completion uses the newest attempt with the listed number and ETag, and
// the last one among equal timestamps.
func TestFindAttemptAgreesWithScan(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		attempts := drawPartAttempts(t)
		listed := PartRef{Number: rapid.IntRange(1, 4).Draw(t, "listed number"), ETag: "listed"}

		var want *partAttempt
		for _, attempt := range attempts {
			if attempt.Number != listed.Number || attempt.ETag != listed.ETag {
				continue
			}
			if want == nil || attempt.stamp >= want.stamp {
				want = &attempt
			}
		}

		got, found := findAttempt(attempts, listed)
		if found != (want != nil) {
			t.Fatalf("found is %v for %+v among %+v", found, listed, attempts)
		}
		if found && got.owner != want.owner {
			t.Fatalf("got %+v, want %+v, among %+v", got, *want, attempts)
		}
	})
}

// TestAssembleParts completes an upload of three parts with various lists. Only the first part is large enough to be
// followed by another.
func TestAssembleParts(t *testing.T) {
	const (
		secondSize = 5
		totalSize  = PartSizeMin + secondSize // of the first two parts
		undeclared = -1
	)
	storedSum := []Checksum{{Algo: "CRC32", Value: "stored"}}
	otherSum := []Checksum{{Algo: "CRC32", Value: "other"}}
	attempts := []partAttempt{
		{PartInfo: PartInfo{Number: 1, Size: PartSizeMin, ETag: "first"}, blockSize: 8},
		{PartInfo: PartInfo{Number: 2, Size: secondSize, ETag: "second", Checksums: storedSum}, blockSize: 9},
		{PartInfo: PartInfo{Number: 3, Size: 7, ETag: "third"}, blockSize: 8},
	}
	first := PartRef{Number: 1, ETag: "first"}
	second := PartRef{Number: 2, ETag: "second"}
	third := PartRef{Number: 3, ETag: "third"}
	neverUploaded := PartRef{Number: 4, ETag: "fourth"}
	wrongChecksum := PartRef{Number: 2, ETag: "second", Checksums: otherSum}

	for _, test := range []struct {
		name  string
		parts []PartRef
		size  int64
		want  error
	}{
		{name: "no declared size", parts: []PartRef{first, second}, size: undeclared},
		{name: "right declared size", parts: []PartRef{first, second}, size: totalSize},
		{name: "wrong declared size", parts: []PartRef{first, second}, size: 1, want: ErrDeclaredSize},
		{name: "unknown part", parts: []PartRef{neverUploaded}, size: undeclared, want: ErrInvalidPart},
		{name: "wrong checksum", parts: []PartRef{wrongChecksum}, size: undeclared, want: ErrInvalidPart},
		{name: "small part before the last", parts: []PartRef{second, third}, size: undeclared, want: ErrPartTooSmall},
	} {
		t.Run(test.name, func(t *testing.T) {
			options := CompleteOptions{Parts: test.parts, Size: test.size}
			version, parts, err := assembleParts(attempts, options, PartSizeMin)
			if !errors.Is(err, test.want) {
				t.Fatalf("got %v, want %v", err, test.want)
			}
			if err != nil {
				return
			}

			if len(parts) != 2 || version.Size != totalSize {
				t.Fatalf("got %d parts with %d bytes, want 2 with %d", len(parts), version.Size, totalSize)
			}

			// Parts may have been uploaded through nodes with different block sizes.
			for i, part := range version.Parts {
				if got := version.BlockSizeOf(part); got != attempts[i].blockSize {
					t.Errorf("part %d has the block size %d, want %d", part.Number, got, attempts[i].blockSize)
				}
			}
		})
	}
}

// TestCheckPartOrder checks the lists of parts that are refused before the upload is read.
func TestCheckPartOrder(t *testing.T) {
	for _, test := range []struct {
		name  string
		parts []PartRef
		want  error
	}{
		{name: "descending", parts: []PartRef{{Number: 2}, {Number: 1}}, want: ErrPartOrder},
		{name: "empty", parts: nil, want: ErrInvalidPart},
		{name: "number zero", parts: []PartRef{{Number: 0}}, want: ErrInvalidPart},
		{name: "negative number", parts: []PartRef{{Number: -1}}, want: ErrInvalidPart},
		{name: "number too large", parts: []PartRef{{Number: PartMax + 1}}, want: ErrInvalidPart},
	} {
		if err := checkPartOrder(test.parts); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, err, test.want)
		}
	}
}
