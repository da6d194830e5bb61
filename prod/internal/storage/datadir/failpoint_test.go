//go:build failpoints

package datadir

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/minio/minio-go/v7"
	"github.com/pingcap/failpoint"

	"granary/prod/internal/system/encryption"
)

const prefix = "datadir/"

func enable(t *testing.T, name string) (off func()) {
	t.Helper()
	if err := failpoint.Enable(prefix+name, `1*return("here")`); err != nil {
		t.Fatal(err)
	}
	return func() { failpoint.Disable(prefix + name) }
}

// TestInterruptedRestore interrupts a restore at every failpoint. Either the old or the restored store must
// remain intact.
func TestInterruptedRestore(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	data, ctx := opts.Config.Data.Dir, context.Background()
	d := start(t, opts)
	putInline(t, d, "large")
	if err := newTestSnapshotter(d).takeSnapshot(ctx); err != nil {
		t.Fatal(err)
	}
	putInline(t, d, "large") // the two stores have different value files
	if _, err := s3Client(t, d).PutObject(ctx, devBucket, "b", strings.NewReader("b"), 1,
		minio.PutObjectOptions{}); err != nil {
		t.Fatal(err)
	}
	d.StopWithShortTimeout()
	name := listSnapshotNames(t, data)[0]
	points := map[string]string{
		"restore-ready":   "b",
		"restore-kept":    "b",
		"restore-values":  "b",
		"restore-renamed": "",
	}
	for point, want := range points {
		off := enable(t, point)
		if _, err := runRestore(ctx, opts.Config, name); err == nil || !strings.Contains(err.Error(), "here") {
			t.Errorf("%s: %v", point, err)
		}
		off()
		if faults := faultsOf(t, opts.Config); len(faults) > 0 {
			t.Errorf("%s: %q", point, faults)
		}
		d := start(t, opts)
		if found := findStoredKeys(t, d, "b"); found != want {
			t.Errorf("%s: there is %q, want %q", point, found, want)
		}
		d.StopWithShortTimeout()
		if want == "" {
			kept := listSnapshotNames(t, data)
			if _, err := runRestore(ctx, opts.Config, kept[len(kept)-1]); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestInterruptedSnapshot interrupts a snapshot at every failpoint. Every snapshot listed afterwards must be
// complete.
func TestInterruptedSnapshot(t *testing.T) {
	d := start(t, options(filepath.Join(t.TempDir(), "data")))
	putInline(t, d, "large")
	s := newTestSnapshotter(d)
	s.keep = 1
	for _, point := range []string{"snapshot-linked", "snapshot-written", "snapshot-synced", "snapshot-renamed",
		"snapshot-unlisted"} {
		off := enable(t, point)
		if err := s.takeSnapshot(context.Background()); err == nil || !strings.Contains(err.Error(), "here") {
			t.Errorf("%s: %v", point, err)
		}
		off()
		for _, name := range listSnapshotNames(t, d.dir.path) {
			path := filepath.Join(d.dir.path, snapshotsName, name+snapshotSuffix)
			if lost, err := d.dir.verifySnapshot(context.Background(), d.env, path); err != nil || lost > 0 {
				t.Errorf("%s: %s: %v", point, name, err)
			}
		}
	}
	err := removeSnapshotLeftovers(d.dir.path, d.hold)
	if left, _ := listDirPaths(d.dir.filePath(snapshotsName)); err != nil || len(left) != 2 {
		t.Errorf("%v, %v; want the file and the value directory of the last snapshot", left, err)
	}
}

// TestInterruptedKeyRotation interrupts a master key rotation at every failpoint. The directory must then
// open with either the old or the new key, and always with both.
func TestInterruptedKeyRotation(t *testing.T) {
	for point, opens := range map[string]int{"file-created": 0, "file-synced": 0, "file-renamed": 1} {
		keys := []string{encryption.GenerateMasterKey(), encryption.GenerateMasterKey()} // old, new
		opts := options(filepath.Join(t.TempDir(), "data"))
		opts.Config.Encryption.KeyFile = keyFile(t, keys[0])
		start(t, opts).StopWithShortTimeout()
		both := keyFile(t, keys[1], keys[0])
		opts.Config.Encryption.KeyFile = both
		off := enable(t, point)
		if d, err := tryStart(t.Context(), opts); err == nil || !strings.Contains(err.Error(), "here") {
			t.Errorf("%s: %v, %v", point, d, err)
		}
		off()
		for i, key := range keys {
			opts.Config.Encryption.KeyFile = keyFile(t, key)
			found, err := runCheck(t.Context(), opts.Config, CheckOptions{})
			if (err == nil && found.Faulty == 0) != (i == opens) { // the disk's copy may still fit the other key
				t.Errorf("%s: with key %d alone: %v", point, i, err)
			}
		}
		opts.Config.Encryption.KeyFile = both
		start(t, opts).StopWithShortTimeout()
	}
}

// A rotation that stops at one of two disks leaves both readable, and the next start completes it.
func TestInterruptedDiskKeyRotation(t *testing.T) {
	opts, key := options(t.TempDir()), encryption.GenerateMasterKey()
	opts.Config.Data.Disks, opts.Config.Encryption.KeyFile = []string{t.TempDir(), t.TempDir()}, keyFile(t, key)
	start(t, opts).StopWithShortTimeout()
	for _, step := range []string{"created", "synced", "renamed"} {
		old := key
		key = encryption.GenerateMasterKey()
		opts.Config.Encryption.KeyFile = keyFile(t, key, old)
		mustSucceed(t, failpoint.Enable("diskfs/marker-"+step, `1*return("EIO")`))
		for _, interrupted := range []bool{true, false} {
			d := start(t, opts)
			expectStatusText(t, d, "key rotation is not finished", interrupted)
			d.StopWithShortTimeout()
			for _, root := range opts.Config.Data.Disks {
				if !opensDisk(t, key, root) && !(interrupted && opensDisk(t, old, root)) {
					t.Errorf("%s, interrupted %v: cannot open %s", step, interrupted, root)
				}
			}
		}
	}
}

// An interruption on either side of the rename leaves a complete disk snapshot.
func TestInterruptedDiskSnapshot(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		for _, point := range []string{"disk-snapshot-verified", "disk-snapshot-renamed"} {
			putInline(t, d, "key")
			mustSucceed(t, updateDiskSnapshot(t, d, true))
			putInline(t, d, "key") // the two snapshots have different value files
			off := enable(t, point)
			if err := updateDiskSnapshot(t, d, true); err == nil || !strings.Contains(err.Error(), "here") {
				t.Errorf("%s: %v", point, err)
			}
			off()
			expectIntactSnapshot(t, d, place)
		}
	})
}

// RunCLI runs a command of granary and returns its output. commands_test.go sets it; see StartDaemon.
var RunCLI func(ctx context.Context, env, args []string) string

// Every command is stopped as its inspection returns, in directories that it would otherwise change. It must have come
// that far, and have written nothing but the lock file and the probe of a disk (invariant 1).
func TestNoCommandWritesBeforeInspection(t *testing.T) {
	root := t.TempDir()
	data, disk := filepath.Join(root, "data"), filepath.Join(root, "disk")
	opts := options(data)
	opts.Config.Data.BlockDir, opts.Config.Encryption.KeyFile = disk, keyFile(t, encryption.GenerateMasterKey())
	d := start(t, opts)
	w := diskSnapshotWriter{
		diskSnapshotter: d.disk.snapshotter.Load(),
		ctx:             t.Context(),
		sizes:           map[string]int64{},
		target:          diskSnapshot(disk),
	}
	mustSucceed(t, w.writeSnapshot(), d.StopWithShortTimeout(), d.hold.begin(nil, true))

	env := []string{"GRANARY_DATA_DIR=" + data, "GRANARY_DATA_BLOCK_DIR=" + disk, "GRANARY_S3_LISTEN=127.0.0.1:0",
		"GRANARY_ENCRYPTION_KEY_FILE=" + opts.Config.Encryption.KeyFile}
	commands := []string{"server", "server --dev", "check", "config check", "node reset --yes",
		"snapshot release --yes", "disk adopt --yes " + disk, "disk forget --yes " + disk,
		"snapshot restore " + listDiskSnapshots(opts.Config.Data)[0].Name}
	describeFiles := func() map[string]string {
		files := map[string]string{}
		mustSucceed(t, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
			// The probe for a hung disk changes the time of its directory. A file that it left there would be noticed.
			if err == nil && path != filepath.Join(data, lockName) && path != filepath.Join(disk, "tmp") {
				files[path] = fmt.Sprint(info.Mode(), info.Size(), info.ModTime())
			}
			return err
		}))
		return files
	}
	expectNoWrites := func(state string, others ...string) {
		before := describeFiles()
		for _, command := range slices.Concat(commands, others) {
			// Every inspection fails, because init makes two. The timeout ends a command that becomes a server.
			mustSucceed(t, failpoint.Enable(prefix+"inspected", `return("here")`))
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			out := RunCLI(ctx, env, strings.Fields(command))
			cancel()
			mustSucceed(t, failpoint.Disable(prefix+"inspected"))
			if !strings.Contains(out, "datadir/inspected: here") {
				t.Errorf("%s: granary %s has not inspected it: %s", state, command, out)
			}
			if diff := cmp.Diff(before, describeFiles()); diff != "" {
				t.Fatalf("%s: granary %s has written:\n%s", state, command, diff)
			}
		}
	}

	mustSucceed(t, os.Chmod(data, 0o755), os.Remove(d.dir.filePath(formatName)), os.Remove(d.dir.filePath(keyName)),
		os.Remove(d.dir.filePath(dataKeyName)), os.WriteFile(d.dir.filePath(restoredName), nil, 0o600))
	expectNoWrites("a directory that needs repairs",
		"salvage "+data+" --key-file "+opts.Config.Encryption.KeyFile+" --to "+filepath.Join(root, "salvaged"))
	mustSucceed(t, os.RemoveAll(data))
	expectNoWrites("a lost directory", "init --replicas 1 --zone a")
	mustSucceed(t, os.RemoveAll(disk), os.Mkdir(data, 0o755))
	expectNoWrites("a new directory", "init --replicas 1 --zone a")
}
