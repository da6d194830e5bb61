package diskfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// The links and directories imitate sysfs, in which only the drive has a state, and not its partitions.
func TestDeviceState(t *testing.T) {
	for _, c := range []struct{ target, state, want string }{
		{"sda", "running", "<nil>"},
		{"sda/sda1", "running", "<nil>"},
		{"sda", "dead", "device sda is dead"},
		{"sda/sda1", "offline", "device sda1 is offline"},
		{"sdb", "running", "device 8:1 was detached"},
	} {
		dir := t.TempDir()
		link := filepath.Join(dir, "8:1")
		err := errors.Join(os.MkdirAll(dir+"/sda/sda1", 0o700), os.Mkdir(dir+"/sda/device", 0o700),
			os.WriteFile(dir+"/sda/device/state", []byte(c.state+"\n"), 0o600), os.Symlink(c.target, link))
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(blockDevice(link).checkState()); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
