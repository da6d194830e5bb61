package content

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"testing"
	"testing/fstest"
	"testing/iotest"

	"pgregory.net/rapid"
)

func draw(t *rapid.T) Content {
	return Content{
		ID:           rapid.Uint64().Draw(t, "id"),
		Size:         rapid.Int64Range(HeaderSize, 200_000).Draw(t, "size"),
		Compressible: rapid.Bool().Draw(t, "compressible"),
	}
}

// TestReadAcceptsContent shows that Read accepts a content, and that Bytes, Reader and ReadAt agree.
func TestReadAcceptsContent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := draw(t)
		got, err := ReadAndVerify(iotest.HalfReader(c.Reader()))
		if err != nil || got != c {
			t.Fatalf("Read: %v, %v, want %v", got, err, c)
		}
		off := rapid.Int64Range(0, c.Size).Draw(t, "offset")
		p, err := io.ReadAll(io.NewSectionReader(readerAt(c), off, 99))
		if want := c.Bytes()[off:min(off+99, c.Size)]; err != nil || !bytes.Equal(p, want) {
			t.Fatalf("ReadAt(%d): %x, %v, want %x", off, p, err, want)
		}
	})
}

// Read detects a changed, missing or extra byte.
func TestReadDetectsCorruption(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := draw(t)
		p := c.Bytes()
		i := rapid.IntRange(0, len(p)-1).Draw(t, "at")
		switch rapid.IntRange(0, 2).Draw(t, "how") {
		case 0:
			p[i] ^= byte(rapid.IntRange(1, 255).Draw(t, "by"))
			other := Content{ID: binary.LittleEndian.Uint64(p), Size: c.Size, Compressible: p[HeaderSize-1] == 0x80}
			if bytes.Equal(p, other.Bytes()) {
				return // so few bytes follow the header that they are right for the other header, too
			}
		case 1:
			p = append(p[:i], p[i+1:]...)
		case 2:
			p = append(p, 0)
		}
		if got, err := ReadAndVerify(bytes.NewReader(p)); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("Read: %v, %v, want ErrWrong", got, err)
		}
	})
}

// An interrupted stream is reported as truncated, not as corrupt.
func TestTruncationIsNotCorruption(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := draw(t)
		n := rapid.Int64Range(0, c.Size).Draw(t, "cut after")
		broken := io.MultiReader(io.LimitReader(c.Reader(), n), iotest.ErrReader(io.ErrUnexpectedEOF))
		if got, err := ReadAndVerify(broken); !errors.Is(err, ErrTruncated) || errors.Is(err, ErrCorrupt) {
			t.Fatalf("Read: %v, %v, want ErrCut", got, err)
		}
	})
}

func BenchmarkFill(b *testing.B) {
	p := make([]byte, 1<<20)
	b.SetBytes(int64(len(p)))
	for b.Loop() {
		Content{ID: 1, Size: 1 << 20}.Fill(p, 0)
	}
}

// An archive is never padded to the requested size, and its excerpts differ even when they start again.
func TestExcerpts(t *testing.T) {
	files := fstest.MapFS{"a/b.go": {Data: bytes.Repeat([]byte("text"), 1000)}}
	if _, err := tarPrefix(files, 10_000); err == nil {
		t.Error("4,000 bytes of files yielded an archive of 10,000")
	}
	archive, err := tarPrefix(files, 4096)
	if err != nil || len(archive) != 4096 {
		t.Fatalf("%d bytes, %v", len(archive), err)
	}
	first, again := Excerpt(archive, 1, 2048), Excerpt(archive, 3, 2048)
	if bytes.Equal(first, again) || !bytes.Equal(first[8:], archive[2048+8:]) || !bytes.Equal(first[8:], again[8:]) {
		t.Errorf("the excerpts start with %.20q and %.20q", first, again)
	}
}
