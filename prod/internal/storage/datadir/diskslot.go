package datadir

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/lib/stall"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/sched"
)

// diskSlot is a configured block directory, whose disk may appear and disappear while the node runs. It holds the
// handles, whereas the array has the disk's state. Its methods are safe for concurrent use, except that open and close
// must not overlap.
type diskSlot struct {
	opts     diskfs.Options // the ID is zero until a new disk has been created
	capacity int64          // the disk's weight; if negative, its size is used

	// These are nil unless the disk belongs to a running node.
	watchdog *stall.Watchdog
	presence *stall.Sampler[struct{}] // runs probePresence
	onAbsent func(cause error)
	faults   *stall.Sampler[diskFaults]

	isReopening atomic.Bool

	// mu is never held during a system call, which may hang.
	mu    sync.Mutex
	disk  *diskfs.Disk  // nil unless it is open
	probe *diskfs.Probe // of the disk that was opened last; nil if there was none
}

func (s *diskSlot) isNew() bool { return s.opts.ID == diskfs.ID{} }

// openAtStart opens or creates the disk. If a previously used disk is missing or mismatched, the failure is recorded
// in the result. Failing to create a disk is an error.
func (s *diskSlot) openAtStart(env *sched.Env, timeout, grace time.Duration) (local.MemberDisk, error) {
	disk, weight, err := s.openUnlessHung(env, timeout)
	switch {
	case err == nil:
		s.opts.ID = disk.ID()
		return local.MemberDisk{ID: disk.ID().String(), Name: s.opts.Root, Disk: disk, Weight: weight}, nil
	case s.isNew() || errors.Is(err, diskfs.ErrInUse):
		return local.MemberDisk{}, err
	}
	env.Error("a disk is unusable; it will be used as soon as that changes", "at", s.opts.Root, "cause", err)
	health := local.UnopenedDisk(err, env.Now()+grace)
	return local.MemberDisk{ID: s.opts.ID.String(), Name: s.opts.Root, DiskHealth: health}, nil
}

// openUnlessHung is like the first call of open, but gives up after a timeout without progress. The disk is then
// treated as one that is mounted late. A new disk, which has no ID yet, and offline commands wait without limit.
func (s *diskSlot) openUnlessHung(env *sched.Env, timeout time.Duration) (*diskfs.Disk, int64, error) {
	if s.isNew() || s.opts.ReadOnly {
		return s.open(env)
	}

	// The attempt has a slot of its own, because it may outlive the node.
	attempt, progress := &diskSlot{opts: s.opts, capacity: s.capacity}, make(chan struct{}, 1)
	attempt.opts.OnProgress = func() {
		select {
		case progress <- struct{}{}:
		default:
		}
	}
	var isAbandoned atomic.Bool
	attempt.opts.Failed = func(cause error) {
		if !isAbandoned.Load() {
			s.opts.Failed(cause)
		}
	}
	var weight int64
	var err error
	open := func() { _, weight, err = attempt.open(env) }
	isDone := runUnlessHung(s.opts.Root, timeout, progress, open, func() { _ = attempt.close() })

	s.mu.Lock()
	defer s.mu.Unlock()
	if !isDone {
		isAbandoned.Store(true)
		return nil, 0, local.ErrHungAtStart
	}
	s.disk, s.probe = attempt.disk, attempt.probe
	return s.disk, weight, err
}

// open opens the disk, closing it first if it is open, and returns its weight.
func (s *diskSlot) open(env *sched.Env) (disk *diskfs.Disk, weight int64, err error) {
	_ = s.close() // an error could only concern the lock file of a disk that is gone

	// The file system of a detached device can still be opened, from the kernel's caches.
	if s.probe != nil {
		err = s.probe.CheckDevice()
	} else if isHungDir(s.opts.Root) {
		err = local.ErrHungAtStart
	}
	weight = s.capacity
	if err == nil {
		disk, err = diskfs.Open(env, s.opts)
	}
	if err == nil && weight < 0 {
		if weight, _, err = diskfs.UsableSpace(s.opts.Root, -1); err != nil {
			err = errors.Join(err, disk.Close())
		}
	}

	var probe *diskfs.Probe
	if err == nil {
		probe = disk.Probe()
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		return nil, 0, err
	}
	s.disk, s.probe = disk, probe
	return disk, weight, nil
}

// reopen is like open, for a disk that is offline in the given state. A broken disk must first pass a test, because
// opening it would succeed without proving anything.
func (s *diskSlot) reopen(env *sched.Env, state local.DiskState) (*diskfs.Disk, int64, error) {
	if state == local.DiskBroken {
		_ = s.close() // so that the operator can unmount and check it
		if err := diskfs.CheckDrive(s.opts.Root, s.opts.ID); err != nil {
			return nil, 0, err
		}
	}
	disk, weight, err := s.open(env)
	if err != nil {
		return nil, 0, err
	}
	return disk, weight, disk.FailureCause() // the array ignores the failed syncs of an offline disk
}

func (s *diskSlot) close() error {
	s.mu.Lock()
	disk := s.disk
	s.disk = nil
	s.mu.Unlock()
	if disk == nil {
		return nil
	}
	return disk.Close()
}

func (s *diskSlot) attachWatchdog(w *stall.Watchdog) {
	s.watchdog, s.faults = w, stall.NewSampler(w, s.probeFaults)
	s.presence = stall.NewSampler(w, func() (struct{}, error) { return struct{}{}, s.probePresence() })
}

// probePresence returns an error if the disk, which must have been opened before, is missing. It passes that error to
// onAbsent, unless the disk has been opened anew meanwhile.
func (s *diskSlot) probePresence() error {
	s.mu.Lock()
	probe := s.probe
	s.mu.Unlock()
	err := probe.Check()

	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.probe == probe {
		s.onAbsent(err)
	}
	return err
}

// diskFaults holds the faults that leave a disk in use.
type diskFaults struct{ inodes, permission error }

func (s *diskSlot) probeFaults() (f diskFaults, _ error) {
	s.mu.Lock()
	disk := s.disk
	s.mu.Unlock()
	if disk == nil {
		return f, nil
	}
	if disk.CheckInodes() != nil {
		f.inodes = diskfs.ErrNoInodes
	}
	f.permission = disk.CheckReadPermission()
	return f, nil
}

// findFaults returns the faults that matter in the disk's state m. It does not wait for a disk that is slow to respond.
func (s *diskSlot) findFaults(ctx context.Context, m local.MemberDisk) (f diskFaults) {
	if s.faults != nil && m.IsOnline() {
		f, _ = s.faults.Get(ctx) // a hang is reported separately
	}
	if !m.IsWritable() || m.Weight == 0 {
		f.inodes = nil
	}
	return f
}
