package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"granary/core/api/admin/nodeinfo"
	"granary/core/store/block"
	"granary/prod/internal/diskfs"
	"granary/prod/internal/refusal"
)

// diskWatchInterval is how often a node looks for disks that have appeared or disappeared.
const diskWatchInterval = time.Second

// watchDisksLoop takes block disks offline when they disappear, and back online when they appear. It stops the node if
// the data directory leaves its path.
func (st *Storage) watchDisksLoop(ctx context.Context) error {
	for st.env.Sleep(ctx, diskWatchInterval) == nil {
		if err := st.dir.checkPresence(); err != nil {
			st.stopWithoutDataDir(err)
			return nil
		}
		st.reopenAbsentDisks()
	}
	return nil
}

func (st *Storage) stopWithoutDataDir(cause error) {
	// A mount point whose file system is late looks like the directory of a first start.
	if !st.node.Cluster().IsInCluster() && st.start.Restart != nil {
		st.log.Warn("the data directory has been mounted or replaced; restarting", "data", st.dir.path)
		st.start.Restart()
		return
	}
	st.log.Error("the data directory is gone, so the node stops", "err", cause)
	st.start.Stop(refusal.New(codeDataDirMissing, cause, "Mount it or put it back, and start the node. If it is lost, "+
		"see \"Lost data directory\" in docs/how-to/recover.md."))
}

// checkPresence returns an error if the path no longer leads to the locked directory. It goes by the lock file, so that
// it also notices a directory that was emptied. Jobs call it before they write by path.
func (dd *dataDir) checkPresence() error {
	if dd.lock == nil {
		return nil
	}
	now, err := os.Stat(dd.filePath(lockName))
	held, heldErr := dd.lock.Stat()
	if err == nil && heldErr == nil && !os.SameFile(held, now) {
		err = fmt.Errorf("it has another %s file", lockName)
	} else if !errors.Is(err, os.ErrNotExist) {
		return nil // other errors prove nothing, and the probe reports them
	}
	return fmt.Errorf("the data directory %s has been unmounted, moved or emptied: %w", dd.path, err)
}

// reopenAbsentDisks tries to open each disk that is or was absent. A disk that went offline because of I/O errors
// stays offline, since opening it would succeed without proving anything.
func (st *Storage) reopenAbsentDisks() {
	for _, s := range st.disk.slots {
		cause := s.checkPresence()
		if cause == nil {
			continue
		}
		st.disk.TakeOffline(s.opts.ID.String(), cause)
		if disk, weight, err := s.open(st.env); err == nil {
			st.disk.BringOnline(s.opts.ID.String(), disk, weight)
		}
	}
}

// describeDisks fills in the state of the data directory and the block disks, which it probes so that an idle node
// notices faults too.
func (st *Storage) describeDisks(ctx context.Context, f *nodeinfo.Process) {
	addFault := func(path string, kind nodeinfo.DiskFaultKind, cause error) {
		text := strings.TrimPrefix(cause.Error(), block.ErrDiskReadOnly.Error()+": ")
		f.DiskFaults = append(f.DiskFaults, nodeinfo.DiskFault{Path: path, Kind: kind, Cause: text})
	}
	if err := st.dirProbe.Check(); err != nil {
		addFault(st.dir.path, nodeinfo.DataDirLost, err)
	} else if err := diskfs.CheckWritable(st.dir.path, st.dir.filePath(lockName)); errors.Is(err, syscall.EROFS) ||
		errors.Is(err, os.ErrPermission) {
		addFault(st.dir.path, nodeinfo.DataDirReadOnly, err)
	}

	usage, err := st.disk.Usage(ctx) // also notices read-only disks
	f.DiskTotal, f.DiskFree = usage.Total, usage.Free
	if err != nil {
		f.DiskError = err.Error()
	}
	f.Disks, f.NoWritableDisk = st.disk.diskStatuses(ctx), true
	for i, m := range st.disk.MemberDisks() {
		switch absence := st.disk.slots[i].checkPresence(); {
		case absence != nil:
			addFault(m.Name, nodeinfo.DiskAbsent, absence)
			if f.Disks != nil {
				f.Disks[i] = nodeinfo.Disk{ID: m.ID, Path: m.Name, Share: m.Weight, Error: absence.Error()}
			}
		case m.Failed != nil:
			addFault(m.Name, nodeinfo.DiskBroken, m.Failed)
		case m.ReadOnly != nil:
			addFault(m.Name, nodeinfo.DiskReadOnly, m.ReadOnly)
		default:
			f.NoWritableDisk = false
			if lacksInodes(m) {
				addFault(m.Name, nodeinfo.DiskOutOfInodes, diskfs.ErrNoInodes)
			}
		}
		if disk, open := m.Disk.(*diskfs.Disk); open {
			if err := disk.CheckReadPermission(); err != nil {
				addFault(m.Name, nodeinfo.DiskFileUnreadable, err)
			}
		}
	}
}
