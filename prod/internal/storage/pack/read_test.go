package pack

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"

	"granary/core/store/block"
)

// Each page of a walk costs a pass over the table, so there must not be one for each pack.
func TestWalkCombinesPacks(t *testing.T) {
	f := newFixture(t, Options{SizeMax: 6 * PageSize})
	f.fill(5)
	var got []byte
	for _, at := range f.Walk(byPath, Position{}) {
		got = append(got, at.Hash[1])
	}
	if want := []byte{4, 2, 3, 0, 1}; !bytes.Equal(got, want) {
		t.Errorf("the first page has the blocks %v, want %v", got, want)
	}
}

func TestErrorsHideSecret(t *testing.T) {
	f := newFixture(t, Options{})
	f.fill(1)
	path := f.packPaths()[0]
	f.must(os.Remove(path), os.Symlink(path, path))
	err := f.Read(t.Context(), byPath, testHash(0), nil)
	if want := "0000000001-*.pack"; !bytes.Contains(fmt.Append(nil, err), []byte(want)) {
		t.Errorf("%v, want the name %s", err, want)
	}
}

// A read that overlaps a replacement gets the new record, never the hole.
func TestReadDuringReplacement(t *testing.T) {
	f := newFixture(t, Options{})
	f.fill(1)
	replace := sync.OnceFunc(func() { f.write(testHash(0), []byte("new")) })
	var got []byte
	f.must(f.Read(t.Context(), byPath, testHash(0), func(r io.Reader, _ int64) (err error) {
		replace()
		got, err = io.ReadAll(r)
		return err
	}))
	if string(got) != "new" {
		t.Errorf("read %.20q", got)
	}
}

func TestOmitStored(t *testing.T) {
	f, all := newFixture(t, Options{NoSync: true}), []block.Hash{{0, 1}, {0, 2}, {0, 3}}
	for _, h := range all {
		f.write(h, nil)
	}
	f.must(f.Remove(byPath, all[1]), os.Truncate(f.packPaths()[0], 2*PageSize))
	if got := f.OmitStored(byPath, 0, all); !slices.Equal(got, all[1:]) {
		t.Errorf("got %.4v, want the removed block and the one that is cut off", got)
	}
}

// A damaged inode must not hold up removals, whereas a lack of descriptors must not drop a record.
func TestUnverifiableErrors(t *testing.T) {
	for cause, want := range map[error]bool{errFileSystemCorrupt: true, syscall.EBADMSG: true, syscall.EMFILE: false} {
		if got := isUnverifiable(hideSecret(&os.PathError{Op: "open", Err: cause})); got != want {
			t.Errorf("%v: got %t", cause, got)
		}
	}
}
