//go:build !linux

package pack

import (
	"errors"
	"os"
	"slices"
	"syscall"
)

// IsSupported reports whether path is on a file system that suits packs, which is so only on Linux.
func IsSupported(string) bool { return false }

func writeParts(f *os.File, offset int64, parts ...[]byte) error {
	_, err := f.WriteAt(slices.Concat(parts...), offset)
	return err
}

func punchHole(*os.File, int64, int64) error { return errors.ErrUnsupported }

func findData(_ *os.File, offset, size int64) (from, to int64) { return offset, size }

func preallocate(*os.File, int64, int64) {}

func prefetch(*os.File, int64, int64) {}

func isCached(*os.File, int64, int64) bool { return false }

func isByteCached(*os.File, int64) bool { return false }

// errFileSystemCorrupt has no number of its own on this system.
const errFileSystemCorrupt = syscall.EIO
