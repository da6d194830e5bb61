package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/durable"
)

// isCached reports whether the first page of a file is in the page cache.
func isCached(t *testing.T, path string) bool {
	t.Helper()
	f, err := os.Open(path)
	mustSucceed(t, err)
	defer f.Close()
	mapped, err := syscall.Mmap(int(f.Fd()), 0, 1, syscall.PROT_READ, syscall.MAP_SHARED)
	mustSucceed(t, err)
	defer syscall.Munmap(mapped)

	var flags byte
	_, _, errno := syscall.Syscall(syscall.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), 1,
		uintptr(unsafe.Pointer(&flags)))
	if errno != 0 {
		t.Fatal(errno)
	}
	return flags&1 != 0
}

// TestOnlyCleanStopKeepsPageCache plants files that no command reads, and which therefore stay out of the page cache
// once they are evicted. They are dirty, so the kernel does not drop them on its own.
func TestOnlyCleanStopKeepsPageCache(t *testing.T) {
	var fs syscall.Statfs_t
	const ext4, xfs = 0xef53, 0x58465342
	if err := syscall.Statfs(t.TempDir(), &fs); err != nil || (fs.Type != ext4 && fs.Type != xfs) {
		t.Skip("only ext4 and XFS are known to show an eviction")
	}

	stop := func(t *testing.T, d *testNode) { mustSucceed(t, d.StopWithShortTimeout()) }
	for name, tt := range map[string]struct {
		end         func(t *testing.T, d *testNode)
		bypassCache bool
		keepsCache  bool
	}{
		"clean stop": {
			end:        stop,
			keepsCache: true,
		},
		"check after a clean stop": {
			end:         stop,
			bypassCache: true,
		},
		"start that failed before it opened the store": {
			end: func(t *testing.T, d *testNode) {
				stop(t, d)
				opts := d.opts
				opts.Config.S3.Listen = "127.0.0.1:no-such-port"
				if _, err := tryStart(t.Context(), opts); err == nil {
					t.Fatal("the node has started")
				}
			},
			keepsCache: true,
		},
		"tolerated failure of a sync": {end: func(t *testing.T, d *testNode) {
			_ = durable.SyncWith(d.dir.path, func() error { return syscall.EIO })
			stop(t, d)
		}},
		"kill after a clean stop": {end: func(t *testing.T, d *testNode) {
			stop(t, d)
			in, err := Inspect(t.Context(), Options{Config: d.opts.Config})
			mustSucceed(t, err)
			mustSucceed(t, in.Close())
		}},
		"clean stop without the block disk after a failed sync": {end: func(t *testing.T, d *testNode) {
			_ = durable.SyncWith(d.dir.path, func() error { return syscall.EIO })
			stop(t, d)
			disk := d.dir.filePath(blocksName)
			mustSucceed(t, os.Rename(disk, disk+".away"))
			stop(t, start(t, d.opts))
			mustSucceed(t, os.Rename(disk+".away", disk))
		}},
		"older version": {end: func(t *testing.T, d *testNode) {
			stop(t, d)
			mustSucceed(t, os.WriteFile(d.dir.filePath(lockName), fmt.Appendln(nil, os.Getpid()), 0o600))
		}},
		"process that could not empty the lock file": {end: func(t *testing.T, d *testNode) {
			stop(t, d)
			mustSucceed(t, os.Chtimes(d.dir.filePath(metadataName), time.Time{}, time.Unix(1, 0)))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			d := start(t, options(t.TempDir()))
			tt.end(t, d)

			disk := d.dir.filePath(blocksName)
			var planted []string
			for _, dir := range []string{
				d.dir.path,
				d.dir.filePath(metadataName + bolt.ValueDirSuffix),
				d.dir.filePath(snapshotsName),
				filepath.Join(disk, "packs"),
				filepath.Dir(diskfs.SnapshotPath(disk)),
			} {
				path := filepath.Join(dir, "planted")
				mustSucceed(t, os.MkdirAll(dir, 0o700), os.WriteFile(path, make([]byte, 4096), 0o600))
				planted = append(planted, path)
			}

			_, err := runOffline(t.Context(), Options{Config: d.opts.Config, BypassCache: tt.bypassCache},
				func(in *Inspection) (*CheckResult, error) { return in.Check(t.Context(), CheckOptions{}) })
			mustSucceed(t, err)
			for _, path := range planted {
				if got := isCached(t, path); got != tt.keepsCache {
					t.Errorf("%s is cached: %v", strings.TrimPrefix(path, d.dir.path), got)
				}
			}
		})
	}
}
