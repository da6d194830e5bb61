package bolt

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"syscall"
	"testing"

	"granary/core/lib/kv"
	"granary/prod/internal/system/durable"
)

// A fault is damage only if its address lies beyond the end of the file.
func TestMemoryFaultIsExplained(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("other systems do not list the mappings of a process")
	}
	f, err := os.Create(filepath.Join(t.TempDir(), "my store.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	mapped, err := syscall.Mmap(int(f.Fd()), 0, treePageSize, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Munmap(mapped)

	var fault any
	func() {
		defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
		defer func() { fault = recover() }()
		touchPages(mapped)
	}()
	if err := newDamageError(fault); fault == nil || !errors.Is(err, ErrDamaged) {
		t.Errorf("beyond the end of the file: %v", err)
	}

	// Once the file includes that address, only a read error can explain the same fault.
	if err := f.Truncate(treePageSize); err != nil {
		t.Fatal(err)
	}
	err = newDamageError(fault)
	if errors.Is(err, ErrDamaged) || !errors.Is(err, kv.ErrFailed) || !durable.IsReadError(err) {
		t.Errorf("inside the file: %v", err)
	}
}
