package array_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/disktest"
	"granary/core/store/block/local"
	"granary/sim/disk"
	"granary/sim/sched"
)

// rig is a machine with several disks in a simulation.
type rig struct {
	t       testing.TB
	images  []*disk.Image
	weights []int64
	seed    uint64
	mutant  string
}

func newRig(t testing.TB, weights ...int64) *rig {
	m := &rig{t: t, weights: weights}
	for range weights {
		m.images = append(m.images, disk.NewImage())
	}
	return m
}

// open makes the array of a node.
func (r *rig) open(env rt.Env) (*array.Array, error) {
	var members []local.MemberDisk
	for i, image := range r.images {
		d, err := disk.Open(env, image)
		p := local.MemberDisk{ID: fmt.Sprint("disk ", i), Name: fmt.Sprint("/mnt/", i), Weight: r.weights[i]}
		if err == nil {
			p.Disk = d
		} else {
			p.DiskHealth = local.UnopenedDisk(err, 0)
		}
		members = append(members, p)
	}
	a, err := array.New(env, members)
	if err == nil {
		a.WatchForHangs()
	}
	return a, err
}

// run runs f as a task of a node, for at most so many steps; it reports whether f was cut short.
func (r *rig) run(crashAt int, f disktest.DiskTask) (cut bool) {
	r.t.Helper()
	r.seed++
	o := sched.Options{Seed: r.seed}
	if r.mutant != "" {
		o.Mutants = []string{r.mutant}
	}
	s := sched.New(o)
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	done := false
	env.Go("node", func() {
		a, err := r.open(env)
		if err != nil {
			r.t.Error(err)
			return
		}
		f(env.Background(), env, a)
		done = true
	})
	if crashAt < 0 {
		if err := s.RunUntil(time.Hour, func() bool { return done }); err != nil {
			r.t.Fatal(err)
		}
		return false
	}
	if err := s.Run(time.Duration(crashAt)); err != nil {
		r.t.Fatal(err)
	}
	env.Kill()
	for _, image := range r.images {
		image.PowerCut(s.Rand("power"))
	}
	return !done
}

// An Array passes the block.Disk conformance suite.
func TestConformance(t *testing.T) {
	disktest.Run(t, func(t *testing.T) disktest.DiskHarness {
		m := newRig(t, 3<<40, 1<<40, 5<<38)
		return disktest.DiskHarness{
			Run:   func(f disktest.DiskTask) { m.run(-1, f) },
			Crash: func(n int, f disktest.DiskTask) bool { return m.run(n, f) },
			Fill: func() {
				for _, image := range m.images {
					image.Capacity = max(1, image.UsedBytes()) // 0 would be without end
				}
			},
			SetReadOnly: func(on bool) {
				for _, image := range m.images {
					image.ReadOnly = on
				}
			},
		}
	})
}

// hash is the nth of many hashes.
func hash(n int) block.Hash { return block.HashOf([]byte(fmt.Sprint("block ", n))) }

// A disk that is being drained contributes neither total nor free space.
func TestUsageExcludesDrainingDisk(t *testing.T) {
	m := newRig(t, 1, 0)
	m.images[0].Capacity, m.images[1].Capacity = 4*disk.PageSize, 400*disk.PageSize
	m.run(-1, func(ctx context.Context, _ rt.Env, d block.Disk) {
		if u, err := d.Usage(ctx); err != nil || u.Total != 4*disk.PageSize || u.Free != u.Total {
			t.Errorf("%+v, %v", u, err)
		}
	})
}

// Blocks whose home disk is full or has failed are written to other disks, and the blocks of a failed disk
// are absent. The array fails only when its last disk does.
func TestFullAndFailedDisks(t *testing.T) {
	m := newRig(t, 1, 1, 1)
	m.images[0].Capacity = 4 * disk.PageSize
	m.run(-1, func(ctx context.Context, _ rt.Env, d block.Disk) {
		a := d.(*array.Array)
		failed := 0
		a.OnDiskChange(func() { failed++ })
		for n := range 30 {
			if err := d.Write(ctx, hash(n), []byte{byte(n)}); err != nil {
				t.Fatal(err)
			}
		}
		if n := len(m.images[0].Files()); n != 4 {
			t.Errorf("%d files on a disk with room for 4", n)
		}
		onOne := m.images[1].Files()
		m.images[1].Dead = true
		if _, err := d.Read(ctx, onOne[0], nil); !errors.Is(err, block.ErrDisk) {
			t.Errorf("read from a dead disk: %v", err)
		}
		if _, err := d.Read(ctx, onOne[0], nil); !errors.Is(err, block.ErrNotFound) || failed != 1 {
			t.Errorf("read again: %v, %d disks failed", err, failed)
		}
		members := a.MemberDisks()
		if members[1].IsOnline() || !members[0].IsOnline() || !members[2].IsOnline() {
			t.Errorf("members %+v", members)
		}
		page, err := disktest.ListAll(ctx, d)
		if err != nil || len(page) != 30-len(onOne) {
			t.Errorf("%d listed, %v", len(page), err)
		}
		for _, h := range onOne {
			if err := d.Write(ctx, h, []byte("again")); err != nil {
				t.Fatal(err)
			}
			if got, err := d.Read(ctx, h, nil); err != nil || string(got) != "again" {
				t.Errorf("%q, %v", got, err)
			}
		}
		m.images[2].FailNthSync(0)
		m.images[0].Capacity = 0
		if err := d.Write(ctx, onOne[0], []byte("once more")); err != nil {
			t.Errorf("with one disk of three: %v", err)
		}
		m.images[0].Dead = true
		if err := d.Write(ctx, onOne[0], nil); !errors.Is(err, block.ErrDisk) {
			t.Errorf("with no disk: %v", err)
		}
	})
}

// A block on the wrong disk is found, and a write moves it home.
func TestMisplaced(t *testing.T) {
	m := newRig(t, 1, 1)
	m.run(-1, func(ctx context.Context, _ rt.Env, d block.Disk) {
		a := d.(*array.Array)
		h := hash(1)
		home := a.HomeDisk(h)
		if err := a.MemberDisks()[1-home].Disk.Write(ctx, h, []byte("old")); err != nil {
			t.Fatal(err)
		}
		if got, err := d.Read(ctx, h, nil); err != nil || string(got) != "old" {
			t.Errorf("%q, %v", got, err)
		}
		if err := d.Write(ctx, h, []byte("new")); err != nil {
			t.Fatal(err)
		}
		if len(m.images[1-home].Files()) != 0 || len(m.images[home].Files()) != 1 {
			t.Error("not at home, or not only there")
		}
	})
}

// A missing disk starts offline. New fails if a disk is listed twice.
func TestNew(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "node")
	var d *disk.Disk
	env.Go("open", func() { d, _ = disk.Open(env, disk.NewImage()) })
	if err := s.RunUntil(time.Minute, func() bool { return d != nil }); err != nil {
		t.Fatal(err)
	}
	gone := errors.New("is it mounted?")
	if a, err := array.New(env, []local.MemberDisk{{ID: "a", Disk: d, Weight: 1},
		{ID: "b", DiskHealth: local.UnopenedDisk(gone, 0), Weight: 9}}); err != nil || a.HomeDisk(hash(1)) != 0 ||
		!errors.Is(a.MemberDisks()[1].Cause(), gone) {
		t.Errorf("%v", err)
	}
	if _, err := array.New(env, []local.MemberDisk{{ID: "a", Disk: d}, {ID: "a", Disk: d}}); err == nil {
		t.Error("one disk twice")
	}
}

// A read-only disk serves its blocks, and does not get in the way of writes and removals on the other disk.
func TestReadOnlyDisk(t *testing.T) {
	m := newRig(t, 1, 1)
	m.run(-1, func(ctx context.Context, _ rt.Env, d block.Disk) {
		a := d.(*array.Array)
		for n := range 10 {
			if err := d.Write(ctx, hash(n), []byte("old")); err != nil {
				t.Fatal(err)
			}
		}
		m.images[0].ReadOnly = true
		stuck := m.images[0].Files()
		other := m.images[1].Files()[0]
		if err := errors.Join(d.Write(ctx, stuck[0], []byte("new")), d.Remove(ctx, other)); err != nil {
			t.Error(err)
		}
		for i, want := range []string{"new", "old"} {
			if got, err := d.Read(ctx, stuck[i], nil); err != nil || string(got) != want || a.HomeDisk(stuck[i]) != 0 {
				t.Errorf("block %d: %q, %v, want %q; home disk %d", i, got, err, want, a.HomeDisk(stuck[i]))
			}
		}
		if u, err := d.Usage(ctx); err != nil || u.ReadOnly != nil || u.Total != 1<<40 {
			t.Errorf("usage %+v, %v, want that of the writable disk", u, err)
		}
	})
}

// Without any disk, the array does not pass for an empty one. It serves again once a disk has appeared.
func TestLastDiskDisappearsAndReturns(t *testing.T) {
	m := newRig(t, 1)
	m.run(-1, func(ctx context.Context, env rt.Env, d block.Disk) {
		a := d.(*array.Array)
		h := hash(1)
		gone := errors.New("not mounted")
		changes := 0
		a.OnDiskChange(func() { changes++ })
		if err := d.Write(ctx, h, []byte("content")); err != nil || a.TakeOffline("disk 0", gone) {
			t.Fatalf("%v, or another disk is in use", err)
		}
		_, readErr := d.Read(ctx, h, nil)
		_, listErr := d.List(ctx, h[0])
		_, usageErr := d.Usage(ctx)
		for i, err := range []error{readErr, listErr, usageErr, d.Write(ctx, h, nil), d.Remove(ctx, h)} {
			if !errors.Is(err, gone) {
				t.Errorf("call %d without a disk: %v", i, err)
			}
		}

		reopened, err := disk.Open(env, m.images[0])
		if err != nil {
			t.Fatal(err)
		}
		a.BringOnline("disk 0", reopened, 1)
		if got, err := d.Read(ctx, h, nil); err != nil || string(got) != "content" || changes != 2 {
			t.Errorf("%q, %v, %d changes", got, err, changes)
		}
	})
}

// The first read that finds a disk absent takes it offline with a grace period, even if it is the only one. A sync that
// fails afterwards is no reason to stop the node.
func TestReadNoticesAbsence(t *testing.T) {
	m := newRig(t, 1)
	m.run(-1, func(ctx context.Context, _ rt.Env, d block.Disk) {
		a := d.(*array.Array)
		m.images[0].Unmounted = true
		_, err := a.Read(ctx, hash(1), nil)
		canContinue := a.TakeOffline("disk 0", block.ErrDisk)
		if got := a.MemberDisks()[0]; !canContinue || got.State() != local.DiskAbsent || got.AwaitedUntil() == 0 {
			t.Errorf("after %v, the disk is %+v; the node can continue: %t", err, got.DiskHealth, canContinue)
		}
	})
}
