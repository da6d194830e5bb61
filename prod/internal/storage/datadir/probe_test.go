package datadir

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/refusal"
	"granary/sim/testtier"
)

// runCommand runs a command that must succeed.
func runCommand(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
}

// awaitDiskWarning waits until the node has exactly the given warning about the disk at path, or none if kind is
// empty. The node must then be healthy if, and only if, there is none.
func awaitDiskWarning(ctx context.Context, t *testing.T, d *testNode, path, kind string) {
	t.Helper()
	for {
		var s statusapi.Status
		_, text := get(t, overSocket(d), "http://x/v1/status")
		mustSucceed(t, json.Unmarshal([]byte(text), &s))

		// A disk that has returned is searched before its blocks count again, so health follows the warning later.
		isHealthy := s.Health.State == diagnosis.Healthy
		list := slices.DeleteFunc(s.Warnings, func(w health.Warning) bool { return w.Subject != path })
		if (kind == "" && len(list) == 0 && isHealthy) || (len(list) == 1 && list[0].Kind == kind) {
			if isHealthy != (kind == "") || strings.Contains(list.String(), "other nodes") {
				t.Errorf("the health is %+v with the warning %q", s.Health, list)
			}
			return
		}
		if d.env.Sleep(ctx, 20*time.Millisecond) != nil {
			t.Fatalf("health %+v and warnings %+v, want %q", s.Health, list, kind)
		}
	}
}

// TestOnlyDiskIsLateReadOnlyAndOutOfInodes takes a running node's only block disk through all three states and back.
func TestOnlyDiskIsLateReadOnlyAndOutOfInodes(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		base := t.TempDir()
		path := filepath.Join(base, "disk")
		attach := func(options string) { runCommand(t, "mount", "-o", "bind,"+options, mount, path) }
		mustSucceed(t, os.Mkdir(path, 0o700))
		attach("rw")
		defer runCommand(t, "umount", "-l", path)
		s := &multiDiskStore{t: t, opts: options(filepath.Join(base, "data")), data: make([]byte, 100_000)}
		s.opts.Config.Data.BlockDir, s.opts.Config.Data.Reserve = path, 1<<20
		s.opts.Config.Metadata.DiskSnapshot = false
		rand.Read(s.data)
		s.run(s.put)
		runCommand(t, "umount", path)

		s.run(func(ctx context.Context, d *testNode, c *minio.Client) {
			expectState := func(kind, writeErr string) {
				t.Helper()
				awaitDiskWarning(ctx, t, d, path, kind)
				err := d.disk.Write(ctx, [32]byte{1}, []byte("content"))
				if (err == nil) != (writeErr == "") || !strings.Contains(fmt.Sprint(err), writeErr) {
					t.Errorf("a write with the warning %q: %v, want %q", kind, err, writeErr)
				}
			}
			expectState("disk-failed", "check that it is mounted")
			expectStatusText(t, d, `"requests are failing"`, true)
			if left, err := os.ReadDir(path); err != nil || len(left) > 0 {
				t.Errorf("the bare mount point was written to: %v, %v", left, err)
			}

			attach("ro")
			expectState("disk-read-only", "read-only file system")
			expectStatusText(t, d, `"requests are failing"`, false)
			s.want(ctx, d, c)
			runCommand(t, "mount", "-o", "remount,bind,rw", path)
			expectState("", "")
			runCommand(t, "mount", "-o", "remount,bind,ro", path)
			expectState("disk-read-only", "read-only file system")
			runCommand(t, "umount", "-l", path)
			expectState("disk-failed", "disk")
			attach("rw")
			expectState("", "")

			runCommand(t, "mount", "-o", "remount,nr_inodes=400", mount)
			var err error
			for i := 0; err == nil; i++ {
				err = os.WriteFile(filepath.Join(path, fmt.Sprint("other", i)), nil, 0o600)
			}
			expectState("disk-out-of-inodes", "out of inodes")
			s.want(ctx, d, c)
			runCommand(t, "mount", "-o", "remount,nr_inodes=4000", mount)
			expectState("", "")
		})
	})
}

// A disk is used again even if its absence was so short that only a write has noticed it.
func TestDiskReturnsBetweenProbes(t *testing.T) {
	testtier.SkipSlow(t)
	for _, diskCount := range []int{1, 2} {
		base := t.TempDir()
		path := filepath.Join(base, "disk")
		s := &multiDiskStore{t: t, opts: options(filepath.Join(base, "data")), data: make([]byte, 100_000)}
		s.opts.Config.Data.Disks = []string{path + "=100T", filepath.Join(base, "other") + "=1G"}[:diskCount]
		rand.Read(s.data)
		s.run(func(ctx context.Context, d *testNode, c *minio.Client) {
			s.put(ctx, d, c)
			disk := d.disk.MemberDisks()[0].Disk

			mustSucceed(t, os.Rename(path, path+".away"))
			err := disk.Write(ctx, [32]byte{1}, []byte("content"))
			if hasProbeNoticed := !d.disk.MemberDisks()[0].IsOnline(); !hasProbeNoticed &&
				!errors.Is(err, local.ErrDiskAbsent) {
				t.Errorf("a write to the absent disk returned %v", err)
			}
			_ = d.disk.Write(ctx, [32]byte{1}, []byte("content")) // succeeds only if there is another disk
			mustSucceed(t, os.Rename(path+".away", path))

			awaitDiskWarning(ctx, t, d, path, "")
			s.want(ctx, d, c)
		})
	}
}

// A node without a cluster restarts when a data directory appears at its path, and changes none of its files.
func TestLateDataDir(t *testing.T) {
	testtier.SkipSlow(t)
	base := t.TempDir()
	path, late := filepath.Join(base, "data"), filepath.Join(base, "late")
	opts := options(path)
	opts.Dev, opts.Config.Peers.Listen = false, "127.0.0.1:0"
	d := start(t, opts)

	// The late directory is that of a killed node, whose log has acknowledged writes.
	mustSucceed(t, copyRunningNode(d, late))
	logs, err := filepath.Glob(filepath.Join(late, metadataName+"-log*"))
	mustSucceed(t, err, os.Rename(path, path+".hidden"), os.Rename(late, path))

	if err := d.awaitStop(t); !strings.Contains(fmt.Sprint(err), "asked to restart") {
		t.Errorf("Run: %v, want a restart", err)
	}
	if left, _ := filepath.Glob(filepath.Join(path, metadataName+"-log*")); len(logs) == 0 || len(left) != len(logs) {
		t.Errorf("of the log files %v, %v are left", logs, left)
	}
}

// A node whose directory is unmounted stops, and none of its jobs writes to the bare mount point (invariant 11).
func TestDataDirLeavesItsPath(t *testing.T) {
	for _, isBare := range []bool{true, false} {
		opts := options(filepath.Join(t.TempDir(), "data"))
		d, path := start(t, opts), opts.Config.Data.Dir
		putInline(t, d, "before")
		mustSucceed(t, os.Rename(path, path+".away"))
		if isBare {
			mustSucceed(t, os.Mkdir(path, 0o700))
		}

		_, snapshotErr := d.takeSnapshot(t.Context())
		for name, err := range map[string]error{
			"snapshot": snapshotErr,
			"watcher":  d.watchStore(),
			"level":    d.dir.raiseLevel(1),
			"block":    d.disk.Write(t.Context(), [32]byte{1}, []byte("content")),
		} {
			if err == nil {
				t.Errorf("the %s was written", name)
			}
		}
		if err := d.awaitStop(t); refusal.CodeOf(err) != codeDataDirMissing {
			t.Errorf("the node stops with %v", err)
		}
		if left, _ := listDirPaths(path); len(left) > 0 {
			t.Errorf("the mount point has %v", left)
		}

		mustSucceed(t, os.RemoveAll(path), os.Rename(path+".away", path))
		mustSucceed(t, readInline(t, start(t, opts), "before"))
	}
}

// The snapshot has secrets, and must not be written in the second before the node notices that its disk is gone.
func TestDiskSnapshotSparesBareMountPoint(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d, root := start(t, opts), string(place)
		mustSucceed(t, os.Rename(root, root+".away"), os.Mkdir(root, 0o700), updateDiskSnapshot(t, d, true))
		if left, _ := listDirPaths(root); len(left) > 0 {
			t.Errorf("the mount point has %v", left)
		}
	})
}

// A node starts without a disk whose reads or writes hang, here on a named pipe, and uses it once it responds.
func TestDiskHangsAtStart(t *testing.T) {
	testtier.SkipSlow(t)
	base := t.TempDir()
	path, aside := filepath.Join(base, "disk"), filepath.Join(base, "aside")
	s := &multiDiskStore{t: t, opts: options(filepath.Join(base, "data")), data: make([]byte, 100_000)}
	s.opts.Config.Data.BlockDir, s.opts.Tuning.DiskTimeout = path, 300*time.Millisecond
	s.run(s.put)
	packs, _ := filepath.Glob(filepath.Join(path, "packs", "*.pack"))
	packs = append(packs, filepath.Join(path, "packs", "INDEX")) // is read only after the probe
	for _, file := range append(packs, filepath.Join(path, "DISK"), filepath.Join(path, "tmp/spool.0")) {
		mustSucceed(t, os.WriteFile(aside, nil, 0o600))
		_ = os.Rename(file, aside) // the spool file does not exist
		mustSucceed(t, syscall.Mkfifo(file, 0o600))
		s.run(func(ctx context.Context, d *testNode, c *minio.Client) {
			awaitDiskWarning(ctx, t, d, path, "disk-hung")
			if err := d.node.CheckServing(); !strings.Contains(fmt.Sprint(err), "no block disk responds") {
				t.Errorf("readiness without the only disk: %v", err)
			}
			mustSucceed(t, os.Rename(file, aside+".pipe"), os.Rename(aside, file))
			pipe, err := os.OpenFile(aside+".pipe", os.O_RDWR, 0)
			mustSucceed(t, err, pipe.Close())
			awaitDiskWarning(ctx, t, d, path, "")
			s.want(ctx, d, c)
		})
	}
}

// A disk that went offline after errors returns without a restart, but only if it can be written.
func TestBrokenDiskReturns(t *testing.T) {
	testtier.SkipSlow(t)
	base := t.TempDir()
	path := filepath.Join(base, "disk")
	s := &multiDiskStore{t: t, opts: options(filepath.Join(base, "data")), data: make([]byte, 100_000)}
	s.opts.Config.Data.Disks = []string{path + "=100T", filepath.Join(base, "other") + "=1G"}
	rand.Read(s.data)
	s.run(func(ctx context.Context, d *testNode, c *minio.Client) {
		s.put(ctx, d, c)
		obstacle := filepath.Join(path, "tmp", "spool.0") // the file of the test write
		mustSucceed(t, os.MkdirAll(filepath.Join(obstacle, "entry"), 0o700))
		d.disk.slots[0].opts.Failed(local.ErrDisk)
		awaitDiskWarning(ctx, t, d, path, "disk-failed")

		attempt := &diskSlot{opts: d.disk.slots[0].opts}
		if _, _, err := attempt.reopen(d.env, local.DiskBroken); !strings.Contains(fmt.Sprint(err), "test write") {
			t.Errorf("reopening a disk whose writes fail: %v", err)
		}

		mustSucceed(t, os.RemoveAll(obstacle))
		awaitDiskWarning(ctx, t, d, path, "")
		s.want(ctx, d, c)
	})
}
