package diskfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"granary/core/store/block"
)

// TestSpool checks that a spool file retains its data and is unlinked, and that open spool files together
// leave the reserve free.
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
