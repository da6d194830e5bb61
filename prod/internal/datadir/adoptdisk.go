package datadir

import (
	"fmt"
	"os"
	"slices"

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
	i := slices.IndexFunc(in.disks.configured, func(d configuredDisk) bool { return isSamePath(d.path, path) })
	if i < 0 {
		return fmt.Errorf("%s is not among the block directories of this node, %q: set data.disks or data.block_dir "+
			"first", path, listBlockDirs(c))
	}

	// Replacing a damaged record is one purpose of this function, so the error of the plan does not count.
	found, opts := in.disks.configured[i].found, in.diskOptions(in.disks.configured[i].knownDisk)

	// The blocks of a disk that the node cannot recognize may be another node's, and would look like garbage.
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
	others := slices.DeleteFunc(in.disks.known, func(k knownDisk) bool { return k.id == opts.ID })
	err = in.recordDisks(append([]knownDisk{{id, opts.Root}}, others...))
	if err == nil && in.recorded.singleErr != nil { // the record from the time when the node had one disk is obsolete
		err = os.Remove(in.filePath(diskName))
	}
	return err
}
