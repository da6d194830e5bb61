package bolt

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"
	"strings"
	"syscall"

	"granary/core/lib/kv"
	"granary/prod/internal/system/durable"
)

// bbolt reads its file through a memory map, where a read error is a memory fault. So is a damaged link that points
// beyond the end of the file. The two need opposite remedies, and only the address tells them apart.

// memoryFault is the panic value of a fault under debug.SetPanicOnFault.
type memoryFault interface{ Addr() uintptr }

// explainFault returns the error for a fault at an address. The file must still be mapped.
func explainFault(addr uintptr) error {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return fmt.Errorf("%w, or the drive has failed to read it: memory fault at address %#x", ErrDamaged, addr)
	}
	return explainFaultIn(string(maps), uint64(addr))
}

// explainFaultIn implements explainFault. Source of the format of maps: proc_pid_maps(5).
func explainFaultIn(maps string, addr uint64) error {
	for line := range strings.Lines(maps) {
		var start, end, fileOffset uint64
		_, err := fmt.Sscanf(line, "%x-%x r--s %x", &start, &end, &fileOffset)
		_, path, isFile := strings.Cut(strings.TrimSuffix(line, "\n"), " /")
		if err != nil || !isFile || addr < start || addr >= end {
			continue
		}

		// Damage needs positive evidence. The file of an unplugged disk cannot even be found.
		path = "/" + path
		offset := int64(addr - start + fileOffset)
		if info, err := os.Stat(path); err == nil && offset >= info.Size() {
			break
		}
		return fmt.Errorf("%w: %w, at offset %d", kv.ErrFailed, &fs.PathError{Op: "read", Path: path, Err: syscall.EIO},
			offset)
	}
	return fmt.Errorf("%w: it is truncated, or a page refers to data beyond its end", ErrDamaged)
}

// touchPages reads a byte from each page of a mapped value, so that a fault occurs where it can be explained, and not
// in the code that uses the value.
func touchPages(value []byte) {
	if len(value) == 0 || len(value) > kv.ValueMax {
		return
	}
	sum := value[len(value)-1]
	for at := 0; at < len(value); at += treePageSize {
		sum += value[at]
	}
	runtime.KeepAlive(sum)
}

// checkMetaPagesReadable reads the pages with which bbolt.Open begins. That function takes a read error for an invalid
// file, and keeps the file locked after a fault.
func checkMetaPagesReadable(dir durable.Dir, path string) error {
	f, err := dir.Open(path)
	if err != nil {
		return err
	}
	_, err = f.ReadAt(make([]byte, 2*treePageSize), 0)
	if errors.Is(err, io.EOF) {
		err = nil // bbolt reports a truncated file
	}
	return cmp.Or(err, f.Close())
}
