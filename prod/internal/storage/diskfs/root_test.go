package diskfs

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/system/sched"
)

// unmount leaves an empty mount point in place of the disk.
func (m *machine) unmount() error {
	return errors.Join(os.Rename(m.opts.Root, m.opts.Root+".away"), os.Mkdir(m.opts.Root, 0o700))
}

// remount undoes unmount. It fails if anything has been written to the mount point.
func (m *machine) remount() error {
	return errors.Join(os.Remove(m.opts.Root), os.Rename(m.opts.Root+".away", m.opts.Root))
}

// A disk that is absent for most of Open, and returns at its last step, has all its packs (rule 8).
func TestDiskLeavesAndReturnsDuringOpen(t *testing.T) {
	m := newMachine(t)
	m.usePacks(true)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		mustSucceed(t, d.Write(ctx, block.Hash{1}, []byte("content")))
	})

	// Open reports progress for each directory that it syncs, and then for each pack.
	const syncedDirs = blockDirs + 4
	var steps atomic.Int64
	var unmountErr error
	remountErr := errors.New("Open has found no pack")
	m.opts.OnProgress = func() {
		switch steps.Add(1) {
		case 1:
			unmountErr = m.unmount()
		case syncedDirs + 1:
			remountErr = m.remount()
		}
	}
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		_, err := d.Read(ctx, block.Hash{1}, nil)
		mustSucceed(t, unmountErr, remountErr, err)
	})
}

// A disk that leaves during Open, and stays away, does not go into use (rule 8).
func TestDiskLeavesDuringOpen(t *testing.T) {
	m := newMachine(t)
	m.run(func(context.Context, rt.Env, block.Disk) {})
	unmountOnce := sync.OnceValue(m.unmount)
	m.opts.OnProgress = func() { _ = unmountOnce() }

	env := sched.New(rt.NodeID{1}, sched.Options{})
	defer env.Stop(time.Minute)
	if _, err := Open(env, m.opts); !errors.Is(err, local.ErrDiskAbsent) {
		t.Errorf("Open returned %v", err)
	}
	mustSucceed(t, unmountOnce(), m.remount())
}

// unmountDuringMarkerRead replaces the DISK file with a named pipe, whose first reader gets the given content but
// cannot finish until the disk is gone. The channel receives the result.
func (m *machine) unmountDuringMarkerRead(t *testing.T, content []byte) <-chan error {
	path := filepath.Join(m.opts.Root, markerName)
	mustSucceed(t, os.Remove(path), syscall.Mkfifo(path, 0o600))
	unmounted := make(chan error, 1)
	go func() {
		pipe, openErr := os.OpenFile(path, os.O_WRONLY, 0)
		_, writeErr := pipe.Write(content)
		unmounted <- errors.Join(openErr, writeErr, os.Remove(path), m.unmount(), pipe.Close())
	}()
	return unmounted
}

// The mount point of a disk that leaves right after its identity was checked does not become a new disk.
func TestDiskLeavesAfterCheckOfIdentity(t *testing.T) {
	m := newMachine(t)
	m.run(func(context.Context, rt.Env, block.Disk) {})
	marker, err := os.ReadFile(filepath.Join(m.opts.Root, markerName))
	mustSucceed(t, err)
	unmounted := m.unmountDuringMarkerRead(t, marker)

	env := sched.New(rt.NodeID{1}, sched.Options{})
	defer env.Stop(time.Minute)
	if _, err := Open(env, m.opts); !errors.Is(err, ErrWrongDisk) {
		t.Errorf("Open returned %v", err)
	}
	mustSucceed(t, <-unmounted, m.remount())
}

// A disk that leaves during Adopt is not taken for an empty one, which would get a new ID.
func TestDiskLeavesDuringAdopt(t *testing.T) {
	m := newMachine(t)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		mustSucceed(t, d.Write(ctx, block.Hash{1}, []byte("content")))
	})
	unmounted := m.unmountDuringMarkerRead(t, []byte("damaged"))

	env := sched.New(rt.NodeID{1}, sched.Options{})
	defer env.Stop(time.Minute)
	if _, err := Adopt(env, m.opts); !errors.Is(err, local.ErrDiskAbsent) {
		t.Errorf("Adopt returned %v", err)
	}
	mustSucceed(t, <-unmounted, m.remount())
	if id, err := Adopt(env, m.opts); err != nil || id != m.opts.ID {
		t.Errorf("after the disk's return, Adopt returned %v, %v; want %v", id, err, m.opts.ID)
	}
}

// A disk that returns as another device has the same files, like a copy. The Disk refuses to use them, so its
// probe must fail although it has never seen the disk absent. An idle node would otherwise not open the disk
// again.
func TestProbeNoticesDiskOnAnotherDevice(t *testing.T) {
	m := newMachine(t)
	_, d, stop := m.open()
	defer stop()
	probe := d.Probe()
	mustSucceed(t, probe.Check(), m.unmount(), os.CopyFS(m.opts.Root, os.DirFS(m.opts.Root+".away")))
	if probe.Check() == nil {
		t.Error("the probe accepts a directory that the disk has not locked")
	}

	mustSucceed(t, os.RemoveAll(m.opts.Root), os.Rename(m.opts.Root+".away", m.opts.Root), probe.Check())
}
