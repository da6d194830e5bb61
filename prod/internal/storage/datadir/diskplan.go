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
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
)

// disksName is the file that records the block disks of a node with several, one "id path" line per disk.
const disksName = "DISKS"

// knownDisk is a block disk recorded at an earlier start.
type knownDisk struct {
	id diskfs.ID
	// path is absolute, except in the records of versions up to 0.2.0. Those may be relative to an unknown working
	// directory, and have no path at all for a single disk.
	path string
}

// name returns the path of the disk, or its ID if that is unknown.
func (k knownDisk) name() string { return cmp.Or(k.path, k.id.String()) }

// absolutePath returns the form in which the path of a disk is recorded.
func absolutePath(path string) string {
	absolute, _ := filepath.Abs(path) // without a working directory, the path stays as it is
	return cmp.Or(absolute, path)
}

// isSamePath reports whether two paths name one directory, which need not exist. An empty path names none.
func isSamePath(a, b string) bool {
	return a != "" && b != "" && (absolutePath(a) == absolutePath(b) ||
		(!isHungDir(a) && !isHungDir(b) && isSameFile(a, b)))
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
	if isReadFailure(err) {
		return id, err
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
	found    diskfs.ID // the disk that it holds now, if any
	capacity int64     // see diskSlot
}

func (d configuredDisk) isNew() bool { return d.id == diskfs.ID{} }

// singleDiskPath returns the block directory of a node without data.disks.
func singleDiskPath(c config.Data) string {
	return cmp.Or(c.BlockDir, filepath.Join(c.Dir, blocksName))
}

// planDisks matches the disks even if the plan has an error, because AdoptDisk and ForgetDisk are the remedies.
func (in *Inspection) planDisks() diskPlan {
	c := in.opts.Config.Data
	list, err := c.BlockDisks()
	err = errors.Join(in.recorded.err(), err)
	if len(c.Disks) == 0 {
		plan := diskPlan{known: in.recorded.listDisks(singleDiskPath(c))}
		plan.configured = matchDisks([]configuredDisk{{knownDisk: knownDisk{path: singleDiskPath(c)}, capacity: 1}},
			plan.known)
		plan.err = cmp.Or(err, in.checkSingleDiskIsConfigured())
		return plan
	}

	// The default directory is no guess for a single disk that may have been anywhere, unless it is found there.
	single := knownDisk{in.recorded.single, in.lastSingleDiskPath()}
	if single.path == "" {
		single = in.locateDisk(single).knownDisk
	}
	plan := diskPlan{known: in.recorded.listDisks(single.path)}
	for _, d := range list {
		plan.configured = append(plan.configured,
			configuredDisk{knownDisk: knownDisk{path: absolutePath(d.Path)}, capacity: int64(d.Capacity)})
	}
	plan.configured = matchDisks(plan.configured, plan.known)
	plan.unlisted = in.findUnlistedDisks(plan)
	plan.err = cmp.Or(err, plan.checkConfiguredDisks(), in.refuseUnlistedDisks(plan.unlisted), plan.checkNewDisks())
	return plan
}

// matchDisks fills in the IDs of the configured directories, and returns them. A disk may have moved to another mount
// point, so its path counts only if its ID is found in none of them.
func matchDisks(configured []configuredDisk, known []knownDisk) []configuredDisk {
	for i := range configured {
		d := &configured[i]
		d.found = findDiskID(d.path)
		if slices.ContainsFunc(known, func(k knownDisk) bool { return k.id == d.found }) {
			d.id = d.found
		}
	}
	for _, k := range known {
		if slices.ContainsFunc(configured, func(d configuredDisk) bool { return d.id == k.id }) {
			continue
		}
		isAtPath := func(d configuredDisk) bool { return d.isNew() && isSamePath(d.path, k.path) }
		if i := slices.IndexFunc(configured, isAtPath); i >= 0 {
			configured[i].id = k.id
		}
	}
	return configured
}

// checkConfiguredDisks returns an error if a disk is listed twice, or is another node's.
func (p diskPlan) checkConfiguredDisks() (err error) {
	for i, d := range p.configured {
		hasDisk := d.found != diskfs.ID{}
		for _, other := range p.configured[:i] {
			hasSameID := hasDisk && d.found == other.found
			if hasSameID || isSamePath(d.path, other.path) {
				return refusal.New(codeDiskUnrecognized, fmt.Errorf("data.disks lists one disk twice, as %s and %s",
					other.path, d.path), "Remove the link or the copy from the list, or correct the mounts.")
			}
		}
		if hasDisk && d.isNew() {
			err = errors.Join(err, errForeignDisk(d.path, d.found))
		}
	}
	return err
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
