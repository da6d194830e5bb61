package datadir

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/sched"
)

// TestSnapshotEvictionOrder takes more and more space from a full disk with five snapshots of one size.
func TestSnapshotEvictionOrder(t *testing.T) {
	const size = 2 * snapshotHeadroom
	data := t.TempDir()
	create := func(name string) *os.File {
		createPrivateDir(filepath.Join(data, snapshotsName))
		f, err := os.Create(filepath.Join(data, snapshotsName, name))
		if err != nil || f.Truncate(size) != nil {
			t.Fatal(name, err)
		}
		return f
	}
	for day, prefix := range []string{replacedPrefix, upgradePrefix, "", "", ""} {
		create(prefix + time.Date(2020, 1, 1+day, 0, 0, 0, 0, time.UTC).Format(snapshotTimeFormat) + ".db").Close()
	}
	total := int64(5 * size)
	s := &snapshotSpace{
		env:               sched.New(rt.NodeID{1}, sched.Options{}),
		dataDir:           data,
		hold:              &recoveryHold{},
		removedValueFiles: func() uint64 { return 0 },
		free:              func() (int64, error) { return total - snapshotBytes(data), nil },
	}
	expect := func(step string, ok bool, days string, starved bool) {
		t.Helper()
		var left strings.Builder
		list, _ := ListSnapshots(data)
		for _, snap := range list {
			left.WriteString(snap.Time.Format("2"))
		}
		if !ok || left.String() != days || s.starved.Load() != starved {
			t.Fatalf("%s: ok %v, starved %v, days %s, want %s", step, ok, s.starved.Load(), &left, days)
		}
	}

	f := create("new.tmp")
	expect("a snapshot that cannot fit", errors.Is(s.admitSnapshot(f, 2*size, false), block.ErrDiskFull), "34512", true)
	expect("a snapshot that fits", s.admitSnapshot(f, 1, false) == nil, "4512", false)
	expect("a write", s.makeRoom(2*size), "512", false)
	expect("expendable space", s.expendableBytes() == 2*size, "512", false)

	s.free = func() (int64, error) {
		info, err := os.Stat(f.Name())
		return total - snapshotBytes(data) - info.Size(), err
	}
	expect("the partial snapshot", s.makeRoom(2*size) && errors.Is(s.closeSnapshot(f), block.ErrDiskFull), "512", true)
	expect("a write that cannot fit", !s.makeRoom(3*size+1), "512", true)
	s.hold.snapshots = listSnapshotNames(t, data)
	expect("a hold", !s.makeRoom(3*size) && s.expendableBytes() == 0, "512", true)
	s.hold.snapshots = nil
	expect("the newest snapshot", s.makeRoom(3*size), "12", true)
	expect("an unfinished upgrade", !s.makeRoom(4*size), "12", true)
	s.upgradeFinished.Store(true)
	expect("a finished upgrade", s.makeRoom(4*size), "1", true)

	create("2020-01-06T00-00-00.000Z.db").Close()
	total = 2*size + snapshotHeadroom
	expect("a successor of the same size", s.admitSnapshot(f, size, false) != nil, "61", true)
	expect("a successor after a mass deletion", s.admitSnapshot(f, 1, false) == nil, "1", false)
}

// Another write may take the freed space at any moment. That neither causes a refusal nor costs the newest snapshot,
// as long as there are older ones.
func TestSnapshotEvictionWithConcurrentWrite(t *testing.T) {
	const size, count = 1 << 20, 3
	for writeAfter := range 8 { // the number of measurements of the free space that precede the other write
		data := t.TempDir()
		mustSucceed(t, createPrivateDir(filepath.Join(data, snapshotsName)))
		for day := range count {
			path := snapshotPath(data, time.Date(2020, 1, 1+day, 0, 0, 0, 0, time.UTC).Format(snapshotTimeFormat))
			mustSucceed(t, os.WriteFile(path, nil, 0o600), os.Truncate(path, size))
		}
		newest := listSnapshotNames(t, data)[count-1]

		measurements := 0
		s := &snapshotSpace{
			env:               sched.New(rt.NodeID{1}, sched.Options{}),
			dataDir:           data,
			hold:              &recoveryHold{},
			removedValueFiles: func() uint64 { return 0 },
		}
		s.free = func() (int64, error) {
			free := count*size - snapshotBytes(data)
			if measurements++; measurements > writeAfter {
				free -= size
			}
			return free, nil
		}

		madeRoom := s.makeRoom(size)
		if left := listSnapshotNames(t, data); !madeRoom || !slices.Contains(left, newest) {
			t.Errorf("write after %d measurements: made room: %t, and %v are left", writeAfter, madeRoom, left)
		}
	}
}

// At a quota, deletions do not show in the free space, so each probe may cost only one snapshot.
func TestSnapshotEvictionAtQuota(t *testing.T) {
	const size = 2 * diskfs.QuotaReserve
	data := t.TempDir()
	mustSucceed(t, createPrivateDir(filepath.Join(data, snapshotsName)))
	for day := range 3 {
		path := snapshotPath(data, time.Date(2020, 1, 1+day, 0, 0, 0, 0, time.UTC).Format(snapshotTimeFormat))
		mustSucceed(t, os.WriteFile(path, nil, 0o600), os.Truncate(path, size))
	}
	all, quota := listSnapshotNames(t, data), &diskfs.Quota{Dir: data}
	s := &snapshotSpace{
		env:               sched.New(rt.NodeID{1}, sched.Options{}),
		dataDir:           data,
		hold:              &recoveryHold{},
		quota:             quota,
		removedValueFiles: func() uint64 { return 0 },
		free:              func() (int64, error) { return measureSpareSpace(quota, data, 0) },
	}
	quota.NoteError(syscall.EDQUOT)
	if s.makeRoom(1) || s.admitSnapshot(nil, 1, false) == nil {
		t.Error("found room at the quota")
	}
	for _, step := range []struct{ missing, deleted int64 }{{0, 0}, {3*size + 1, 0}, {size, 1}, {1, 2}, {1, 3}} {
		s.yieldToQuota(step.missing)
		if left := listSnapshotNames(t, data); !slices.Equal(left, all[step.deleted:]) {
			t.Fatalf("%+v: %v are left", step, left)
		}
	}
}

func TestIsUpgradeFinished(t *testing.T) {
	own := membership.BuildInfo{Version: "new", Level: 2}
	for name, c := range map[string]struct {
		level membership.FeatureLevel
		peer  *membership.BuildInfo
		want  bool
	}{
		"finished":         {level: 2, peer: &own, want: true},
		"level not raised": {level: 1, peer: &own, want: false},
		"older peer":       {level: 2, peer: &membership.BuildInfo{Version: "old", Level: 2}, want: false},
		"unknown peer":     {level: 2, peer: nil, want: false},
	} {
		status := membership.Status{Level: c.level, Nodes: []membership.NodeStatus{{Program: &own}, {Program: c.peer}}}
		if got := isUpgradeFinished(status, own); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// A write that needs the space of a snapshot ends its check before it truncates the file, which the check has mapped.
func TestEvictionWaitsForSnapshotCheck(t *testing.T) {
	d := start(t, options(t.TempDir()))
	s := newTestSnapshotter(d)
	s.space = d.dir.newSnapshotSpace(d.hold)
	s.space.env = d.env
	evicted := make(chan bool, 1)
	s.verify = func(ctx context.Context, path, _ string) error {
		size := sumFileSizes(path)
		s.space.free = func() (int64, error) { return size - sumFileSizes(path), nil }
		go func() { evicted <- s.space.makeRoom(size) }()
		select {
		case <-ctx.Done():
		case ok := <-evicted:
			evicted <- ok
		}
		if sumFileSizes(path) != size {
			t.Error("the file was truncated during its check")
		}
		return ctx.Err()
	}
	if err := s.takeSnapshot(t.Context()); !errors.Is(err, block.ErrDiskFull) {
		t.Errorf("the abandoned snapshot: %v", err)
	}
	<-evicted
}
