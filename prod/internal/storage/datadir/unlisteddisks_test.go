package datadir

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/service/health"
	"granary/prod/internal/config"
	"granary/sim/testtier"
)

// storeOneBlock runs a node once, and gives it an object with one block.
func storeOneBlock(t *testing.T, opts NodeOptions) *multiDiskStore {
	testtier.SkipSlow(t)
	s := &multiDiskStore{t: t, opts: opts, data: make([]byte, 100_000)}
	s.run(func(ctx context.Context, d *testNode, c *minio.Client) {
		s.put(ctx, d, c)
		mustSucceed(t, d.watchStore())
	})
	return s
}

// Each change of the settings leaves out the disk with the node's blocks (invariant 10).
func TestUnlistedDiskWithBlocks(t *testing.T) {
	inside := func(*config.Data, string) {}
	blockDir := func(c *config.Data, path string) { c.BlockDir = path }
	disks := func(c *config.Data, path string) { c.Disks = []string{path} }
	for name, tt := range map[string]struct{ before, after func(*config.Data, string) }{
		"from the default to disks":     {before: inside, after: disks},
		"from the default to block_dir": {before: inside, after: blockDir},
		"from block_dir to disks":       {before: blockDir, after: disks},
		"from block_dir to the default": {before: blockDir, after: inside},
		"another entry of disks":        {before: disks, after: disks},
	} {
		t.Run(name, func(t *testing.T) {
			before := options(t.TempDir())
			after := before
			tt.before(&before.Config.Data, t.TempDir())
			tt.after(&after.Config.Data, allowUnmounted(t, t.TempDir()))
			s, old := storeOneBlock(t, before), listBlockDirs(before.Config.Data)[0]

			advice := expectRefusal(t, after, codeDiskUnlisted)
			if err := runConfigCheck(t.Context(), after); !strings.Contains(advice, old) || fmt.Sprint(err) != advice {
				t.Errorf("start: %s\nconfig check: %v", advice, err)
			}
			s.run(s.want)

			followAdvice(t, after, advice)
			mustSucceed(t, start(t, after).StopWithShortTimeout())
			if countFiles(t, old) != 1 {
				t.Error("the former disk has lost its block")
			}
		})
	}
}

// Without evidence of blocks on it, an unlisted disk prevents no start. The node names it if blocks are missing.
func TestUnlistedDiskIsAbsent(t *testing.T) {
	opts := options(t.TempDir())
	old := filepath.Join(t.TempDir(), "old")
	next := allowUnmounted(t, t.TempDir())
	opts.Config.Data.BlockDir = old
	s := storeOneBlock(t, opts)
	s.opts.Config.Data.BlockDir, s.opts.Config.Data.Disks = "", []string{next}
	mustSucceed(t, os.Rename(old, old+".away"))
	s.run(func(ctx context.Context, d *testNode, _ *minio.Client) {
		if !strings.Contains(fmt.Sprint(d.opts.Log), old) {
			t.Error("the log does not name the disk")
		}
		for !slices.ContainsFunc(d.describe(ctx).Warnings, func(w health.Warning) bool { return w.Subject == old }) {
			mustSucceed(t, d.env.Sleep(ctx, 20*time.Millisecond))
		}
	})

	mustSucceed(t, os.Rename(old+".away", old))
	expectRefusal(t, s.opts, codeDiskUnlisted)
	s.opts.Config.Data.Disks = []string{next, old}
	s.run(s.want)
}

func TestUnlistedDiskIsDrained(t *testing.T) {
	s, next := storeOneBlock(t, options(t.TempDir())), allowUnmounted(t, t.TempDir())
	s.opts.Config.Data.Disks = []string{next, singleDiskPath(s.opts.Config.Data) + "=0"}
	s.run(func(ctx context.Context, d *testNode, _ *minio.Client) { s.settle(ctx, d) })
	s.opts.Config.Data.Disks = []string{next}
	s.run(s.want)
}

// A copy that was left behind by a move of the blocks does not keep the node from waiting for their new disk.
func TestLateDiskWithOldCopy(t *testing.T) {
	s := storeOneBlock(t, options(t.TempDir()))
	moved := filepath.Join(t.TempDir(), "moved")
	runCommand(t, "cp", "-a", singleDiskPath(s.opts.Config.Data), moved)
	s.opts.Config.Data.BlockDir = moved
	s.run(s.want)
	mustSucceed(t, os.Rename(moved, moved+".late"))
	s.run(func(_ context.Context, d *testNode, _ *minio.Client) { expectStatusText(t, d, "disk-failed", true) })
}

// A start that does not find the disk must not forget where it was.
func TestLateDiskIsUnlisted(t *testing.T) {
	opts, old := options(t.TempDir()), filepath.Join(t.TempDir(), "old")
	opts.Config.Data.BlockDir = old
	s := storeOneBlock(t, opts)
	s.opts.Config.Data.BlockDir = t.TempDir()
	mustSucceed(t, os.Rename(old, old+".late"))
	s.run(func(_ context.Context, d *testNode, _ *minio.Client) { mustSucceed(t, d.watchStore()) })

	mustSucceed(t, os.Rename(old+".late", old))
	if advice := expectRefusal(t, s.opts, codeDiskUnlisted); !strings.Contains(advice, old) {
		t.Errorf("the refusal does not name the disk: %s", advice)
	}
}
