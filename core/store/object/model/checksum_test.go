package model

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/codec"
)

func genChecksum(t *rapid.T) Checksum {
	return storedChecksum{
		Algo:   checksumAlgorithm(rapid.IntRange(1, 10).Draw(t, "algorithm")),
		Digest: rapid.SliceOfN(rapid.Byte(), 4, 64).Draw(t, "digest"),
		Type:   checksumType(rapid.IntRange(0, 2).Draw(t, "type")),
		Parts:  rapid.Uint16Max(PartMax).Draw(t, "parts"),
	}.toChecksum()
}

func mustMarshal(t rapid.TB, v any) []byte {
	t.Helper()
	raw, err := codec.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func TestHeadersAndChecksumsRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := Version{
			State:     StateComplete,
			Checksums: []Checksum{genChecksum(t)},
			Headers: []Header{
				{rapid.SampledFrom(headerNames).Draw(t, "header"), rapid.String().Draw(t, "value")},
				{userMetadataPrefix + rapid.String().Draw(t, "name"), ""}},
		}
		var got Version
		err := codec.Unmarshal(mustMarshal(t, want), &got)
		if err != nil || !slices.Equal(got.Headers, want.Headers) || !slices.Equal(got.Checksums, want.Checksums) {
			t.Fatalf("%+v came back as %+v: %v", want, got, err)
		}
	})
}

func TestLossyEncodingsAreRejected(t *testing.T) {
	for _, v := range []any{
		Header{"Server", "x"}, Header{"content-type", "x"}, Header{},
		Checksum{"CRC16", "AAAA", ""}, Checksum{"crc32", "AAAAAA==", ""}, Checksum{"CRC32", "AAAAAA==", "PARTIAL"},
		Checksum{"CRC32", "AAAAAB==", ""}, Checksum{"CRC32", "?", ""}, Checksum{"CRC32", "AAAAAA==-0", ""},
		Checksum{"CRC32", "AAAAAA==-70000", ""},
	} {
		if raw, err := codec.Marshal(v); err == nil {
			t.Errorf("%+v was encoded as %x", v, raw)
		}
	}
}

// TestSmallRowSize bounds the row of a small object that was written with the default checksum.
func TestSmallRowSize(t *testing.T) {
	row := ObjectRow{Winner: Version{
		ID:        VersionID{1},
		Stamp:     1 << 56,
		State:     StateComplete,
		Size:      1000,
		Inline:    true,
		ETag:      NewETag("d41d8cd98f00b204e9800998ecf8427e"),
		Headers:   []Header{{"Content-Type", "application/octet-stream"}},
		Checksums: []Checksum{{"CRC64NVME", "AAAAAAAAAAA=", "FULL_OBJECT"}},
	}}
	if n := len(mustMarshal(t, row)); n != 107 {
		t.Errorf("the row has %d bytes, want 107", n)
	}
}

func TestUnknownHeadersAndChecksumsAreRejected(t *testing.T) {
	type fields = map[int]any
	for _, row := range []fields{
		{2: []fields{{1: len(headerNames), 2: "value"}}},
		{2: []fields{{1: 1, 2: "value", 3: "name"}}},
		{3: 11},
		{4: 3},
		{8: fields{4: []fields{{1: 11}}}},
		{8: fields{4: []fields{{1: 1, 3: 5}}}},
	} {
		if err := codec.Unmarshal(mustMarshal(t, row), new(UploadRow)); err == nil {
			t.Errorf("%v was accepted", row)
		}
	}
}
