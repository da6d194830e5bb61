package datadir

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/lib/stall"
	"granary/core/node"
	"granary/core/store/block/local"
	"granary/prod/internal/diskfs"
	"granary/prod/internal/sched"
)

// diskSlot is a configured block directory, whose disk may appear and disappear while the node runs. Its methods are
// safe for concurrent use, except that open and close must not overlap.
type diskSlot struct {
	opts     diskfs.Options // the ID is zero until a new disk has been created
	capacity int64          // the disk's weight; if negative, its size is used

	// These are nil unless the disk belongs to a running node.
	watchdog *stall.Watchdog
	presence *stall.Sampler[struct{}] // updates absence
	faults   *stall.Sampler[diskFaults]

	isReopening atomic.Bool

	// mu is never held during a system call, which may hang.
	mu      sync.Mutex
	disk    *diskfs.Disk  // nil unless it is open
	probe   *diskfs.Probe // of the disk that was opened last; nil if there was none
	absence error         // why the disk must be opened again, or nil
}

func (s *diskSlot) isNew() bool { return s.opts.ID == diskfs.ID{} }

// openAtStart opens or creates the disk. If a previously used disk is missing or mismatched, the failure is recorded
// in the result. Failing to create a disk is an error.
func (s *diskSlot) openAtStart(env *sched.Env, timeout time.Duration) (local.MemberDisk, error) {
	disk, weight, err := s.openUnlessHung(env, timeout)
	switch {
	case err == nil:
		s.opts.ID = disk.ID()
		return local.MemberDisk{ID: disk.ID().String(), Name: s.opts.Root, Disk: disk, Weight: weight}, nil
	case s.isNew() || errors.Is(err, diskfs.ErrInUse):
		return local.MemberDisk{}, err
	}
	env.Error("a disk is unusable; it will be used as soon as that changes", "at", s.opts.Root, "cause", err)
	return local.MemberDisk{ID: s.opts.ID.String(), Name: s.opts.Root, Failed: err}, nil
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
	open := func() { _, weight, _ = attempt.open(env) } // the slot keeps the other results
	isDone := runUnlessHung(s.opts.Root, timeout, progress, open, func() { _ = attempt.close() })

	s.mu.Lock()
	defer s.mu.Unlock()
	if !isDone {
		isAbandoned.Store(true)
		s.absence = node.ErrHungAtStart
		return nil, 0, s.absence
	}
	s.disk, s.probe, s.absence = attempt.disk, attempt.probe, attempt.absence
	return s.disk, weight, s.absence
}

// open opens the disk, closing it first if it is open, and returns its weight.
func (s *diskSlot) open(env *sched.Env) (disk *diskfs.Disk, weight int64, err error) {
	_ = s.close() // an error could only concern the lock file of a disk that is gone

	// The file system of a detached device can still be opened, from the kernel's caches.
	if s.probe != nil {
		err = s.probe.CheckDevice()
	} else if isHungDir(s.opts.Root) {
		err = node.ErrHungAtStart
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
	s.absence = err
	if err != nil {
		return nil, 0, err
	}
	s.disk, s.probe = disk, probe
	return disk, weight, nil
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

// checkPresence is like probePresence, but does not wait for a disk that is slow to respond.
func (s *diskSlot) checkPresence(ctx context.Context) error {
	_, _ = s.presence.Get(ctx) // an old result may precede the last open
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.absence
}

// probePresence returns an error if the disk is not open, or has been missing at any time since it was opened.
func (s *diskSlot) probePresence() error {
	s.mu.Lock()
	probe, err := s.probe, s.absence
	s.mu.Unlock()
	if err != nil {
		return err
	}
	err = probe.Check()

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.probe == probe && s.absence == nil {
		s.absence = err
	}
	return s.absence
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
	if s.faults != nil {
		f, _ = s.faults.Get(ctx) // a hang is reported separately
	}
	if m.Failed != nil || m.ReadOnly != nil || m.Weight == 0 {
		f.inodes = nil
	}
	return f
}
