package diskfs

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/sched"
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

// The mount point of a disk that leaves right after its identity was checked does not become a new disk.
func TestDiskLeavesAfterCheckOfIdentity(t *testing.T) {
	m := newMachine(t)
	m.run(func(context.Context, rt.Env, block.Disk) {})

	// A named pipe holds the first read of the DISK file until the disk is gone.
	path := filepath.Join(m.opts.Root, markerName)
	marker, err := os.ReadFile(path)
	mustSucceed(t, err, os.Remove(path), syscall.Mkfifo(path, 0o600))
	unmounted := make(chan error, 1)
	go func() {
		pipe, openErr := os.OpenFile(path, os.O_WRONLY, 0)
		_, writeErr := pipe.Write(marker)
		unmounted <- errors.Join(openErr, writeErr, m.unmount(), pipe.Close())
	}()

	env := sched.New(rt.NodeID{1}, sched.Options{})
	defer env.Stop(time.Minute)
	if _, err := Open(env, m.opts); !errors.Is(err, ErrWrongDisk) {
		t.Errorf("Open returned %v", err)
	}
	mustSucceed(t, <-unmounted, m.remount())
}
