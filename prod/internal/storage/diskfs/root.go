package diskfs

import (
	"errors"
	"fmt"
	"os"

	"granary/core/store/block/local"
	"granary/prod/internal/system/durable"
)

// byPath looks up paths as package os does, except for links to files (rule 11). It serves reads, and checks that
// change nothing.
var byPath = durable.Dir{}.NoFollow()

// dirIdentity distinguishes a directory from all others, including a copy that has the same DISK file.
type dirIdentity struct{ device, inode uint64 }

func identifyDir(dir durable.Dir, path string) (dirIdentity, error) {
	stat, err := dir.Stat(path)
	return dirIdentity{device: uint64(stat.Dev), inode: uint64(stat.Ino)}, err
}

// claimRoot opens the disk's directory and remembers its identity. It creates the directory only if no particular disk
// is expected. The caller must close it.
func (d *Disk) claimRoot() (durable.Dir, error) {
	if mayBeNew := d.opts.ID == (ID{}) && !d.opts.ReadOnly; mayBeNew && !d.opts.MustExist {
		if err := durable.MkdirAll(d.opts.Root); err != nil {
			return durable.Dir{}, wrapDiskError(err)
		}
	}
	dir, err := durable.OpenDir(d.opts.Root)
	if err != nil {
		return dir, wrapDiskError(err)
	}
	if d.root, err = identifyDir(dir, d.opts.Root); err != nil {
		return dir, errors.Join(wrapDiskError(err), dir.Close())
	}
	return dir.NoFollow(), nil
}

// checkSameRoot returns an error unless the root, as seen through dir, is the directory that Open has locked.
func (d *Disk) checkSameRoot(dir durable.Dir) error {
	found, err := identifyDir(dir, d.opts.Root)
	if err == nil && found != d.root {
		err = errors.New("another directory has taken its place")
	}
	if err != nil {
		return d.absenceError(err)
	}
	return nil
}

func (d *Disk) absenceError(cause error) error {
	return fmt.Errorf("%w at %s: %w", local.ErrDiskAbsent, d.opts.Root, cause)
}

// openRoot opens the disk's directory for one change, which then cannot reach any other directory, even if the disk is
// unmounted meanwhile (rule 8). The caller must close it. A descriptor that stayed open would save a few microseconds,
// but would not follow the disk to a new mount at the same path.
func (d *Disk) openRoot() (durable.Dir, error) {
	dir, err := durable.OpenDir(d.opts.Root)
	if errors.Is(err, os.ErrNotExist) { // a root below the mount point disappears with its disk
		return dir, d.absenceError(err)
	}
	if err != nil {
		return dir, d.noteRefusal(wrapDiskError(err), nil)
	}
	if err := d.checkSameRoot(dir); err != nil {
		return dir, errors.Join(err, dir.Close())
	}
	return dir.NoFollow(), nil
}
