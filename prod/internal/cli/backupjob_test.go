package cli

import (
	"crypto/rand"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"granary/core/api/admin/statusapi"
)

// TestBackupJobKeepsHistory follows one backup through changes of its retention, and through a recovery.
func TestBackupJobKeepsHistory(t *testing.T) {
	t.Parallel()
	c := startBackupCluster(t, 1, "granary init")
	disk := filepath.Join(c.dir, "disk")
	job := "backup run " + disk

	c.run(0, `(?s)^{\s+"create": {.*"prune": {`, job+" --new --keep 365 --json")
	c.run(0, "Removed 0 runs", job+" --keep 1 --exclude scratch/tmp --reread 7")
	c.expectBackupWarnings("retention")
	c.run(0, "does not keep 1 existing run", "backup retention DIR/disk --keep 1 --keep-monthly 0")
	c.expectBackupWarnings()
	c.run(0, "job last asked for --keep 1 ", "backup retention DIR/disk --keep 2")
	c.run(0, "Removed 0 runs", "backup prune DIR/disk --keep 1")
	c.run(0, "Saved run 3", "backup create DIR/disk") // any prune would now remove run 1
	c.destroy()

	c = startBackupCluster(t, 1, "granary init --from "+disk)
	c.s.nodes[c.s.at].awaitOutput(`(?s)retention is --keep 2 --keep-monthly 0.*--exclude scratch/tmp --reread 7`)
	c.run(ExitFailed, "already has a backup", job+" --new --keep 9")
	c.run(ExitFailed, "another cluster", job+" --keep 9")
	c.run(0, "", "node confirm-recovery")
	c.run(0, "Removed 2 runs, kept 2", job)
	c.expectBackupWarnings()

	// A mistake at a terminal is no failure of the scheduled job. On Linux, /dev/ptmx is a terminal.
	if runtime.GOOS == "linux" {
		c.s.find("unknown flag", "granary "+job+" --mistake </dev/ptmx 2>&1 || true")
		c.expectBackupWarnings()
	}
	c.run(ExitUsage, "unknown flag", job+" --mistake --job=weekly")
	c.s.find("backup job weekly failed", "granary status || true")
}

func TestBackupJobStopsAtSignal(t *testing.T) {
	t.Parallel()
	c := startBackupCluster(t, 1, "granary init")
	c.s.runLines("granary key create main\ngranary bucket create photos --owner main")
	c.connect()
	video := make([]byte, 1<<20)
	rand.Read(video)
	c.send("PUT", "/photos/video", string(video))
	c.run(0, "", "backup run DIR/disk --new")

	// At this rate, the verification of the video lasts until the signal.
	p := c.s.start("exec granary backup run disk --reread 1 --rate 50K")
	c.s.awaitStatus(func(s statusapi.Status) bool { return len(s.Backup.Running) > 0 })
	p.signal(syscall.SIGTERM)
	if code, output := p.awaitExit(); code != ExitFailed || strings.Contains(output, "Removed") {
		t.Errorf("the job exits with %d:\n%s", code, output)
	}
	c.expectBackupWarnings("failed", "job-failed")
}
