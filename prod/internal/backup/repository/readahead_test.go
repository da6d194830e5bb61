package repository

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	"github.com/kopia/kopia/repo/object"
)

// TestReadAheadWastesLittle reads files that lie between others, which have since been deleted.
func TestReadAheadWastesLittle(t *testing.T) {
	const fileSize, files = 100 << 10, 150
	m := newMemory()
	m.blobs["p"] = make([]byte, 2*files*fileSize)
	s := &storage{backend: m}
	for i := range int64(files) {
		must(s.readPackRange(ctx, "p", 2*i*fileSize, fileSize))
	}
	if m.readBytes > files*fileSize*12/10 {
		t.Errorf("downloaded %d bytes for %d", m.readBytes, files*fileSize)
	}
}

func TestReadsAcrossExtents(t *testing.T) {
	m, pack := newMemory(), randomBytes(1<<20)
	m.blobs["p"] = pack
	s := &storage{backend: m}
	for _, r := range [][2]int64{{500_000, 500_010}, {100, 200}, {20_000, 90_000}, {0, 1 << 20}} {
		if !bytes.Equal(must(s.readPackRange(ctx, "p", r[0], r[1]-r[0])), pack[r[0]:r[1]]) {
			t.Errorf("wrong bytes in %v", r)
		}
	}
	if m.readBytes != len(pack) {
		t.Errorf("downloaded %d bytes for %d", m.readBytes, len(pack))
	}
}

func TestPrefetchKeepsOrder(t *testing.T) {
	r := newMemory().open()
	out := r.objects.NewWriter(ctx, object.WriterOptions{})
	defer out.Close()
	var id object.ID
	for i := range 10 {
		fmt.Fprint(out, i)
		id = must(out.Result()) // ends the chunk
	}
	for _, want := range []string{"0123456789", "01"} {
		in := must(r.OpenContent(ctx, ContentID(id.String())))
		in.(*partsReader).depth = prefetchMax
		if got := must(io.ReadAll(io.LimitReader(in, int64(len(want))))); string(got) != want {
			t.Errorf("read %q, want %q", got, want)
		}
		check(t, in.Close())
	}
}
