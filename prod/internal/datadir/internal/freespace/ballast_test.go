package freespace

import (
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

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
	for _, step := range []struct {
		name string
		free int64
		do   func()
		want bool
	}{
		{name: "a full disk without a ballast", free: 0, do: b.ReleaseIfDiskFull, want: false},
		{name: "little room", free: 2 * size, do: b.CreateIfRoom, want: false},
		{name: "an interrupted creation", free: 0, do: func() { os.WriteFile(path, []byte("x"), 0o600) }, want: false},
		{name: "enough room", free: 3 * size, do: b.CreateIfRoom, want: true},
		{name: "a start with room", free: size, do: b.ReleaseIfDiskFull, want: true},
		{name: "a disk that fills up while the node runs", free: 0, do: b.CreateIfRoom, want: true},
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
