package daemon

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
	b, free := newBallast(t.TempDir(), log), int64(0)
	b.space = func() (int64, int64, error) { return 8 * size, free, nil }
	path := filepath.Join(b.dir, ballastName)
	for _, step := range []struct {
		name string
		free int64
		do   func()
		want bool
	}{
		{"a full disk without a ballast", 0, b.releaseIfDiskFull, false},
		{"little room", 2 * size, b.createIfRoom, false},
		{"an interrupted creation", 0, func() { os.WriteFile(path, []byte("x"), 0o600) }, false},
		{"enough room", 3 * size, b.createIfRoom, true},
		{"a start with room", size, b.releaseIfDiskFull, true},
		{"a disk that fills up while the node runs", 0, b.createIfRoom, true},
		{"a start on a full disk", 0, b.releaseIfDiskFull, false},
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
