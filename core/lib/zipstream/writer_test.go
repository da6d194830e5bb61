package zipstream

import (
	"archive/zip"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// TestArchives reads archives on both sides of the ZIP64 limits with archive/zip. The content of a large entry
// is a hole in a sparse file.
func TestArchives(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const content = "hello"
	small := Entry{"dir/Käse", int64(len(content)), 1798486003}
	for name, entries := range map[string][]Entry{
		"small":           {{Name: "dir/"}, small, {Name: "empty"}},
		"below the limit": {{Name: "a", Size: overflow32 - 1}, small},
		"at the limit":    {{Name: "a", Size: overflow32}, small},
		"large":           {small, {Name: "a", Size: 5 << 30}, small},
		"many":            slices.Repeat([]Entry{{Name: "a/"}}, overflow16+1),
	} {
		file, err := os.Create(filepath.Join(t.TempDir(), "a.zip"))
		must(err)
		defer file.Close()
		w := NewWriter(file, entries)
		for _, e := range entries {
			must(w.Next())
			if e.Size > 0 {
				must(w.out.Flush())
				_, err = file.Seek(e.Size-small.Size, io.SeekCurrent)
				must(err)
				w.remaining = small.Size
				_, err = io.WriteString(w, content)
				must(err)
			}
		}
		must(w.Finish())

		length, err := file.Seek(0, io.SeekCurrent)
		must(err)
		r, err := zip.NewReader(file, length)
		must(err)
		if length != Length(entries) || len(r.File) != len(entries) {
			t.Fatalf("%s: %d entries in %d bytes, want %d bytes", name, len(r.File), length, Length(entries))
		}
		for i, f := range r.File {
			got := Entry{f.Name, int64(f.UncompressedSize64), f.Modified.Unix()}
			if got != entries[i] || f.NonUTF8 || f.Mode().IsRegular() == got.IsFolder() {
				t.Fatalf("%s: got %+v, want %+v", name, f.FileHeader, entries[i])
			}
			if got == small {
				body, err := f.Open()
				must(err)
				if data, err := io.ReadAll(body); err != nil || string(data) != content {
					t.Errorf("%s: read %q, %v", name, data, err)
				}
			}
		}
	}
}

// A caller that ignores errors still cannot finish an archive with missing or excess content.
func TestIncompleteArchiveHasNoDirectory(t *testing.T) {
	for _, contents := range [][]string{{"12"}, {"1", "12"}, {"12", "1"}, {"123", "12"}, {"12", "12", ""}} {
		var out bytes.Buffer
		w := NewWriter(&out, []Entry{{Name: "a", Size: 2}, {Name: "b", Size: 2}})
		for _, content := range contents {
			w.Next()
			io.WriteString(w, content)
		}
		if err := w.Finish(); !errors.Is(err, ErrSize) || bytes.Contains(out.Bytes(), []byte("PK\x05\x06")) {
			t.Errorf("%q: %v, with the output %q", contents, err, &out)
		}
	}
}
