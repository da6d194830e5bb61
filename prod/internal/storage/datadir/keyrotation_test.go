package datadir

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/encryption"
)

func mustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func expectStatusText(t *testing.T, d *testNode, text string, want bool) {
	t.Helper()
	if _, status := get(t, overSocket(d), "http://x/v1/status"); strings.Contains(status, text) != want {
		t.Errorf("the status contains %q: %v, want %v:\n%s", text, !want, want, status)
	}
}

// opensDisk reports whether a master key alone yields the data key of a block disk.
func opensDisk(t *testing.T, master, root string) bool {
	masters, err := encryption.ReadKeyFile(keyFile(t, master))
	mustSucceed(t, err)
	key, err := diskfs.ReadDataKey(root, masters)
	return err == nil && diskfs.Check(diskfs.Options{Root: root, Encryption: key}) == nil
}

// A rotation is reported as finished only once the new master key opens every disk (invariant 8).
func TestKeyRotationWaitsForEveryDisk(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts := options(t.TempDir())
		a := t.TempDir()
		b := filepath.Join(mount, "b")
		opts.Config.Data.Disks = []string{a, b}
		type outcome int
		const (
			wantSilence    outcome = iota
			wantUnfinished         // the status warns, and the newest key does not open disk b
			wantFinished           // the log says that the older keys can be removed
		)
		restart := func(want outcome, keys ...string) {
			t.Helper()
			wantLog := want == wantFinished
			wantWarning := want == wantUnfinished
			opts.Log, opts.Config.Encryption.KeyFile = &logBuffer{}, keyFile(t, keys...)
			d := start(t, opts)
			defer d.StopWithShortTimeout()
			expectStatusText(t, d, "key rotation is not finished", wantWarning)
			if strings.Contains(fmt.Sprint(opts.Log), "older keys can be removed") != wantLog {
				t.Errorf("want the end of the rotation in the log: %v\n%v", wantLog, opts.Log)
			}
			if !opensDisk(t, keys[0], a) || opensDisk(t, keys[0], b) == wantWarning {
				t.Errorf("the newest key opens a: %v, b: %v", opensDisk(t, keys[0], a), opensDisk(t, keys[0], b))
			}
		}
		remount := func(options string) {
			out, err := exec.Command("mount", "-t", "tmpfs", "-o", "remount,"+options, "none", mount).CombinedOutput()
			if err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}
		first, second := encryption.GenerateMasterKey(), encryption.GenerateMasterKey()
		restart(wantSilence, first)
		const futureLine = "color dark blue\n"
		marker, err := os.ReadFile(filepath.Join(b, "DISK"))
		mustSucceed(t, err, os.WriteFile(filepath.Join(b, "DISK"), append(marker, futureLine...), 0o600))

		// Disk b cannot take the new key while it is read-only or full.
		remount("ro")
		restart(wantUnfinished, second, first)
		remount("rw,size=1") // the DISK file takes the only page
		restart(wantUnfinished, second, first)
		restart(wantUnfinished, second)
		remount("size=1m")
		restart(wantFinished, second, first)
		if opensDisk(t, first, a) || opensDisk(t, first, b) {
			t.Error("the old key still opens a disk")
		}

		// An absent disk catches up even if it returns after its master key was discarded.
		mustSucceed(t, os.Rename(b, b+".absent"))
		restart(wantUnfinished, first, second)
		mustSucceed(t, os.Rename(b+".absent", b))
		restart(wantSilence, first)
		if marker, _ = os.ReadFile(filepath.Join(b, "DISK")); !strings.HasSuffix(string(marker), futureLine) {
			t.Errorf("the unknown line is lost: %q", marker)
		}
	})
}

// After a rotation, no file has the data key under the old master key, not even the damaged copy that a repair keeps.
func TestKeyRotationLeavesNoOldWrapping(t *testing.T) {
	for _, isDamaged := range []bool{false, true} {
		opts := options(t.TempDir())
		restart := func(keys ...string) *testNode {
			opts.Config.Encryption.KeyFile = keyFile(t, keys...)
			d := start(t, opts)
			mustSucceed(t, d.StopWithShortTimeout())
			return d
		}
		first, second := encryption.GenerateMasterKey(), encryption.GenerateMasterKey()
		dir := restart(first).dir
		if isDamaged {
			mustSucceed(t, writeDurable(dir.filePath(dataKeyName), "x"+encodeDataKey(dir.wrappedKey)))
		}

		restart(second, first)
		old := map[string][]byte{"old wrapping": fmt.Appendf(nil, "%x", dir.wrappedKey)}
		if found := findPlaintextSecrets(t, dir.path, old); len(found) > 0 {
			t.Errorf("damaged: %v: %v", isDamaged, found)
		}
	}
}
