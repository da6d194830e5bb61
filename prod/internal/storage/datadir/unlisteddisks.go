package datadir

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
)

// unlistedDisk is a disk that the node has used, but that the configuration no longer names. That is the end of a drain
// or of a failed disk, but also an easy mistake: data.disks replaces the default block directory.
type unlistedDisk struct {
	knownDisk      // if the disk is present, the path is where it was found
	isPresent bool // it was recognized by its DISK file
	hasBlocks bool
}

// lastSingleDiskPath returns where a node without data.disks last had its blocks, or "" if that is unknown.
func (in *Inspection) lastSingleDiskPath() string {
	dir := in.lastRun.blockDir
	if dir == "" || filepath.IsAbs(dir) {
		return dir
	}
	return absolutePath(in.filePath(dir))
}

// locateDisk looks for a disk where it was last used, and in the default place, which moves with the data directory.
func (in *Inspection) locateDisk(k knownDisk) unlistedDisk {
	for _, path := range []string{k.path, in.filePath(blocksName)} {
		if path == "" {
			continue
		}
		if findDiskID(path) == k.id {
			hasBlocks, _ := diskfs.HasBlocks(path) // a failed disk must not prevent a start
			return unlistedDisk{knownDisk: knownDisk{k.id, absolutePath(path)}, isPresent: true, hasBlocks: hasBlocks}
		}
	}
	return unlistedDisk{knownDisk: k}
}

func (in *Inspection) findUnlistedDisks(plan diskPlan) (unlisted []unlistedDisk) {
	for _, k := range plan.known {
		if !slices.ContainsFunc(plan.configured, func(d configuredDisk) bool { return d.id == k.id }) {
			unlisted = append(unlisted, in.locateDisk(k))
		}
	}
	return unlisted
}

// refuseUnlistedDisks returns a refusal if one of the disks is known to have blocks.
func (in *Inspection) refuseUnlistedDisks(unlisted []unlistedDisk) error {
	var paths []string
	steps := []string{"Add it to data.disks. To move its blocks to the other disks, list it as PATH=0. Only to go on " +
		"without these blocks, run this, " + sameFlags + ":"}
	for _, d := range unlisted {
		if d.hasBlocks {
			paths = append(paths, d.path)
			steps = append(steps, "granary disk forget "+phrase.QuoteForShell(d.path))
		}
	}
	if len(paths) == 0 {
		return nil
	}
	if in.isHeld {
		steps = append(steps, "A recovery hold keeps unreferenced blocks, even on a drained disk. Such a disk becomes "+
			"empty with the first scrub after the hold has ended: see granary snapshot release.")
	} else {
		steps = append(steps, "If the disk's drain has just finished, these are probably the blocks of an upload that "+
			"a crash has interrupted. You can then forget the disk, but keep it unchanged until a verification has "+
			"passed without it: see docs/how-to/disks.md.")
	}
	return refusal.New(codeDiskUnlisted, fmt.Errorf("data.disks leaves out %s, which holds blocks of this node",
		strings.Join(paths, " and ")), steps...)
}

// checkNewDisks returns a refusal if a directory that looks new may be the bare mount point of an absent disk. That
// is so if the records do not tell where that disk belongs, or if another disk has taken its path.
func (p diskPlan) checkNewDisks() error {
	i := slices.IndexFunc(p.configured, configuredDisk.isNew)
	if i < 0 {
		return nil
	}
	for _, absent := range p.unlisted {
		hasItsPath := func(d configuredDisk) bool { return isSamePath(d.path, absent.path) }
		if absent.isPresent {
			continue
		}
		if filepath.IsAbs(absent.path) && !slices.ContainsFunc(p.configured, hasItsPath) {
			continue
		}
		return refusal.New(codeDiskUnlisted, fmt.Errorf("%s would become a new disk, but this node's disk %s is in "+
			"none of the directories of data.disks, and it is unknown where it belongs", p.configured[i].path,
			absent.id), "Mount that disk, and list its directory, which may be the former data.block_dir. Only to go "+
			"on without its blocks, run this, "+sameFlags+":", "granary disk forget "+absent.id.String())
	}
	return nil
}

// checkSingleDiskIsConfigured is the check of a node without data.disks. It returns a refusal if the node has used that
// setting, or if data.block_dir has changed, but the blocks have stayed where they were. If it is not known to have
// changed, a copy of the disk elsewhere means nothing: the disk may just be mounted late.
func (in *Inspection) checkSingleDiskIsConfigured() error {
	if n := len(in.recorded.listed); n > 0 {
		return refusal.New(codeDiskUnlisted, fmt.Errorf("data.disks is empty, but this node has blocks on %d "+
			"disks: list them in data.disks, using PATH=0 to drain a disk (see %s)", n, in.filePath(disksName)))
	}

	id := in.recorded.single
	configured := singleDiskPath(in.opts.Config.Data)
	last := in.lastSingleDiskPath()
	found := findDiskID(configured)
	if id == (diskfs.ID{}) || found == id || last == "" || isSamePath(last, configured) {
		return nil
	}
	old := in.locateDisk(knownDisk{id, last})
	if !old.hasBlocks {
		return nil
	}
	return refusal.New(codeDiskUnlisted, fmt.Errorf("the block directory is now %s, but the blocks of this node are "+
		"in %s", configured, old.path), "Correct data.block_dir, or list both directories in data.disks. Only to go "+
		"on without these blocks, run this, "+sameFlags+":", "granary disk adopt "+phrase.QuoteForShell(configured))
}

// ForgetDisk removes a disk that data.disks leaves out from the records of the stopped node, which then starts without
// it. It is given by its path or its ID. The disk is not changed, and AdoptDisk can bring it back.
//
// Errors: name is no such disk, ErrNotDataDir, and file system errors.
func (in *Inspection) ForgetDisk(name string) error {
	if err := cmp.Or(in.requireDataDir(), in.recorded.err()); err != nil {
		return err
	}
	var names []string
	kept := slices.Clone(in.disks.known)
	for _, d := range in.disks.unlisted {
		names = append(names, d.name())
		if name == d.id.String() || isSamePath(name, d.path) {
			kept = slices.DeleteFunc(kept, func(k knownDisk) bool { return k.id == d.id })
		}
	}
	if len(kept) == len(in.disks.known) {
		return fmt.Errorf("%s is not among the former disks that data.disks leaves out, %q", name, names)
	}

	// DISK names either this disk or one that DISKS repeats. It goes first, because it counts again without DISKS. The
	// removals are not synced, since a record that returns only repeats the refusal.
	if err := os.RemoveAll(in.filePath(diskName)); err != nil {
		return err
	}
	if len(kept) == 0 {
		return os.RemoveAll(in.filePath(disksName))
	}
	return in.recordDisks(kept)
}

// logUnlistedDisks warns of the unlisted disks that cannot be seen to be empty.
func (st *Storage) logUnlistedDisks() {
	for _, d := range st.dir.disks.unlisted {
		if !d.isPresent {
			st.log.Warn("a former disk is absent and not in data.disks; list it again if it has blocks, or else run "+
				"granary disk forget PATH", "disk", d.name())
		}
	}
}

// unlistedDiskWarnings names the disks on which unavailable blocks may be, before the operator gives those up. Without
// such blocks it is silent, because a drained disk that was taken away looks the same.
func (st *Storage) unlistedDiskWarnings() (list health.Warnings) {
	for _, d := range st.dir.disks.unlisted {
		if d.isPresent {
			continue
		}
		if st.hasUnavailableBlocks() {
			list.Add(health.Warning{
				Kind:    warning.DiskUnlisted,
				Subject: d.name(),
				Title:   fmt.Sprintf("the unavailable blocks may be on the former disk %s", d.name()),
				Cause:   "This node has used that disk before, but data.disks no longer lists it.",
				Remedy: "Before you delete any object, mount the disk, add it to data.disks, and restart the " +
					"node.",
			})
		}
	}
	return list
}

// hasUnavailableBlocks reports whether any block that an object may need is on no reachable node.
func (st *Storage) hasUnavailableBlocks() bool {
	n, _ := st.node.BlockRepair().CountUnavailable() // the status reports the error
	return n > 0
}
