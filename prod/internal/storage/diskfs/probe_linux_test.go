package diskfs

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
)

// An I/O error means that the disk is absent only while its DISK file is unreadable too. The test runs again in a
// private namespace, where it covers that file with the unmapped start of its own memory, which yields EIO.
func TestUnreadableDriveIsAbsent(t *testing.T) {
	const variable = "TEST_MAY_MOUNT"
	if os.Getenv(variable) == "" {
		if out, err := exec.Command("unshare", "-rm", "true").CombinedOutput(); err != nil {
			t.Skipf("cannot create a mount namespace: %v: %s", err, out)
		}
		cmd := exec.Command("unshare", "-rm", "env", variable+"=1", os.Args[0], "-test.run=^"+t.Name()+"$")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v:\n%s", err, out)
		}
		return
	}

	m := newMachine(t)
	var syncErr error
	m.opts.Failed = func(cause error) { syncErr = cause }
	m.run(func(_ context.Context, _ rt.Env, opened block.Disk) {
		d, marker := opened.(*Disk), filepath.Join(m.opts.Root, markerName)
		if err := d.classifyReadError(syscall.EIO); errors.Is(err, local.ErrDiskAbsent) {
			t.Errorf("a bad sector is taken for an absent disk: %v", err)
		}

		mustSucceed(t, syscall.Mount("/proc/self/mem", marker, "", syscall.MS_BIND, ""))
		readErr := d.classifyReadError(syscall.EIO)
		_ = d.markFailed(syscall.EIO)
		mustSucceed(t, syscall.Unmount(marker, 0))
		if !errors.Is(readErr, local.ErrDiskAbsent) || !errors.Is(syncErr, local.ErrDiskAbsent) {
			t.Errorf("on a drive that fails all reads, a read returns %v, and a sync %v", readErr, syncErr)
		}
	})
}
