package freespace

import (
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"granary/prod/internal/telemetry"
)

// The ballast occupies real disk space while the disk has room, and is released only if the disk is full.
func TestBallast(t *testing.T) {
	log, err := telemetry.NewLog(telemetry.LogOptions{Out: io.Discard, Level: "info"})
	if err != nil {
		t.Fatal(err)
	}
	const size = 1 << 20
	b, free := NewBallast(t.TempDir(), log), int64(0)
	b.space = func() (int64, int64, error) { return 8 * size, free, nil }
	path := filepath.Join(b.dir, BallastName)
	restore := func() { b.Restore(func(f func()) { f() }) }
	for _, step := range []struct {
		name string
		free int64
		do   func()
		want bool
	}{
		{name: "a full disk without a ballast", free: 0, do: b.ReleaseIfDiskFull, want: false},
		{name: "little room", free: size, do: restore, want: false},
		{name: "an interrupted creation", free: 0, do: func() { os.WriteFile(path, []byte("x"), 0o600) }, want: false},
		{name: "enough room", free: 2 * size, do: restore, want: true},
		{name: "a start with room", free: size, do: b.ReleaseIfDiskFull, want: true},
		{name: "a disk that fills up while the node runs", free: 0, do: restore, want: true},
		{name: "a start on a full disk", free: 0, do: b.ReleaseIfDiskFull, want: false},
	} {
		free = step.free
		step.do()
		info, err := os.Stat(path)
		held := err == nil && info.Size() == size && info.Sys().(*syscall.Stat_t).Blocks*512 >= size
		if held != step.want {
			t.Errorf("%s: the space is held: %v, want %v", step.name, held, step.want)
		}
	}
}

// Under a quota that statfs does not show, the ballast provides a reserve, and then room for one start after another.
func TestBallastAtQuota(t *testing.T) {
	log, err := telemetry.NewLog(telemetry.LogOptions{Out: io.Discard, Level: "info"})
	if err != nil {
		t.Fatal(err)
	}
	const full = 1 << 20
	dir, allowed := t.TempDir(), int64(2*full) // the part of the quota that other files leave
	var b *Ballast
	start := func() {
		b = NewBallast(dir, log)
		b.space = func() (int64, int64, error) { return 8 * full, 8 * full, nil }
		b.Quota.ProbeSpace = func(_ string, limit int64) (int64, error) {
			held, _, _ := b.measure()
			return min(limit, allowed-held), nil
		}
		b.ReleaseIfDiskFull()
	}
	type state struct {
		ballast       int64 // in bytes
		refusesWrites bool
	}
	expect := func(when string, want state) {
		t.Helper()
		checker := MetadataChecker{
			Path:          dir,
			Reserve:       full,
			Quota:         b.Quota,
			FreePageBytes: func() int64 { return 0 },
			MakeRoom:      func(int64) bool { return false },
		}
		if held, _, _ := b.measure(); held != want.ballast || (checker.Check() != nil) != want.refusesWrites {
			t.Errorf("%s: the ballast has %d bytes, want %d; check: %v", when, held, want.ballast, checker.Check())
		}
	}
	start()
	b.Restore(func(f func()) { f() })
	b.Quota.NoteError(syscall.EIO)
	expect("with room", state{ballast: full, refusesWrites: false})
	for range 2 {
		b.Quota.NoteError(syscall.EDQUOT)
		expect("after a refusal", state{ballast: full / 2, refusesWrites: true})
	}
	for _, allowed = range []int64{full / 2, full / 4, full / 8} {
		start()
		expect("during a start", state{ballast: 0, refusesWrites: true})
		if missing := b.Restore(func(f func()) { f() }); missing != 2*full-allowed {
			t.Errorf("%d bytes are missing, want %d", missing, 2*full-allowed)
		}
		expect("after a start", state{ballast: allowed / 2, refusesWrites: true})
	}
	allowed = 2 * full
	if _, err := b.grow(); err != nil {
		t.Fatal(err)
	}
	expect("with room again", state{ballast: full, refusesWrites: false})
}

func TestCompleteBallastIsRarelyChecked(t *testing.T) {
	const size = 1 << 20
	b, free := NewBallast(t.TempDir(), nil), int64(0)
	b.space = func() (int64, int64, error) { return 8 * size, free, nil }
	b.Quota.ReleaseSpace = nil
	restore := func() { b.Restore(func(f func()) { f() }) }
	for _, step := range []struct {
		name string
		do   func()
		want bool
	}{
		{"a full disk", restore, true},
		{"a complete file", func() { free = 4 * size; restore(); restore() }, false},
		{"some time later", func() { b.completeAt.Store(new(time.Now().Add(-ballastRecheckInterval))) }, true},
		{"still complete", restore, false},
		{"a quota", func() { b.Quota.NoteError(syscall.EDQUOT) }, true},
	} {
		step.do()
		if got := b.NeedsRestore(); got != step.want {
			t.Errorf("%s: NeedsRestore is %v", step.name, got)
		}
	}
}
