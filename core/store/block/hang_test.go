package block_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/sim/disk"
	"granary/sim/sched"
)

// wornDisk is slow to fail a read, and has a directory that cannot be listed. It also refuses its first walk.
type wornDisk struct {
	block.Disk
	env       rt.Env
	delay     time.Duration
	badShard  byte
	wasWalked bool
}

func (d *wornDisk) Read(ctx context.Context, h block.Hash, dst []byte) ([]byte, error) {
	got, err := d.Disk.Read(ctx, h, dst)
	if errors.Is(err, block.ErrDisk) {
		_ = d.env.Sleep(d.env.Background(), d.delay)
	}
	return got, err
}

func (d *wornDisk) List(ctx context.Context, shard byte) ([]block.Hash, error) {
	if shard == d.badShard {
		return nil, block.ErrDisk
	}
	return d.Disk.List(ctx, shard)
}

func (d *wornDisk) Walk(ctx context.Context, after block.Position) ([]block.Position, block.Position, error) {
	if !d.wasWalked {
		d.wasWalked = true
		return nil, block.Position{}, local.ErrDiskUnavailable
	}
	return d.Disk.Walk(ctx, after)
}

// newWornNode returns a node whose blocks have been spread over two wornDisks.
func newWornNode(t *testing.T, blocks [][]byte, delay time.Duration) *testNode {
	a := clusterWithBlocks(t, sched.Options{Seed: 1}, blocks).nodes[0]
	a.crash()
	a.more, a.watchesDisks = []*disk.Image{disk.NewImage()}, true
	a.wrapMember = func(d block.Disk) block.Disk {
		return &wornDisk{Disk: d, env: a.Env, delay: delay, badShard: block.HashOf(blocks[0])[0]}
	}
	a.boot()
	pass := a.awaitNamesOnlyScrub()
	if pass.Missing > 0 || pass.Disks[0].Moved == 0 || pass.Disks[0].Failed+pass.Disks[1].Failed != "" {
		t.Fatalf("pass %+v", pass)
	}
	return a
}

// A sector that fails slowly costs one hang, after which the scrub continues and repairs its block.
func TestScrubPassesSlowBadSector(t *testing.T) {
	blocks := some(20, 5000)
	a := newWornNode(t, blocks, 40*time.Second)
	a.disk.BreakSector(a.disk.Files()[3])
	began := a.Env.Wall().Add(time.Second).UnixMilli()
	a.store.StartScrub()
	a.c.Run(5 * time.Minute)
	_, pass := a.store.ScrubStatus()
	hangs := a.c.Sched.Counter("disk_failures_total")
	if hangs != 1 || pass.Began > began || len(pass.Disks) == 0 || pass.Disks[0].Bad != 1 || pass.Missing > 0 {
		t.Errorf("%v hangs; pass %+v", hangs, pass)
	}
	a.c.wantAll(blocks...)
}

// A read error is reported even if its caller has left, because another replica has answered or the disk hangs.
func TestLateReadErrorIsRepaired(t *testing.T) {
	for _, c := range []struct{ delay, timeout time.Duration }{
		{5 * time.Second, time.Second},
		{40 * time.Second, time.Hour},
	} {
		a := newWornNode(t, some(20, 5000), c.delay)
		h := a.disk.Files()[3]
		a.disk.BreakSector(h)
		err := a.do(func(ctx context.Context, s *testStore) error {
			ctx, cancel := a.Env.WithTimeout(ctx, c.timeout)
			defer cancel()
			_, err := s.Local.ReadStored(ctx, h, nil)
			s.Local.ReportUnreadable(h, err)
			return err
		})
		a.c.Run(time.Minute)
		if corrupt := a.store.CorruptDisks(); len(corrupt) != 1 || a.disk.HasBadSector(h) {
			t.Errorf("%v: no repair after %v; corrupt disks: %v", c.delay, err, corrupt)
		}
	}
}

func TestHungDiskIsRebuiltAfterGrace(t *testing.T) {
	blocks := some(20, 5000)
	a := newWornNode(t, blocks, 0)
	a.disk.Hung = true
	a.store.StartScrub()
	for _, want := range []int{len(a.more[0].Files()), len(blocks)} {
		a.c.Run(8 * time.Minute)
		if got := len(a.more[0].Files()); got != want {
			t.Errorf("the other disk has %d blocks, want %d", got, want)
		}
	}
}
