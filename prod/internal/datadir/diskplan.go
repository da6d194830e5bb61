package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"granary/core/store/block/local"
	"granary/prod/internal/config"
	"granary/prod/internal/diskfs"
	"granary/prod/internal/refusal"
)

// disksName is the file that records the block disks of a node with several, one "id path" line per disk.
const disksName = "DISKS"

// knownDisk is a block disk recorded at an earlier start.
type knownDisk struct {
	id   diskfs.ID
	path string
}

// diskRecord is the readable content of the files DISK and DISKS.
type diskRecord struct {
	single diskfs.ID   // zero unless the node has had a single disk
	listed []knownDisk // nil if the node has never used data.disks

	singleErr, listedErr error
}

func (dd *dataDir) readDiskRecord() (r diskRecord) {
	r.single, r.singleErr = dd.readSingleDiskID()
	r.listed, r.listedErr = dd.readListedDisks()
	return r
}

func (r diskRecord) err() error { return errors.Join(r.listedErr, r.singleErr) }

// listDisks returns the disks that the node has used. singlePath is for a single one, whose record has no path.
func (r diskRecord) listDisks(singlePath string) []knownDisk {
	if len(r.listed) == 0 && r.single != (diskfs.ID{}) {
		return []knownDisk{{r.single, singlePath}}
	}
	return slices.Clone(r.listed)
}

func (dd *dataDir) readSingleDiskID() (id diskfs.ID, err error) {
	raw, err := os.ReadFile(dd.filePath(diskName))
	if errors.Is(err, os.ErrNotExist) {
		return id, nil
	}
	if err == nil {
		id, err = diskfs.ParseID(strings.TrimSpace(string(raw)))
	}
	if err != nil {
		return id, fmt.Errorf("%w: file %s: %w", errDiskRecord, dd.filePath(diskName), err)
	}
	return id, nil
}

// readListedDisks reads the DISKS file. If lines are damaged, it returns an error and the disks of the other lines.
func (dd *dataDir) readListedDisks() (known []knownDisk, err error) {
	raw, err := os.ReadFile(dd.filePath(disksName))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, line := range strings.Split(strings.TrimSuffix(string(raw), "\n"), "\n") {
		text, path, ok := strings.Cut(line, " ")
		if id, idErr := diskfs.ParseID(text); idErr == nil && ok {
			known = append(known, knownDisk{id, path})
		} else {
			err = fmt.Errorf("%w: file %s: line %.80q: expected a disk ID and a directory", errDiskRecord,
				dd.filePath(disksName), line)
		}
	}
	return known, err
}

// diskPlan matches the configured block directories with the disks that the node has used.
type diskPlan struct {
	configured []configuredDisk
	known      []knownDisk
	unlisted   []unlistedDisk
	err        error // why the disks must not be opened
}

// configuredDisk is a block directory, and the disk that it must hold. The ID is zero for a new disk.
type configuredDisk struct {
	knownDisk
	capacity int64 // see diskSlot
}

// singleDiskPath returns the block directory of a node without data.disks.
func singleDiskPath(c config.Data) string {
	return cmp.Or(c.BlockDir, filepath.Join(c.Dir, blocksName))
}

func (in *Inspection) planDisks() diskPlan {
	c := in.opts.Config.Data
	list, listErr := c.BlockDisks()
	singlePath := singleDiskPath(c)
	if len(list) > 0 {
		singlePath = in.lastSingleDiskPath() // data.block_dir has probably been removed in favor of data.disks
	}
	plan := diskPlan{known: in.recorded.listDisks(singlePath), err: errors.Join(in.recorded.err(), listErr)}
	switch {
	case plan.err != nil:
		return plan
	case len(list) == 0 && len(in.recorded.listed) > 0:
		plan.err = refusal.New(codeDiskUnlisted, fmt.Errorf("data.disks is empty, but this node has blocks on %d "+
			"disks: list them in data.disks, using PATH=0 to drain a disk (see %s)", len(plan.known),
			in.filePath(disksName)))
		return plan
	case len(list) == 0:
		plan.configured = []configuredDisk{{knownDisk{in.recorded.single, singleDiskPath(c)}, 1}}
		plan.err = in.checkSingleDiskIsConfigured()
		return plan
	}

	for _, d := range list {
		var expected diskfs.ID
		found, _ := diskfs.ReadDiskID(d.Path) // opening the disk reports the error
		for _, k := range plan.known {
			// The ID takes precedence, because the disk may have moved to another mount point.
			if k.id == found || k.path == d.Path && expected == (diskfs.ID{}) {
				expected = k.id
			}
		}
		if expected == (diskfs.ID{}) && found != (diskfs.ID{}) {
			plan.err = errors.Join(plan.err, errForeignDisk(d.Path, found))
		}
		plan.configured = append(plan.configured, configuredDisk{knownDisk{expected, d.Path}, int64(d.Capacity)})
	}
	plan.unlisted = in.findUnlistedDisks(plan)
	if plan.err == nil {
		plan.err = refuseUnlistedDisks(plan.unlisted)
	}
	return plan
}

func errForeignDisk(path string, id diskfs.ID) error {
	if place := diskSnapshot(path); place.exists() {
		return place.foreignError()
	}
	return fmt.Errorf("data.disks: %s: %w: disk %s does not belong to this node", path, diskfs.ErrWrongDisk, id)
}

// recordOpenDisks records the disks that a start has opened, so that the next one recognizes them.
func (dd *dataDir) recordOpenDisks(c config.Data, known []knownDisk, parts []local.MemberDisk) error {
	if len(c.Disks) == 0 {
		if len(known) > 0 {
			return nil
		}
		return writeDurable(dd.filePath(diskName), parts[0].ID+"\n")
	}
	var now []knownDisk
	for _, p := range parts {
		if disk, open := p.Disk.(*diskfs.Disk); open {
			now = append(now, knownDisk{disk.ID(), p.Name})
		}
	}
	return dd.recordDisks(append(now, known...))
}

// recordDisks writes the DISKS file. Of several entries for one disk, the first is kept.
func (dd *dataDir) recordDisks(disks []knownDisk) error {
	text := ""
	for _, k := range disks {
		if !strings.Contains(text, k.id.String()) {
			text += k.id.String() + " " + k.path + "\n"
		}
	}
	if raw, err := os.ReadFile(dd.filePath(disksName)); err == nil && string(raw) == text {
		return nil
	}
	return writeDurable(dd.filePath(disksName), text)
}
