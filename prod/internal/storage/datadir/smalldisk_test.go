package datadir

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/prod/internal/config"
	"granary/prod/internal/storage/diskfs"
	"granary/sim/testtier"
)

// smallDiskSize is the size of the file system of onSmallDisk, in bytes.
const smallDiskSize = 192 << 20

// onSmallDisk calls f with an empty tmpfs. To mount one, it runs the test again in a private namespace.
func onSmallDisk(t *testing.T, f func(dir string)) {
	const variable = "TEST_SMALL_DISK"
	if dir := os.Getenv(variable); dir != "" {
		f(dir)
		return
	}
	testtier.SkipSlow(t)
	dir := t.TempDir()
	mount := fmt.Sprintf(`mount -t tmpfs -o size=%d none "$0" && exec "$@"`, smallDiskSize)
	if out, err := exec.Command("unshare", "-rm", "sh", "-c", mount, dir, "true").CombinedOutput(); err != nil {
		t.Skipf("cannot mount a private file system: %v: %s", err, out)
	}
	cmd := exec.Command("unshare", "-rm", "sh", "-c", mount, dir, os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
}

// TestSnapshotsYieldToWrites fills a disk that has snapshots. By the first 507, they must be gone.
func TestSnapshotsYieldToWrites(t *testing.T) {
	const inline = 30 << 10
	for name, size := range map[string]int64{"inline": inline, "blocks": 4 << 20} {
		t.Run(name, func(t *testing.T) {
			onSmallDisk(t, func(dir string) {
				opts := options(filepath.Join(dir, "data"))
				opts.Config.Data.Reserve = 56 << 20
				d := start(t, opts)
				ctx, client := context.Background(), s3Client(t, d)
				var lastKey string
				put := func(size int64) error {
					content := make([]byte, size)
					rand.Read(content)
					lastKey = rand.Text()
					_, err := client.PutObject(ctx, devBucket, lastKey, bytes.NewReader(content), size,
						minio.PutObjectOptions{DisableContentSha256: true})
					return err
				}

				var err error
				var keys []string
				for i := 0; i < 680 && err == nil; i++ {
					err = put(inline)
					keys = append(keys, lastKey)
				}
				for i := 0; i < 3 && err == nil; i++ {
					err = newTestSnapshotter(d).takeSnapshot(ctx)
				}
				deleteAndCompact(t, d, keys...) // only the snapshots hold the values now
				if held := snapshotBytes(d.dir.path); err != nil || held < smallDiskSize/10 {
					t.Fatalf("only %d bytes of snapshots before the disk is filled: %v", held, err)
				}

				for err == nil {
					err = put(size)
				}
				if held := snapshotBytes(d.dir.path); held > size {
					t.Errorf("snapshots hold %d bytes at the first refusal: %v", held, err)
				}
				if _, status := get(t, overSocket(d), "http://x/v1/status"); !strings.Contains(status,
					"no room for a metadata snapshot") {
					t.Errorf("no warning in the status: %.300s", status)
				}
			})
		})
	}
}

// A new disk makes room for the metadata too, even if its weight would attract no block.
func TestAddDiskToFullNode(t *testing.T) {
	onSmallDisk(t, func(dir string) {
		opts := options(filepath.Join(dir, "data"))
		opts.Config.Data.Reserve = 1 << 20
		d := start(t, opts)
		put := func(size int64) error {
			content := make([]byte, size)
			rand.Read(content)
			_, err := s3Client(t, d).PutObject(t.Context(), devBucket, rand.Text(), bytes.NewReader(content), size,
				minio.PutObjectOptions{DisableContentSha256: true})
			return err
		}
		mustSucceed(t, put(12<<20), d.StopWithShortTimeout())

		_, free, err := diskfs.UsableSpace(dir, -1)
		mustSucceed(t, err)
		opts.Config.Data.Reserve = config.Size(free + 2<<20)
		opts.Config.Data.Disks = []string{d.dir.filePath(blocksName) + "=1000T", allowUnmounted(t, t.TempDir()) + "=1G"}
		d = start(t, opts)
		ctx, cancel := context.WithTimeout(t.Context(), 3*waitMax)
		defer cancel()
		for d.space.Check() != nil || d.snapshots.lacks(4<<20) {
			if d.env.Sleep(ctx, 20*time.Millisecond) != nil {
				t.Fatal("the blocks have not made room")
			}
		}
		mustSucceed(t, put(20<<10), put(12<<20))
		if d.snapshots.lacks(2 << 20) {
			t.Error("new blocks have taken the room")
		}
	})
}

// Scattered deletions relieve a disk that another program has filled, although snapshots link every value file. The
// snapshots stay as long as their deletion would not help.
func TestSnapshotsYieldToCompaction(t *testing.T) {
	onSmallDisk(t, func(dir string) {
		opts := options(filepath.Join(dir, "data"))
		opts.Config.Data.Reserve, opts.Config.Metadata.SnapshotEvery = 56<<20, 0
		d := start(t, opts)
		var deleted []string
		for i := range 150 {
			deleted = append(deleted, fmt.Sprint(i, "a"), fmt.Sprint(i, "b"))
			putInline(t, d, fmt.Sprint(i, "a"), fmt.Sprint(i, "b"), fmt.Sprint(i, "kept"))
		}
		mustSucceed(t, newTestSnapshotter(d).takeSnapshot(t.Context()))
		setDeficit := func(bytes int64) {
			filler := filepath.Join(dir, "filler")
			free, err := d.snapshots.free()
			size := sumFileSizes(filler) + free + d.snapshots.deletableBytes() + bytes
			runCommand(t, "fallocate", "-l", fmt.Sprint(size), filler)
			mustSucceed(t, err, os.Truncate(filler, size))
		}
		expectStall := func(when string, want bool) {
			t.Helper()
			for range 2 {
				mustSucceed(t, d.compactMetadata(t.Context(), func(context.Context, int64) error { return nil }))
			}
			isFull := d.snapshots.lacks(1)
			kept := listSnapshotNames(t, d.dir.path)
			warnings := d.compactionWarnings()
			if isFull != want || len(kept) > 0 != want || len(warnings) > 0 != want {
				t.Errorf("%s: full: %v, snapshots: %v, warnings: %v", when, isFull, kept, warnings)
			}
		}

		links := filepath.Join(dir, "links")
		setDeficit(20 << 20)
		deleteAndCompact(t, d, deleted...)
		expectStall("too little garbage", true)
		runCommand(t, "cp", "-al", d.dir.filePath(snapshotsName), links)
		expectStall("other links", true)
		setDeficit(3 << 20)
		expectStall("enough garbage, but other links", true)
		mustSucceed(t, os.RemoveAll(links))
		expectStall("enough garbage", false)
		mustSucceed(t, readInline(t, d, "0kept"))
	})
}
