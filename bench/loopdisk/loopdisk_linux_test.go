package loopdisk

import (
	"path/filepath"
	"testing"
)

// A power cut must never reach another file system. The test calls only the guard, because a mistake in it would
// otherwise stop this machine.
func TestLoopDiskRejectsOtherFileSystems(t *testing.T) {
	for _, path := range []string{t.TempDir(), "/", "/proc"} {
		d := Disk{Image: filepath.Join(t.TempDir(), "image"), MountPoint: path}
		if root, _, err := d.OpenRoot(); err == nil {
			root.Close()
			t.Errorf("%s passes for the mount point of the image", path)
		}
	}
}
