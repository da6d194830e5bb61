package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
)

// diskWatchInterval is how often a node looks for disks that have appeared or disappeared.
const diskWatchInterval = time.Second

// watchDisksLoop takes block disks offline when they disappear, and back online when they appear. It stops the node if
// the data directory leaves its path, or if the files of the metadata store change beneath it.
func (st *Storage) watchDisksLoop(ctx context.Context) error {
	tasks := rt.NewGroup(st.env, ctx)
	for st.env.Sleep(ctx, rt.UntilTick(st.env, diskWatchInterval)) == nil {
		if err := st.dir.checkPresence(); err != nil {
			st.stopWithoutDataDir(err)
			return nil
		}
		st.kv.FailIfFilesChanged()
		st.disk.probeDisks(ctx)
		st.reopenOfflineDisks(tasks)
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
	held, heldErr := dd.lock.file.Stat()
	if err == nil && heldErr == nil && !os.SameFile(held, now) {
		err = fmt.Errorf("it has another %s file", lockName)
	} else if !errors.Is(err, os.ErrNotExist) {
		return nil // other errors prove nothing, and the probe reports them
	}
	return fmt.Errorf("the data directory %s has been unmounted, moved or emptied: %w", dd.path, err)
}

// reopenOfflineDisks tries to open each offline disk for which an attempt is due, or else its replacement.
func (st *Storage) reopenOfflineDisks(tasks *rt.Group) {
	for i, s := range st.disk.slots {
		if s.isReopening.Load() { // tested first, so that the state below includes the result of the last attempt
			continue
		}
		m := st.disk.MemberDisks()[i]
		isStillHung := m.State() == local.DiskHungAtStart && isHungDir(m.Name)
		if !m.IsReopenDue(st.env.Now()) || isStillHung {
			continue
		}

		// Closing and opening may hang, which must not end the watch over the other disks.
		s.isReopening.Store(true)
		tasks.Go("reopen disk", func(context.Context) error {
			defer s.isReopening.Store(false)
			if isMarkedReplacement(m.Name) {
				if err := st.adoptReplacement(s); err != nil {
					st.disk.KeepOffline(m.ID, err, st.dir.tuning.AbsentDiskGrace)
					return nil
				}
			}
			if disk, weight, err := s.reopen(st.env, m.State()); err != nil {
				st.disk.KeepOffline(m.ID, err, st.dir.tuning.AbsentDiskGrace)
			} else {
				st.disk.BringOnline(m.ID, disk, weight)
			}
			return nil
		})
	}
}

// statusSamplers takes the measurements for the status that may wait for a disk, directly or through a lock.
type statusSamplers struct {
	dataDirWatchdog            *stall.Watchdog
	dataDir                    *stall.Sampler[dataDirFaults]
	metadataFull               *stall.Sampler[error]
	fileSystems                *stall.Sampler[[]nodeinfo.FileSystem]
	snapshotBytes              *stall.Sampler[int64]
	holdWarnings, packWarnings *stall.Sampler[health.Warnings]
}

func (st *Storage) newStatusSamplers() statusSamplers {
	w := stall.NewWatchdog(st.env, nil)
	return statusSamplers{
		dataDirWatchdog: w,
		dataDir:         stall.NewSampler(w, st.probeDataDir),
		metadataFull:    newSampler(st.env, st.space.Check),
		snapshotBytes:   newSampler(st.env, st.snapshots.totalBytes),
		fileSystems:     newSampler(st.env, st.measureFileSystems),
		holdWarnings:    newSampler(st.env, st.holdWarnings),
		packWarnings:    newSampler(st.env, st.packWarnings),
	}
}

// sampleOf returns the result of a sampler, or the zero value if there is none yet.
func sampleOf[T any](ctx context.Context, s *stall.Sampler[T]) T {
	value, _ := s.Get(ctx)
	return value
}

// dataDirFaults is the result of a probe of the data directory.
type dataDirFaults struct{ lost, readOnly error }

func (st *Storage) probeDataDir() (f dataDirFaults, _ error) {
	if err := st.dirProbe.Check(); err != nil {
		f.lost = err
	} else if err := diskfs.CheckWritable(st.dir.path, st.dir.filePath(lockName)); errors.Is(err, syscall.EROFS) ||
		errors.Is(err, os.ErrPermission) {
		f.readOnly = err
	}
	return f, nil
}

// describeDisks fills in the state of the data directory and the block disks, which it probes so that an idle node
// notices faults too.
func (st *Storage) describeDisks(ctx context.Context, f *nodeinfo.Process) {
	dir := sampleOf(ctx, st.samplers.dataDir)
	f.AddDiskFault(st.dir.path, nodeinfo.DataDirLost, dir.lost)
	f.AddDiskFault(st.dir.path, nodeinfo.DataDirReadOnly, dir.readOnly)

	st.disk.probeDisks(ctx)
	usage, err := st.disk.Usage(ctx) // also notices read-only disks
	f.DiskTotal, f.DiskFree = usage.Total, usage.Free
	if err != nil {
		f.DiskError = err.Error()
	}
	f.DataDir = absolutePath(st.dir.path)
	f.Disks = st.disk.diskStatuses(ctx)
	if len(f.Disks) == 0 {
		f.BlockDir = absolutePath(st.disk.MemberDisks()[0].Name)
	}
	for i, m := range st.disk.MemberDisks() {
		faults := st.disk.slots[i].findFaults(ctx, m)
		f.AddDiskFault(m.Name, nodeinfo.DiskOutOfInodes, faults.inodes)
		f.AddDiskFault(m.Name, nodeinfo.DiskFileUnreadable, faults.permission)
	}
	st.node.DescribeDiskFaults(f, st.dir.path)
}
