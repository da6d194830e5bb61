package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"granary/prod/internal/system/durable"
)

// A restart after sleep vouches for the page cache only if every sync is known to have succeeded.
func TestRestartAfterSleepVouchesForPageCache(t *testing.T) {
	opts := options(t.TempDir())
	opts.Dev = false // a node without a cluster makes no syncs of its own
	opts.Config.Peers.Listen = "127.0.0.1:0"
	d := start(t, opts)

	lock := filepath.Join(opts.Config.Data.Dir, "LOCK")
	expectEvidence := func(situation string, want bool) {
		t.Helper()
		d.vouchForPageCache(time.Hour)()
		content, err := os.ReadFile(lock)
		if err := errors.Join(err, os.Truncate(lock, 0)); err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(string(content), "stopped cleanly"); got != want {
			t.Errorf("%s: the lock file contains %q", situation, content)
		}
	}

	expectEvidence("without a sync", true)
	_ = durable.SyncWith(lock, func() error {
		expectEvidence("during a sync", false)
		return syscall.EIO
	})
	expectEvidence("after a failed sync", false)
}
