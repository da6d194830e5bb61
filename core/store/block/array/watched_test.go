package array_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/sim/sched"
)

// Operations that outlive their calls neither read nor write the buffers of their callers.
func TestLateOperationsUseOwnBuffers(t *testing.T) {
	m := newRig(t, 1)
	m.run(-1, func(ctx context.Context, env rt.Env, d block.Disk) {
		if err := d.Write(ctx, hash(1), []byte("old")); err != nil {
			t.Error(err)
		}
		m.images[0].Hung = true
		buf := []byte("new")
		brief, cancel := env.WithTimeout(ctx, time.Second)
		defer cancel()
		_, readErr := d.Read(brief, hash(1), buf[:0])
		err := d.Write(ctx, hash(2), buf)
		if !errors.Is(readErr, context.DeadlineExceeded) || !errors.Is(err, local.ErrDiskUnavailable) ||
			errors.Is(err, block.ErrDisk) {
			t.Errorf("read: %v; write: %v", readErr, err)
		}

		if _, err := d.Read(ctx, hash(1), nil); !errors.Is(err, local.ErrDiskUnavailable) {
			t.Errorf("a read from the offline disk: %v", err)
		}

		copy(buf, "xxx")
		m.images[0].Hung = false
		_ = env.Sleep(ctx, time.Second)
		if got, err := d.Read(ctx, hash(2), nil); err != nil || string(got) != "new" || string(buf) != "xxx" {
			t.Errorf("the disk has %q, %v, and the buffer %q", got, err, buf)
		}
	})
}

// A write that outlives its call keeps the memory of its buffer from the pool.
func TestLateWriteAbandonsBuffer(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("stall: the buffer of a hung write is reused") {
		m := newRig(t, 1)
		m.mutant = mutant
		m.run(-1, func(ctx context.Context, env rt.Env, d block.Disk) {
			pool := local.NewMemory(env).NewPool("test", 1)
			buf := pool.TryAcquire(ctx)
			m.images[0].Hung = true
			file := local.File{Hash: hash(1), Data: append(buf.Data, "mine"...), Buffer: buf}
			if err := local.WriteAll(ctx, env, d, []local.File{file})[0]; !errors.Is(err, local.ErrDiskUnavailable) {
				t.Error(err)
			}
			buf.Release()

			next := pool.TryAcquire(ctx)
			next.Data = append(next.Data, "else"...)
			m.images[0].Hung = false
			_ = env.Sleep(ctx, time.Second)
			if got := m.images[0].Peek(hash(1)); (string(got) == "mine") != (mutant == "") {
				t.Errorf("mutant %q: the disk has %q", mutant, got)
			}
		})
	}
}

// A removal that completes late does not undo an acknowledged write, even by a caller who still has the disk's handle.
func TestLateRemoval(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("stall: a hung disk accepts operations") {
		m := newRig(t, 1)
		m.mutant = mutant
		m.run(-1, func(ctx context.Context, env rt.Env, a block.Disk) {
			d := a.(*array.Array).MemberDisks()[0].Disk
			m.images[0].Frozen = true
			if err := d.Remove(ctx, hash(1)); !errors.Is(err, local.ErrDiskUnavailable) {
				t.Error(err)
			}
			_ = env.Sleep(ctx, time.Millisecond)
			m.images[0].Frozen = false
			err := d.Write(ctx, hash(1), []byte("content"))
			_ = env.Sleep(ctx, time.Second)
			if isLost := err == nil && m.images[0].Peek(hash(1)) == nil; isLost != (mutant != "") {
				t.Errorf("mutant %q: the write returned %v, and is lost: %v", mutant, err, isLost)
			}
		})
	}
}

// A disk that works through a long queue is not hung.
func TestBusyDiskStaysOnline(t *testing.T) {
	m := newRig(t, 1)
	m.images[0].Timing.BytesPerSecond = 1000
	m.run(-1, func(ctx context.Context, env rt.Env, d block.Disk) {
		began := env.Now()
		err := rt.Each(ctx, env, "write", 200, 200, func(ctx context.Context, i int) error {
			return d.Write(ctx, hash(i), make([]byte, 1000))
		})
		if took := env.Now() - began; err != nil || took < 5*stall.Timeout {
			t.Errorf("%v after %v", err, took)
		}
	})
}

// A disk whose hung write ends in an error stays offline.
func TestLateWriteError(t *testing.T) {
	m := newRig(t, 1, 0)
	m.run(-1, func(ctx context.Context, env rt.Env, d block.Disk) {
		m.images[0].Hung = true
		err := d.Write(ctx, hash(1), nil)
		m.images[0].Hung, m.images[0].Dead = false, true
		_ = env.Sleep(ctx, time.Second)
		if cause := d.(*array.Array).MemberDisks()[0].Cause(); err != nil || !errors.Is(cause, block.ErrDisk) {
			t.Errorf("the write returned %v, and the disk has the error %v", err, cause)
		}
	})
}

// Unreadable blocks, however many, do not take the others with them.
func TestFailedReadsLeaveDiskOnline(t *testing.T) {
	m := newRig(t, 1, 0)
	m.run(-1, func(ctx context.Context, _ rt.Env, d block.Disk) {
		for n := range 100 {
			err := d.Write(ctx, hash(n), nil)
			m.images[0].BreakSector(hash(n))
			if _, readErr := d.Read(ctx, hash(n), nil); err != nil || !errors.Is(readErr, block.ErrDisk) {
				t.Errorf("block %d: write: %v; read: %v", n, err, readErr)
				return
			}
		}
	})
}

type closeCounter struct {
	transfer.SpoolFile
	closed *int
}

func (f closeCounter) Close() error { *f.closed++; return nil }

// A spool file goes to the next disk if the first one hangs, whose late file is closed.
func TestSpoolFileAvoidsHungDisk(t *testing.T) {
	m := newRig(t, 1, 1)
	m.run(-1, func(ctx context.Context, env rt.Env, d block.Disk) {
		closed := 0
		f, err := d.(*array.Array).CreateSpoolFile(func(member local.MemberDisk) (transfer.SpoolFile, error) {
			if member.ID == "disk 0" {
				_ = env.Sleep(ctx, time.Minute)
			}
			f, err := m.images[0].Spool()
			return closeCounter{f, &closed}, err
		})
		if err != nil {
			t.Error(err)
			return
		}
		want, got := []byte("content"), make([]byte, 7)
		_, writeErr := f.WriteAt(want, 3)
		_, readErr := f.ReadAt(got, 3)
		err = errors.Join(writeErr, readErr, f.Close(), env.Sleep(ctx, time.Minute))
		if err != nil || !bytes.Equal(got, want) || closed != 2 {
			t.Errorf("%q, %v; %d files were closed", got, err, closed)
		}
	})
}

// A disk is reported if every operation takes almost as long as a hang.
func TestCrawlingDisk(t *testing.T) {
	newRig(t, 1).run(-1, func(ctx context.Context, env rt.Env, _ block.Disk) {
		w := stall.NewWatchdog(env, nil)
		var err error
		for i := 0; i < 10 && err == nil; i++ {
			err = w.Run(func() error { return env.Sleep(ctx, 25*time.Second+time.Millisecond) })
		}
		if !errors.Is(err, stall.ErrHung) {
			t.Errorf("the last operation returned %v", err)
		}
	})
}
