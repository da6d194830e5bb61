package cli

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin/statusapi"
)

// allowLocalBackups lets tests keep their backups beside their nodes.
const allowLocalBackups = "GRANARY_BACKUP_ALLOW_LOCAL=1"

// expectBackupWarnings checks the sorted kinds of the warnings about backups, without their common prefix.
func (c backupCluster) expectBackupWarnings(want ...string) {
	c.t.Helper()
	status := c.s.awaitStatus(func(statusapi.Status) bool { return true })
	var got []string
	for _, w := range status.Warnings {
		if kind, ok := strings.CutPrefix(w.Kind, "backup-"); ok {
			got = append(got, kind)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		c.t.Fatalf("want the warnings %q about backups, got:\n%s", want, status.Warnings)
	}
}

func (c backupCluster) awaitBackupReminder() {
	c.t.Helper()
	c.s.awaitStatus(func(s statusapi.Status) bool {
		return strings.Contains(s.Warnings.String(), "no complete backup")
	})
}

// runBackupUnit runs the command of the Debian package's service without systemd.
func (c backupCluster) runBackupUnit(flags string, wantCode int) {
	c.t.Helper()
	unit, err := os.ReadFile("../../package/debian/granary-backup.service")
	c.must(err)
	text := strings.ReplaceAll(string(unit), "\\\n", " ")
	code, output := c.s.start(regexp.MustCompile(`(?m)^ExecStart=(.*)`).FindStringSubmatch(text)[1],
		"GRANARY_BACKUP_DESTINATION="+filepath.Join(c.dir, "disk"), "GRANARY_BACKUP_KEEP=1",
		"GRANARY_BACKUP_FLAGS="+flags, "GRANARY_PASSPHRASE="+c.s.secret).awaitExit()
	if code != wantCode {
		c.t.Fatalf("the unit exits with %d, want %d:\n%s", code, wantCode, output)
	}
}

// TestBackupProblemsReachStatus makes an owner's mistakes one after another, and corrects each.
func TestBackupProblemsReachStatus(t *testing.T) {
	t.Parallel()
	c := startBackupCluster(t, 1, "granary init")
	c.env = slices.DeleteFunc(slices.Clone(c.env), func(v string) bool { return v == allowLocalBackups })
	c.s.runLines("granary key create main\ngranary bucket create photos --owner main")
	c.connect()
	photo := make([]byte, 50_000) // incompressible, so that it reaches the place at which the packs are damaged
	rand.NewChaCha8([32]byte{}).Read(photo)
	c.send("PUT", "/photos/wedding", string(photo))
	c.awaitBackupReminder()

	c.run(ExitFailed, "holds the node's data.*--allow-local", "backup create DIR/disk --new")
	c.run(ExitFailed, "bucket of this cluster", "backup create --new "+c.s3Client("").Endpoint+"/photos/backup")
	c.s.run("test ! -e disk")
	c.runBackupUnit("--mistake", ExitUsage)
	c.expectBackupWarnings("job-failed", "missing")
	c.run(0, "It is complete", "backup create DIR/disk --new --allow-local --reread 0")
	c.expectBackupWarnings("job-failed", "unverified")

	c.s.run("mv disk unmounted")
	if text := c.run(ExitFailed, "mounted", "backup create DIR/disk"); strings.Contains(text, "--new") {
		t.Errorf("advice for a known destination: %s", text)
	}
	c.run(ExitFailed, "", "backup check DIR/disk")
	c.run(ExitFailed, "", "backup prune DIR/disk --keep 1")
	c.expectBackupWarnings("check-failed", "failed", "job-failed", "prune-failed", "unverified")
	c.s.run("mv unmounted disk")
	c.runBackupUnit("", 0)
	c.expectBackupWarnings()
	c.s.find("a round of verification takes 30 runs, about 30 days", "granary status --details || true")

	// Damage that a run can repair ends with that run. Other damage lasts until the affected run is pruned.
	const damagePacks = `for f in disk/p/*/*; do echo rot | dd of="$f" bs=1 seek=999 conv=notrunc; done`
	c.s.run(damagePacks)
	c.run(ExitFailed, "has changed", "backup restore DIR/disk --to DIR/rescued")
	c.expectBackupWarnings("damaged")

	// If a check cannot note the damaged packs, a prune sees nothing wrong, but must not end the warning.
	c.s.run("mkdir disk/granary.suspects.f")
	c.run(ExitFailed, "cannot repair", "backup check DIR/disk")
	c.s.run("rmdir disk/granary.suspects.f")
	c.run(0, "", "backup prune DIR/disk --keep 1")
	c.expectBackupWarnings("damaged")
	c.run(ExitFailed, "has changed", "backup check DIR/disk")
	c.expectBackupWarnings("damaged")
	c.run(0, "Saved run 3", "backup create DIR/disk")
	c.expectBackupWarnings()
	c.s.run(damagePacks)
	c.send("DELETE", "/photos/wedding", "")
	c.run(0, `photos \(kept in run 3\)`, "backup create DIR/disk --reread 1")
	c.expectBackupWarnings("bucket-shrunk", "damaged")
	c.run(0, "Nothing was removed", "backup prune DIR/disk --release 3")
	c.expectBackupWarnings("damaged")
	c.run(0, "Removed 2 runs", "backup prune DIR/disk --keep 1")
	c.expectBackupWarnings()
}
