package daemon

import (
	"path/filepath"
	"syscall"
	"testing"

	"granary/prod/internal/storage/refusal"
	"granary/prod/internal/system/durable"
)

// A supervisor must not restart a node whose sync has failed, and neither must a restart that an operator requested.
func TestFailedSyncIsFatalDuringStopAndStart(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Metadata.Fsync = true
	opts.Exit = func(int) {}
	d := start(t, opts)

	defer durable.Intercept(func(op durable.Op, perform func() error) error {
		err := perform()
		if op.Path == filepath.Join(opts.Config.Data.Dir, "metadata.db") {
			return syscall.EIO
		}
		return err
	})()

	d.requestStop(ErrRestart)
	if err := d.Run(t.Context()); !IsFatal(err) {
		t.Errorf("stop: %v", err)
	}
	if _, err := Start(t.Context(), opts); !IsFatal(err) || refusal.CodeOf(err) != "disk-write-failed" {
		t.Errorf("start: %v", err)
	}
}
