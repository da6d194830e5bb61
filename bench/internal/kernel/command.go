//go:build linux

package kernel

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/internal/harness"
)

// suites are the Debian suites whose kernels are tested. sid is the development version, which has the newest.
var suites = []string{"stable", "sid"}

// scenario is a test that runs in a new guest.
type scenario struct {
	name string
	run  func(*trial)
}

var scenarios = []scenario{
	{"suspend", checkSuspension},
	{"pause", checkPause},
	{"usb-ext4", plainExt4.checkUnplugging},
	{"usb-lvm", ext4OnLVM.checkUnplugging},
	{"usb-luks", ext4OnLUKS.checkUnplugging},
	{"usb-btrfs", plainBtrfs.checkUnplugging},
	{"thin", checkFullThinPool},
	{"systemd", checkDisksReturnUnderSystemd},
}

// options holds the paths that all trials share.
type options struct {
	binary      string
	binaryImage string // a file system that holds the binary
	cacheDir    string
}

// Main runs the kernel subcommand, in the root of a checkout. It continues after a scenario has failed.
func Main(ctx context.Context, h *harness.Harness) error {
	var o options
	h.GranaryFlag(&o.binary)
	h.Flags.StringVar(&o.cacheDir, "cache", "bin/kernel", "`directory` that keeps the guests between runs")
	only := h.Flags.String("only", "", "`regexp` that selects scenarios by their names, such as stable/thin")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	selected, err := selectScenarios(*only)
	if err := errors.Join(err, checkRequirements()); err != nil {
		return err
	}

	if o.cacheDir, err = filepath.Abs(o.cacheDir); err != nil {
		return err
	}
	lock, err := lockCache(o.cacheDir)
	if err != nil {
		return err
	}
	defer lock.Close()

	// The size is constant, because the saved state of a guest includes it.
	const packBinary = `install -D "$1" "$2.d/granary"; mkfs.ext4 -q -O ^has_journal -d "$2.d" "$2" 300M; rm -r "$2.d"`
	o.binaryImage = filepath.Join(h.Dir, "binary.img")
	if _, err := runOnHost(ctx, packBinary, o.binary, o.binaryImage); err != nil {
		return err
	}

	h.KeepOnFailure = true
	return o.runScenarios(ctx, h, selected)
}

// selectScenarios returns, for each suite, the scenarios for which SUITE/NAME matches a regular expression.
func selectScenarios(only string) (map[string][]scenario, error) {
	pattern, err := regexp.Compile(only)
	if err != nil {
		return nil, fmt.Errorf("-only: %w", err)
	}

	selected := map[string][]scenario{}
	var names []string
	for _, suite := range suites {
		for _, s := range scenarios {
			name := suite + "/" + s.name
			names = append(names, name)
			if pattern.MatchString(name) {
				selected[suite] = append(selected[suite], s)
			}
		}
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("-only %s matches none of %s", only, strings.Join(names, ", "))
	}
	return selected, nil
}

// checkRequirements reports everything that this machine lacks.
func checkRequirements() error {
	var errs []error
	if _, err := exec.LookPath("apt-get"); err != nil || runtime.GOARCH != "amd64" {
		errs = append(errs, errors.New("the guests can only be built on Debian for amd64"))
	}
	if _, err := os.Stat("/dev/net/tun"); err != nil || os.Geteuid() != 0 {
		errs = append(errs, errors.New("the network of the guests needs root and /dev/net/tun"))
	}
	for _, tool := range []struct{ program, debianPackage string }{
		{qemuProgram, "qemu-system-x86"},
		{"ip", "iproute2"},
		{"mkfs.ext4", "e2fsprogs"},
		{"xz", "xz-utils"},
	} {
		if _, err := exec.LookPath(tool.program); err != nil {
			errs = append(errs, fmt.Errorf("%s is missing; install the package %s", tool.program, tool.debianPackage))
		}
	}
	return errors.Join(errs...)
}

// lockCache keeps other runs from rebuilding the guests, until the returned file is closed.
func lockCache(path string) (*os.File, error) {
	if err := os.MkdirAll(path, 0o755); err != nil {
		return nil, err
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		dir.Close()
		return nil, fmt.Errorf("another run is using %s; wait for it, or choose another -cache: %w", path, err)
	}
	return dir, nil
}

// runScenarios brings the guests up to date, and prints a line for each scenario.
func (o options) runScenarios(ctx context.Context, h *harness.Harness, selected map[string][]scenario) error {
	var failed []string
	for _, suite := range suites {
		if len(selected[suite]) == 0 {
			continue
		}
		output, err := runOnHost(ctx, `bench/internal/kernel/guest/build.sh "$@"`, o.cacheDir, suite)
		if err != nil {
			return fmt.Errorf("build the guest for Debian %s: %w", suite, err)
		}
		fmt.Print(output)

		for _, s := range selected[suite] {
			name := suite + "/" + s.name
			t := &trial{
				options:  o,
				dir:      filepath.Join(h.Dir, name),
				guestDir: filepath.Join(o.cacheDir, suite),
			}
			fmt.Printf("%-20s", name)
			err := t.run(ctx, s)
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}

			fmt.Printf("Linux %-24s %6v of CPU  ", t.kernelVersion, t.guestCPU.Round(time.Second))
			if err != nil {
				fmt.Printf("FAILED: %v\n", err)
				failed = append(failed, name)
			} else {
				fmt.Println("passed")
			}
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("failed: %s", strings.Join(failed, ", "))
	}
	return nil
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
