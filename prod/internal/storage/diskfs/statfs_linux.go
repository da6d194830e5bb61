package diskfs

import (
	"cmp"
	"syscall"
)

// blockUnit returns the unit of the block counts, in bytes. Bsize is only the preferred size of a transfer, which is
// 256 times as large on virtiofs.
func blockUnit(s syscall.Statfs_t) int64 { return int64(cmp.Or(s.Frsize, s.Bsize)) }
