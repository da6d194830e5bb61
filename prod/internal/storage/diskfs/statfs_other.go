//go:build !linux

package diskfs

import "syscall"

// blockUnit returns the unit of the block counts, in bytes.
func blockUnit(s syscall.Statfs_t) int64 { return int64(s.Bsize) }
