package datadir

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/core/service/warning"
	"granary/prod/internal/storage/datadir/fscheck"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
	"granary/prod/internal/system/durable"
)

// A start on a read-only file system or on one without inodes is refused, and succeeds after the remedy.
func TestUnwritableDataDirIsRefused(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts := options(filepath.Join(mount, "data"))
		mustSucceed(t, start(t, opts).StopWithShortTimeout())
		expectRefusal := func(code refusal.Code, remedy string) {
			t.Helper()
			_, err := tryStart(t.Context(), opts)
			if refusal.CodeOf(err) != code || !strings.Contains(fmt.Sprint(err), remedy) {
				t.Fatalf("Start: %v, want %s", err, code)
			}
		}

		runCommand(t, "mount", "-o", "remount,ro", mount)
		expectRefusal(fscheck.CodeDiskReadOnly, "mount it read-write")
		runCommand(t, "mount", "-o", "remount,rw,nr_inodes=400", mount)
		for i := 0; os.WriteFile(filepath.Join(mount, fmt.Sprint(i)), nil, 0o600) == nil; i++ {
		}
		expectRefusal(fscheck.CodeDiskFull, "out of inodes")
		runCommand(t, "mount", "-o", "remount,nr_inodes=4000", mount)
		start(t, opts)
	})
}

// Removing the snapshot on a block disk deletes all of its files, and no others.
func TestDiskSnapshotRemovalSparesForeignFiles(t *testing.T) {
	place := diskSnapshot(t.TempDir())
	kept := map[string]bool{
		"OWNER":                               false,
		"metadata.db":                         false,
		"metadata.db.tmp":                     false,
		"node/node.key":                       false,
		"metadata.db-values/00000000000000a1": false,
		"metadata.db-values/00000000000000a2.tmp": false,
		"metadata.db.bak":                         true,
		"node/.DS_Store":                          true,
		"metadata.db-values/@eaDir/index":         true,
	}
	for name := range kept {
		path := filepath.Join(place.dir(), name)
		mustSucceed(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600))
	}
	mustSucceed(t, place.remove(nil))
	for name, want := range kept {
		if _, err := os.Stat(filepath.Join(place.dir(), name)); (err == nil) != want {
			t.Errorf("%s: %v, want kept: %t", name, err, want)
		}
	}
}

// pretendRootIsOn makes all directories seem to be on one file system, given by its type and its source.
func pretendRootIsOn(t *testing.T, origin string) {
	original := diskfs.MountTable
	t.Cleanup(func() { diskfs.MountTable = original })
	diskfs.MountTable = filepath.Join(t.TempDir(), "mountinfo")
	mustSucceed(t, os.WriteFile(diskfs.MountTable, []byte("1 0 0:1 / / rw - "+origin+" rw\n"), 0o600))
}

func expectFailedStart(t *testing.T, opts NodeOptions, code refusal.Code, text string) {
	t.Helper()
	d, err := tryStart(t.Context(), opts)
	if err == nil {
		d.StopWithShortTimeout()
	}
	if refusal.CodeOf(err) != code || !strings.Contains(err.Error(), text) {
		t.Fatalf("Start: %v, want %s and %q", err, code, text)
	}
}

// A first start refuses the directories whose disk is listed in fstab, but not mounted.
func TestFirstStartNeedsListedMounts(t *testing.T) {
	original := diskfs.Fstab
	t.Cleanup(func() { diskfs.Fstab = original })
	diskfs.Fstab = filepath.Join(t.TempDir(), "fstab")
	bare := filepath.Join(t.TempDir(), "disk 1")
	mustSucceed(t, os.Mkdir(bare, 0o700))
	listed := strings.ReplaceAll(bare, " ", `\040`)
	mustSucceed(t, os.WriteFile(diskfs.Fstab, []byte("UUID=1 "+listed+"/ ext4 nofail 0 2\n"), 0o600))

	asDisk, asBlockDir := options(t.TempDir()), options(t.TempDir())
	asDisk.Config.Data.Disks = []string{filepath.Join(bare, "granary")}
	asBlockDir.Config.Data.BlockDir = bare
	for _, opts := range []NodeOptions{asDisk, asBlockDir, options(filepath.Join(bare, "data"))} {
		expectFailedStart(t, opts, codeDiskMissing, "disk 1, which is not mounted")
	}
	if entries, _ := os.ReadDir(bare); len(entries) > 0 {
		t.Errorf("the refused starts have created %v", entries)
	}

	mounted, err := diskfs.FindMountPoint(bare)
	mustSucceed(t, err)
	harmless := fmt.Sprintf("UUID=0 %s ext4 defaults\n#1 %s xfs rw\n/srv %[2]s none ro,bind\n2 %s xfs rw\n",
		mounted, listed, strings.TrimSuffix(listed, "1"))
	mustSucceed(t, os.WriteFile(diskfs.Fstab, []byte(harmless), 0o600))

	unit := filepath.Join(filepath.Dir(diskfs.Fstab), "systemd/system/local-fs.target.wants/disk.mount")
	mustSucceed(t, os.MkdirAll(filepath.Dir(unit), 0o700), os.WriteFile(unit, []byte("[Mount]\nWhere = "+bare), 0o600))
	expectFailedStart(t, asDisk, codeDiskMissing, "disk 1, which is not mounted")
	mustSucceed(t, os.Remove(unit))
	start(t, asDisk)
}

// A union is refused for as long as it holds no data. Other FUSE file systems are not.
func TestUnionIsRefused(t *testing.T) {
	unjoined := startUnjoined(t)
	mustSucceed(t, unjoined.StopWithShortTimeout())

	pretendRootIsOn(t, "fuse.shfs shfs")
	opts := options(filepath.Join(t.TempDir(), "data"))
	expectFailedStart(t, opts, "file-system-unsupported", "/mnt/disk1")
	if hasAnyEntry(opts.Config.Data.Dir, ".") {
		t.Error("the refused start has created its directory")
	}
	expectFailedStart(t, unjoined.opts, "file-system-unsupported", "is on a union")

	pretendRootIsOn(t, "fuse.grpcfuse grpcfuse")
	expectStatusText(t, start(t, opts), warning.DiskUnion, false)
}

// A node that already has data on a union serves it and warns, but takes no further disk there.
func TestNodeOnUnion(t *testing.T) {
	s := storeOneBlock(t, options(t.TempDir()))
	data := &s.opts.Config.Data
	values := snapshotPath(data.Dir, "2020-01-01T00-00-00.000Z") + "-values"
	mustSucceed(t, os.MkdirAll(values, 0o700))

	pretendRootIsOn(t, "fuse.mergerfs a:b")
	s.run(func(ctx context.Context, d *testNode, c *minio.Client) {
		s.want(ctx, d, c)
		expectStatusText(t, d, warning.DiskUnion, true)
	})
	if !hasAnyEntry(values, ".") {
		t.Error("the value files of a snapshot were deleted, although its other file may be on a missing disk")
	}

	added := t.TempDir()
	data.Disks = []string{filepath.Join(data.Dir, blocksName), added}
	expectFailedStart(t, s.opts, "file-system-unsupported", added)
	if err := runAdopt(s.opts.Config, added); refusal.CodeOf(err) != "file-system-unsupported" {
		t.Errorf("disk adopt: %v", err)
	}
}

// The disk of the union that is missing may be the one with the DISK file.
func TestOfflineDiskOnUnionIsReported(t *testing.T) {
	pretendRootIsOn(t, "ext4 /dev/sda")
	opts, pool := options(t.TempDir()), t.TempDir()
	opts.Config.Data.Disks = []string{t.TempDir(), pool}
	s := storeOneBlock(t, opts)

	mustSucceed(t, os.Remove(filepath.Join(pool, diskName)),
		os.WriteFile(diskfs.MountTable, []byte("2 1 0:2 / "+pool+" rw - fuse.mergerfs a:b rw\n"), 0o600))
	expectStatusText(t, start(t, s.opts), warning.DiskUnion, true)
}

// Only a first start creates the directories of data.disks that lie outside the data directory.
func TestAddedDiskMustExist(t *testing.T) {
	opts, mountPoint := options(t.TempDir()), t.TempDir()
	opts.Config.Data.Disks = []string{filepath.Join(t.TempDir(), "first")}
	s := storeOneBlock(t, opts)

	data, added := &s.opts.Config.Data, filepath.Join(mountPoint, "granary")
	data.Disks = append(data.Disks, filepath.Join(data.Dir, "inside"), added)
	expectFailedStart(t, s.opts, codeDiskMissing, "Mount its disk")
	if err := runConfigCheck(t.Context(), s.opts); refusal.CodeOf(err) != codeDiskMissing {
		t.Errorf("config check: %v", err)
	}
	if err := runAdopt(s.opts.Config, added); refusal.CodeOf(err) != codeDiskMissing {
		t.Errorf("disk adopt: %v", err)
	}

	// A bare mount point exists, but is on the disk around it.
	mustSucceed(t, os.Mkdir(added, 0o700))
	expectFailedStart(t, s.opts, codeDiskMissing, "shares the disk of")
	if err := runAdopt(s.opts.Config, added); refusal.CodeOf(err) != codeDiskMissing {
		t.Errorf("disk adopt of a bare mount point: %v", err)
	}

	allowUnmounted(t, added)
	s.run(s.want)
}

// allowUnmounted lets a node add a block directory that has no disk of its own, and returns that directory.
func allowUnmounted(t *testing.T, dir string) string {
	mustSucceed(t, os.MkdirAll(filepath.Join(dir, diskfs.AllowUnmountedMarker), 0o700))
	return dir
}

func TestDisksInOnePoolAreReported(t *testing.T) {
	pretendRootIsOn(t, "zfs tank/granary")
	opts := options(t.TempDir())
	first, second := t.TempDir(), t.TempDir()
	for suffix, isCountedTwice := range map[string]bool{"": true, "=0": false} {
		opts.Config.Data.Disks = []string{first, second + suffix}
		d := start(t, opts)
		expectStatusText(t, d, warning.DisksSharePool, isCountedTwice)
		mustSucceed(t, d.StopWithShortTimeout())
	}
}

func TestLostFileServerIsNotBlamedOnCable(t *testing.T) {
	opts := Options{Config: options(t.TempDir()).Config}
	for origin, isLocal := range map[string]bool{"ext4 /dev/sda": true, "nfs4 nas:/a": false, "cifs //nas/a": false} {
		pretendRootIsOn(t, origin)
		for _, err := range []error{
			&fs.PathError{Op: "read", Path: filepath.Join(opts.Config.Data.Dir, keyName), Err: syscall.EIO},
			fmt.Errorf("%w: %w", durable.ErrSyncFailed, syscall.EIO),
		} {
			for _, got := range []error{ExplainFailure(opts.Config, err), ExplainStartError(t.Context(), opts, err)} {
				text := got.Error()
				if strings.Contains(text, "cable") != isLocal || strings.Contains(text, "file server") == isLocal {
					t.Errorf("on %s: %s", origin, text)
				}
			}
		}
	}
}

// A log that was absent at one start is kept when it returns, and so are the blocks to which it may refer.
func TestLogThatReturnsIsKept(t *testing.T) {
	d := restartWithEmptyLog(t)
	putInline(t, d, "acknowledged")
	opts := options(filepath.Join(t.TempDir(), "data"))
	data, away := opts.Config.Data.Dir, t.TempDir()
	mustSucceed(t, copyRunningNode(d, data))
	const log = metadataName + "-log1"
	mustSucceed(t, os.Rename(filepath.Join(data, log), filepath.Join(away, log)),
		os.RemoveAll(filepath.Join(data, lastRunName)))
	mustSucceed(t, start(t, opts).StopWithShortTimeout())

	mustSucceed(t, os.Link(filepath.Join(away, log), filepath.Join(data, log)))
	d = start(t, opts)
	kept, _ := filepath.Glob(filepath.Join(data, metadataName+".orphaned-*", log))
	if len(kept) != 1 || !isSameFile(kept[0], filepath.Join(away, log)) {
		t.Fatalf("the log was not kept: %v", kept)
	}
	if !strings.Contains(fmt.Sprint(opts.Log), filepath.Dir(kept[0])) {
		t.Errorf("the node has not reported it:\n%v", opts.Log)
	}
	expectStatusText(t, d, warning.RecoveryHold, true)
}

// An acknowledged block is readable after a power cut has undone its rename.
func TestBlockInTempDirIsKept(t *testing.T) {
	s := storeOneBlock(t, options(t.TempDir()))
	root := filepath.Join(s.opts.Config.Data.Dir, blocksName)
	blocks, err := diskfs.LocateBlocks(root)
	mustSucceed(t, err)
	h := blocks[0].Hash
	stored, err := diskfs.NewBlockReader(root, nil).Read(h)
	temp := filepath.Join(root, "tmp", h.String()+".1")
	mustSucceed(t, err, os.Remove(blocks[0].Path), os.WriteFile(temp, stored, 0o600))
	s.run(s.want)
}
