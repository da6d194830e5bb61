package diskfs

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// The links and directories imitate sysfs, in which only the drive has a state, and not its partitions. The drive sdb
// has been unplugged.
func TestDeviceState(t *testing.T) {
	dir := t.TempDir()
	for _, file := range []string{"sda/device/state", "sda/sda1/partition", "raid/raidp1/partition"} {
		path := filepath.Join(dir, file)
		mustSucceed(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600))
	}
	for list, targets := range map[string][]string{
		"luks/slaves":    {"sda/sda1"},
		"lvm/slaves":     {"luks"},
		"data/slaves":    {"sdb"},
		"meta/slaves":    {"sdb"},
		"thin/slaves":    {"data", "meta"},
		"raid/slaves":    {"sda", "sdb"},
		"btrfs1/devices": {"luks"},
		"btrfs2/devices": {"sdb"},
	} {
		for _, target := range targets {
			link := filepath.Join(dir, list, filepath.Base(target))
			mustSucceed(t, os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink("../../"+target, link))
		}
	}

	for _, c := range []struct{ target, stateOfSDA, want string }{
		{"sda", "running", "<nil>"},
		{"sda/sda1", "running", "<nil>"},
		{"sda", "dead", "device sda is dead"},
		{"sda/sda1", "offline", "device sda1 is offline"},
		{"sdb", "running", "device 8:1 was detached"},
		{"lvm", "running", "<nil>"},
		{"lvm", "offline", "device sda1 is offline"},
		{"thin", "running", "device sdb was detached"},
		{"raid/raidp1", "running", "<nil>"},
		{"raid/raidp1", "dead", "device sdb was detached"},
		{"btrfs1", "running", "<nil>"},
		{"btrfs1", "offline", "device sda1 is offline"},
		{"btrfs2", "running", "device sdb was detached"},
	} {
		link := filepath.Join(dir, "8:1")
		mustSucceed(t, os.RemoveAll(link), os.Symlink(c.target, link),
			os.WriteFile(dir+"/sda/device/state", []byte(c.stateOfSDA+"\n"), 0o600))
		if got := fmt.Sprint(blockDevice(link).checkState()); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
