package model

import (
	"errors"
	"pgregory.net/rapid"
	"testing"

	"granary/core/store/block"
)

// genLayout draws a version with content in blocks.
func genLayout(t *rapid.T) Version {
	v := Version{ID: VersionID{1}, State: StateComplete, BlockSize: int64(rapid.IntRange(1, 7).Draw(t, "block"))}
	if !rapid.Bool().Draw(t, "multipart") {
		v.Size = int64(rapid.IntRange(0, 40).Draw(t, "size"))
		return v
	}
	v.Multipart = true
	for i := range rapid.IntRange(1, 5).Draw(t, "parts") {
		p := Part{
			Number: 2*i + 1,
			Owner:  block.Owner{byte(i + 1)},
			Size:   int64(rapid.IntRange(0, 20).Draw(t, "part")),
		}
		if rapid.Bool().Draw(t, "other") {
			p.BlockSize = 3
		}
		v.Parts, v.Size = append(v.Parts, p), v.Size+p.Size
	}
	return v
}

// slowPlaces lists every byte's place by walking through the parts byte by byte.
func slowPlaces(v Version) (all []BlockPosition) {
	for _, p := range v.PartList() {
		size := v.BlockSizeOf(p)
		at := BlockPosition{Owner: p.Owner, BlockSize: size, Remaining: p.Size, part: p.Number, ownerSize: p.Size}
		for range p.Size {
			all = append(all, at)
			at.Remaining--
			if at.Offset++; at.Offset == size {
				at.Block, at.Offset = at.Block+1, 0
			}
		}
	}
	return all
}

// TestLocate compares LocateOffset, StartOffset and PartRange with a byte-by-byte reference.
func TestLocate(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := genLayout(t)
		all := slowPlaces(v)
		for off := int64(-2); off < v.Size+3; off++ {
			at, ok := v.LocateOffset(off)
			inside := off >= 0 && off < int64(len(all))
			if ok != inside || (ok && at != all[off]) {
				t.Fatalf("byte %d of %+v: %+v, %v", off, v, at, ok)
			}
			if begin := v.StartOffset(off, 0); (off >= 0 && begin != off) || (off < 0 &&
				begin != max(0, v.Size+off)) {
				t.Fatalf("offset %d of %d begins at %d", off, v.Size, begin)
			}
		}
		sum := int64(0)
		for i, p := range v.PartList() {
			n := i + 1
			if v.Multipart {
				n = p.Number
			}
			off, length, err := v.PartRange(n)
			if err != nil || off != sum || length != p.Size || v.StartOffset(0, n) != sum {
				t.Fatalf("part %d: %d, %d, %v", n, off, length, err)
			}
			sum += p.Size
		}
		if _, _, err := v.PartRange(100); !errors.Is(err, ErrInvalidPart) ||
			v.StartOffset(0, 100) != -1 {
			t.Fatalf("part 100: %v", err)
		}
	})
}
