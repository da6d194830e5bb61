package model

import (
	"bytes"
	"encoding/hex"
	"path/filepath"
	"sort"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/codec"
	"granary/core/lib/crdt/crdttest"
	"granary/core/lib/golden"
	"granary/core/lib/hlc"
	"granary/core/store/block"
)

func genID(t *rapid.T) VersionID { return VersionID{rapid.Byte().Draw(t, "id") % 4} }

// genVersion draws versions that often have the same head; what a head names never differs.
func genVersion(t *rapid.T) Version {
	v := Version{ID: genID(t), Stamp: hlc.Stamp(rapid.IntRange(0, 4).Draw(t, "stamp"))}
	if v.Stamp == 0 {
		return Version{}
	}
	switch v.State = StateComplete; (int(v.ID[0]) + int(v.Stamp)) % 3 {
	case 0:
		v.State = StateMarker
	case 1:
		v.Inline = true
		v.Size = int64(v.ID[0])
		v.ETag = NewETag("e")
		v.Former = []FormerVersion{{Key: "old", Name: NullVersion, Modified: 1}}
	default:
		v.Size, v.BlockSize = 3, 2
		v.Headers, v.Class = []Header{{"Content-Type", "text/plain"}}, "GLACIER"
		v.Parts = []Part{{Number: 1, Owner: block.Owner{v.ID[0], 1}, Size: 3}}
	}
	return v
}

func genObject() *rapid.Generator[ObjectRow] {
	return rapid.Custom(func(t *rapid.T) ObjectRow {
		o := ObjectRow{Winner: genVersion(t)}
		return o
	})
}

func TestObjectLaws(t *testing.T) { crdttest.CheckLaws(t, genObject()) }

func TestGarbageLaws(t *testing.T) {
	crdttest.CheckLaws(t, rapid.Custom(func(t *rapid.T) GarbageRow {
		g := GarbageRow{
			At:           hlc.Stamp(rapid.IntRange(0, 3).Draw(t, "at")),
			Unreferenced: rapid.Bool().Draw(t, "loose"),
		}
		var owners [][]byte
		for range rapid.IntRange(1, 3).Draw(t, "owners") {
			id := genID(t)
			owners = append(owners, id[:])
		}
		g.Owners, g.Size = packOwners(owners), int64(g.At)
		return g
	}))
}

func TestContentLaws(t *testing.T) {
	crdttest.CheckLaws(t, rapid.Custom(func(t *rapid.T) ContentRow {
		return ContentRow{Data: genBytes(t), Hashes: genBytes(t)}
	}))
}

// TestETag: every ETag survives encoding, and an S3 ETag takes half as many bytes.
func TestETag(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.StringMatching(`[0-9a-fA-F]{0,600}(-[0-9]{1,5})?.?`).Draw(t, "text")
		if got := NewETag(text).String(); got != text {
			t.Fatalf("%q came back as %q", text, got)
		}
	})
	if e := NewETag("d41d8cd98f00b204e9800998ecf8427e-12"); len(e) != 1+16+3 {
		t.Errorf("%d bytes", len(e))
	}
	if s := (ETag{9, 1}).String(); s != "" {
		t.Errorf("a damaged one is %q", s)
	}
}

func genBytes(t *rapid.T) []byte {
	if b := rapid.SliceOfN(rapid.ByteRange(0, 2), 0, 4).Draw(t, "bytes"); len(b) > 0 {
		return b
	}
	return nil
}

// genUpload draws rows of one upload: what was said at its creation is there or missing, and never differs.
func genUpload(t *rapid.T) UploadRow {
	var u UploadRow
	if rapid.Bool().Draw(t, "created") {
		u = UploadRow{
			Created:  5,
			Headers:  []Header{{"Expires", "b"}},
			Algo:     1,
			Type:     2,
			Modified: 7,
			Request:  "a=b",
		}
	}
	u.State = UploadState(rapid.IntRange(0, 2).Draw(t, "state"))
	if u.State == UploadCompleted {
		v := genVersion(t)
		u.Completion, u.CompletionNonce = &v, uint64(rapid.IntRange(1, 3).Draw(t, "try"))
	}
	return u
}

func TestUploadLaws(t *testing.T) { crdttest.CheckLaws(t, rapid.Custom(genUpload)) }

func TestPartLaws(t *testing.T) {
	crdttest.CheckLaws(t, rapid.Custom(func(t *rapid.T) UploadRow {
		if rapid.Bool().Draw(t, "zero") {
			return UploadRow{}
		}
		n := rapid.IntRange(1, 3).Draw(t, "stamp")
		return UploadRow{Part: &PartRow{
			Stamp:     hlc.Stamp(n),
			Size:      int64(n),
			ETag:      NewETag("e"),
			BlockSize: 4,
		}}
	}))
}

// TestProjectCommutes: a listing may project before it joins.
func TestProjectCommutes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := genObject().Draw(t, "a"), genObject().Draw(t, "b")
		early, late := a.projectForListing().Join(b.projectForListing()), a.Join(b).projectForListing()
		x, err := codec.Marshal(early)
		y, err2 := codec.Marshal(late)
		if err != nil || err2 != nil || !bytes.Equal(x, y) {
			t.Fatalf("%+v\n%+v", early, late)
		}
	})
}

// TestSummaryMatchesProjection: a listing may project without decoding.
func TestSummaryMatchesProjection(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		row := genObject().Draw(t, "row")
		raw, err := codec.Marshal(row)
		if err != nil {
			t.Fatal(err)
		}
		want, err := codec.Marshal(row.projectForListing())
		if err != nil {
			t.Fatal(err)
		}
		got, live, err := projectEncodedObject([]byte("before"), raw)
		if err != nil || live != row.Winner.Exists() || string(got) != "before"+string(want) {
			t.Fatalf("%+v: live %v, %v\n%x\n%x", row, live, err, got, want)
		}
	})
}

// TestDecodeEntry: DecodeEntry agrees with a full decode, and rejects a truncated row.
func TestDecodeEntry(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := genVersion(t)
		v.Stamp, v.Size = hlc.Stamp(rapid.Uint64().Draw(t, "at")), rapid.Int64Min(0).Draw(t, "size")
		v.Checksums = rapid.SliceOfN(rapid.Custom(genChecksum), 0, 2).Draw(t, "checksums")
		raw, err := codec.Marshal(ObjectRow{Winner: v})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := DecodeEntry("k", raw); err != nil || got != ListEntryOf(v, "k") {
			t.Fatalf("%+v, %v; want %+v", got, err, ListEntryOf(v, "k"))
		}
		if got, err := DecodeEntry("k", raw[:rapid.IntRange(0, len(raw)-1).Draw(t, "cut")]); err == nil {
			t.Fatalf("a part of a row gave %+v", got)
		}
	})
}

func goldenRows() map[string]any {
	v := Version{
		ID:        VersionID{1, 2},
		Stamp:     1 << 40,
		State:     StateComplete,
		Size:      70_000,
		ETag:      NewETag("d41d8c-2"),
		Headers:   []Header{{"Content-Type", "text/plain"}, {"x-amz-meta-a", "b"}},
		Checksums: []Checksum{{"CRC32C", "AAAAAA==", "FULL_OBJECT"}},
		BlockSize: 1 << 20,
	}
	multi := v
	multi.Multipart, multi.Upload = true, bytes.Repeat([]byte{5}, 16)
	multi.Parts = []Part{{1, block.Owner{9}, 50_000, 0, nil}, {7, block.Owner{8}, 20_000, 4096, make([]byte, 4)}}
	return map[string]any{
		"object": ObjectRow{Winner: v},
		"object-inline": ObjectRow{Winner: Version{
			ID:     VersionID{6},
			Stamp:  9,
			State:  StateComplete,
			Size:   3,
			Inline: true,
			Class:  "GLACIER",
		}},
		"object-marker":    ObjectRow{Winner: Version{ID: VersionID{7}, Stamp: 10, State: StateMarker}},
		"object-multipart": ObjectRow{Winner: multi},
		"garbage":          GarbageRow{At: 7, Owners: bytes.Repeat([]byte{3}, 2*OwnerLen), Size: 70_000},
		"garbage-loose":    GarbageRow{At: 8, Owners: bytes.Repeat([]byte{4}, OwnerLen), Unreferenced: true},
		"content-bytes":    ContentRow{Data: []byte("abc")},
		"content-blocks":   ContentRow{Hashes: bytes.Repeat([]byte{0xcd}, 2*HashLen)},
		"content-ahead":    ContentRow{Hashes: bytes.Repeat([]byte{0xcd}, HashLen), Began: 6},
		"upload":           UploadRow{Created: 5, Headers: v.Headers, Algo: 1, Type: 2},
		"upload-completed": UploadRow{
			Created:         5,
			State:           UploadCompleted,
			Ended:           6,
			Completion:      &multi,
			CompletionNonce: 11,
		},
		"upload-aborted": UploadRow{State: UploadAborted, Ended: 6},
		"upload-part": UploadRow{Part: &PartRow{
			Stamp:     6,
			Size:      5 << 20,
			ETag:      NewETag("e"),
			Checksums: v.Checksums,
			BlockSize: 1 << 20,
		}},
	}
}

// TestGolden pins the encoding of every row: stores and peers of every released version hold them.
func TestGolden(t *testing.T) {
	rows := goldenRows()
	var names []string
	for name := range rows {
		names = append(names, name)
	}
	sort.Strings(names)
	var all strings.Builder
	for _, name := range names {
		raw, err := codec.Marshal(rows[name])
		if err != nil {
			t.Fatal(err)
		}
		all.WriteString(name + "\n" + hex.Dump(raw))
	}
	golden.Check(t, filepath.Join("testdata", "rows.hex"), all.String())
}

// projectForListing is the naive counterpart of projectEncodedObject.
func (o ObjectRow) projectForListing() ObjectRow {
	v := o.Winner
	return ObjectRow{Winner: Version{
		ID:          v.ID,
		Stamp:       v.Stamp,
		State:       v.State,
		Size:        v.Size,
		ETag:        v.ETag,
		Checksums:   v.Checksums,
		Class:       v.Class,
		Chain:       v.Chain,
		Amended:     v.Amended,
		Versioning:  v.Versioning,
		LockChanged: v.LockChanged,
		Pending:     v.Pending,
		Modified:    v.Modified,
		Renamed:     v.Renamed,
		Former:      v.Former,
		Original:    v.Original,
	}}
}
