//go:build !linux

package warmup

import "os"

// Request does nothing on this system.
func Request(*os.File, int64, int64) {}

// Evict does nothing on this system.
func Evict(*os.File, int64, int64) {}

// EvictMapped does nothing on this system.
func EvictMapped(*os.File, uintptr, int64) {}
