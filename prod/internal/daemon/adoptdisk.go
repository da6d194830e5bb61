package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"granary/prod/internal/config"
	"granary/prod/internal/diskfs"
	"granary/prod/internal/sched"
)

// AdoptDisk makes a configured block directory a disk of the stopped node, whatever the disk's DISK file and the data
// directory's records of disks say. It suits an empty replacement too. No block is changed, and AdoptDisk can be
// repeated after a crash. If the disk has blocks that may be another node's, it begins a recovery hold.
//
// Errors: path is not configured, ErrInUse, ErrNotDataDir, or those of diskfs.Adopt.
func AdoptDisk(c config.Config, path string) error {
	f, err := lockExistingDataDir(context.Background(), c)
	if err != nil {
		return err
	}
	defer f.close()

	// Replacing a damaged record is one purpose of this function, so only the readable parts count.
	opts, singleErr := f.singleDiskOptions(c.Data)
	known, _ := f.readKnownDisks()
	if len(known) == 0 && opts.ID != (diskfs.ID{}) {
		known = []knownDisk{{opts.ID, opts.Root}}
	}
	if opts.Root, err = findConfiguredDisk(c.Data, opts.Root, path); err != nil {
		return err
	}
	atPath := func(k knownDisk) bool { return k.path == opts.Root }
	opts.ID, opts.Encryption, opts.WrappedKey = diskfs.ID{}, f.key, f.wrappedKey
	if i := slices.IndexFunc(known, atPath); i >= 0 {
		opts.ID = known[i].id
	}

	// The blocks of a disk that the node cannot recognize may be another node's, and would look like garbage.
	found, _ := diskfs.ReadDiskID(opts.Root)
	if hasBlocks, _ := diskfs.HasBlocks(opts.Root); hasBlocks && (found != opts.ID || found == diskfs.ID{}) {
		if err := loadHold(c.Data).begin(nil, true); err != nil {
			return err
		}
	}

	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	id, err := diskfs.Adopt(env, opts)
	if err != nil {
		return err
	}

	// The disk is adopted before it is recorded, so that a crash never leaves a record of an ID that no disk
	// has.
	if len(c.Data.Disks) == 0 {
		return writeDurable(f.filePath(diskName), id.String()+"\n")
	}
	err = f.recordDisks(append([]knownDisk{{id, opts.Root}}, slices.DeleteFunc(known, atPath)...))
	if err == nil && singleErr != nil { // the record from the time when the node had one disk is obsolete
		err = os.Remove(f.filePath(diskName))
	}
	return err
}

// findConfiguredDisk returns path as the configuration spells it. single is the block directory if data.disks is empty.
func findConfiguredDisk(c config.Data, single, path string) (string, error) {
	list, listErr := c.BlockDisks()
	want, err := filepath.Abs(path)
	if err = errors.Join(err, listErr); err != nil {
		return "", err
	}
	if len(list) == 0 {
		list = []config.BlockDisk{{Path: single}}
	}
	var roots []string
	for _, d := range list {
		if root, _ := filepath.Abs(d.Path); root == want {
			return d.Path, nil
		}
		roots = append(roots, d.Path)
	}
	return "", fmt.Errorf("%s is not among the block directories of this node, %q: set data.disks or data.block_dir "+
		"first", path, roots)
}
