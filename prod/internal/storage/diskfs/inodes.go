package diskfs

import (
	"errors"
	"fmt"

	"granary/core/store/block"
)

// ErrNoInodes means that a file system has free space, but cannot create more files. It is always returned together
// with block.ErrDiskFull.
var ErrNoInodes = errors.New("out of inodes")

// inodeReserveMax is the number of inodes that are reserved on all but tiny file systems. It lets a metadata store on
// the same file system keep creating files.
const inodeReserveMax = 1024

// CheckInodes returns ErrNoInodes if the file system that contains path has no free inodes outside its reserve. A
// negative reserve, as in Options.Reserve, disables the reserve of inodes too. It returns nil if the number is
// unknown, as on Btrfs.
func CheckInodes(path string, reserve int64) error {
	s, err := statFileSystem(path)
	total, free := uint64(s.Files), uint64(s.Ffree)
	reserved := min(total/16, inodeReserveMax)
	if reserve < 0 {
		reserved = 0
	}

	// Where inodes are allocated on demand, as on XFS and ZFS, they run out together with the space.
	if err != nil || total == 0 || free > reserved || s.Bavail <= 0 {
		return nil
	}
	return fmt.Errorf("%w: %s is %w (%d of %d are free)", block.ErrDiskFull, path, ErrNoInodes, free, total)
}

// CheckInodes is the function of the same name for the disk's directory and reserve.
func (d *Disk) CheckInodes() error { return CheckInodes(d.opts.Root, d.opts.Reserve) }
