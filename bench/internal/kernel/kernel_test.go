//go:build linux

package kernel

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"testing"

	"granary/bench/internal/proctest"
)

// suites are the Debian suites whose kernels are tested. sid is the development version, which has the newest.
var suites = []string{"stable", "sid"}

// cacheDir keeps the guests between runs.
const cacheDir = "bin/kernel"

func TestMain(m *testing.M) { proctest.Main(m) }

func TestSuspend(t *testing.T)  { runOnKernels(t, checkSuspension) }
func TestPause(t *testing.T)    { runOnKernels(t, checkPause) }
func TestUSBExt4(t *testing.T)  { runOnKernels(t, plainExt4.checkUnplugging) }
func TestUSBLVM(t *testing.T)   { runOnKernels(t, ext4OnLVM.checkUnplugging) }
func TestUSBLUKS(t *testing.T)  { runOnKernels(t, ext4OnLUKS.checkUnplugging) }
func TestUSBBtrfs(t *testing.T) { runOnKernels(t, plainBtrfs.checkUnplugging) }
func TestThin(t *testing.T)     { runOnKernels(t, checkFullThinPool) }
func TestSystemd(t *testing.T)  { runOnKernels(t, checkDisksReturnUnderSystemd) }

// runOnKernels runs a scenario in a new guest of each suite, as subtests.
func runOnKernels(test *testing.T, scenario func(*trial)) {
	t := proctest.Start(test)
	skipIfUnsupported(t)
	t.Get(lockCache())
	for _, suite := range suites {
		t.Run(suite, func(t *proctest.T) { scenario(startTrial(t, updateGuest(t, suite))) })
	}
}

func skipIfUnsupported(t *proctest.T) {
	if _, err := exec.LookPath("apt-get"); err != nil || runtime.GOARCH != "amd64" {
		t.Skip("the guests can only be built on Debian for amd64")
	}
	if _, err := os.Stat("/dev/net/tun"); err != nil || os.Geteuid() != 0 {
		t.Skip("the network of the guests needs root and /dev/net/tun")
	}
	for _, program := range []string{qemuProgram, "ip", "mkfs.ext4", "xz"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%v; install qemu-system-x86, iproute2, e2fsprogs and xz-utils", err)
		}
	}
}

// lockCache keeps other runs from rebuilding the guests, until this process ends.
var lockCache = sync.OnceValues(func() (*os.File, error) {
	if err := os.MkdirAll(cacheDir, 0o755); err != nil {
		return nil, err
	}
	dir, err := os.Open(cacheDir)
	if err == nil && syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		err = fmt.Errorf("another run is using %s; wait for it", cacheDir)
	}
	return dir, err
})

// isUpdated holds the suites whose guests this process has brought up to date.
var isUpdated = map[string]bool{}

// updateGuest returns the directory with the results of guest/build.sh.
func updateGuest(t *proctest.T, suite string) string {
	cache := t.Get(filepath.Abs(cacheDir))
	if !isUpdated[suite] {
		t.Log(t.Get(runOnHost(t.Context(), `bench/internal/kernel/guest/build.sh "$@"`, cache, suite)))
		isUpdated[suite] = true
	}
	return filepath.Join(cache, suite)
}

// runOnHost runs a shell script outside the guest, and returns its output.
func runOnHost(ctx context.Context, script string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "sh", slices.Concat([]string{"-ec", script, "sh"}, args)...)
	output, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", script, err, output)
	}
	return string(output), nil
}
