package datadir

import (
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
// Errors: path is not configured, ErrNotDataDir, or those of diskfs.Adopt.
func (in *Inspection) AdoptDisk(path string) error {
	if err := in.requireDataDir(); err != nil {
		return err
	}
	c := in.opts.Config.Data
	root, err := findConfiguredDisk(c, path)
	if err != nil {
		return err
	}

	// Replacing a damaged record is one purpose of this function, so only the readable parts count.
	known, opts := in.disks.known, in.diskOptions(knownDisk{path: root})
	atPath := func(k knownDisk) bool { return k.path == root }
	if i := slices.IndexFunc(known, atPath); i >= 0 {
		opts.ID = known[i].id
	}

	// The blocks of a disk that the node cannot recognize may be another node's, and would look like garbage.
	found, _ := diskfs.ReadDiskID(opts.Root)
	if hasBlocks, _ := diskfs.HasBlocks(opts.Root); hasBlocks && (found != opts.ID || found == diskfs.ID{}) {
		if err := loadHold(c).begin(nil, true); err != nil {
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
	if len(c.Disks) == 0 {
		return writeDurable(in.filePath(diskName), id.String()+"\n")
	}
	err = in.recordDisks(append([]knownDisk{{id, opts.Root}}, slices.DeleteFunc(known, atPath)...))
	if err == nil && in.recorded.singleErr != nil { // the record from the time when the node had one disk is obsolete
		err = os.Remove(in.filePath(diskName))
	}
	return err
}

// findConfiguredDisk returns path as the configuration spells it.
func findConfiguredDisk(c config.Data, path string) (string, error) {
	want, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	roots := listBlockDirs(c)
	for _, root := range roots {
		if absolute, _ := filepath.Abs(root); absolute == want {
			return root, nil
		}
	}
	return "", fmt.Errorf("%s is not among the block directories of this node, %q: set data.disks or data.block_dir "+
		"first", path, roots)
}
