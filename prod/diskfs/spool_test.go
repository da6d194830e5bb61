package diskfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"granary/core/store/block"
)

// TestSpool: a spool file keeps what is written to it, and has no name that a crash could leave behind. All
// open ones together leave the reserve free.
func TestSpool(t *testing.T) {
	m := newMachine(t)
	_, d, stop := m.open()
	defer stop()
	f, err := d.Spool()
	if err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 5)
	_, err = f.WriteAt([]byte("hello"), 3)
	if err == nil {
		_, err = f.ReadAt(got, 3)
	}
	if err = errors.Join(err, f.Close()); err != nil || string(got) != "hello" {
		t.Errorf("%q, %v", got, err)
	}
	if names, err := os.ReadDir(filepath.Join(m.opts.Root, "tmp")); err != nil || len(names) > 0 {
		t.Errorf("left in tmp: %v, %v", names, err)
	}
	others := int64(1<<60) / block.SizeMax
	d.spools.Add(others)
	if _, err := d.Spool(); !errors.Is(err, block.ErrDiskFull) || d.spools.Load() != others {
		t.Errorf("beside files that may grow to an EiB: %v, %d open", err, d.spools.Load())
	}
}
