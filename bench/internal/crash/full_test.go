package crash

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
)

// The size of the disk under test, and its reserve for metadata and deletions.
const (
	diskSize       = "192m"
	diskLarger     = "384m"
	diskReserve    = "64Mi"
	fillSize       = 1 << 20  // size of large objects
	smallSize      = 20 << 10 // size of small objects, which are stored inline in the metadata
	maxFillObjects = 400      // more objects than the disk holds
	// spaceNoticeTime is the time allowed for noticing new space. A node reuses each measurement for 200 ms.
	spaceNoticeTime = time.Second
	// reclaimTimeout is the time allowed for freeing the space of deleted objects after granary gc.
	reclaimTimeout = 10 * time.Minute
)

// fullBucket is the first bucket of a --dev store.
const fullBucket = "demo"

// fullDiskTest is a single node on a tmpfs.
type fullDiskTest struct {
	*proctest.T
	node   *cluster.Node
	client *minio.Core
}

// TestFull fills the disk of a node. Large and small writes must then be rejected with an error that names the cause,
// while reads, listings and deletions keep working, also after a kill and with the reserve used up. Writes must succeed
// again once the disk is enlarged, and once the space of deleted objects has been reclaimed.
func TestFull(test *testing.T) {
	t := &fullDiskTest{T: proctest.Start(test)}
	if os.Getuid() != 0 {
		t.Skip("mounting a tmpfs needs root")
	}
	opts := t.Options("GRANARY_DATA_RESERVE=" + diskReserve)
	t.runProgram("mount", "-t", "tmpfs", "-o", "size="+diskSize, "granary-full", opts.Folder)
	// The unmount is lazy because the node's log stays open; see cluster.OpenLog.
	t.Cleanup(func() { t.runProgram("umount", "--lazy", opts.Folder) })
	c := t.StartDev(opts)
	t.node, t.client = c.Nodes[0], t.Get(c.S3Client(0))

	large, small := t.fillDisk("large", fillSize), t.fillDisk("small", smallSize)
	t.Logf("a disk of %s with a reserve of %s is full after %d objects of 1 MiB and %d of 20 KiB", diskSize,
		diskReserve, large, small)
	if status := t.Command(t.node, "status"); !strings.Contains(status, "disk is full") {
		t.Errorf("granary status does not report the full disk:\n%s", status)
	}
	t.checkReadsAndDeletes(large)

	t.Log("after a kill, the node starts on a disk without a free byte, and serves reads and deletions")
	t.Must(t.node.Kill(t.Context()))
	filler := filepath.Join(opts.Folder, "filler")
	t.useUpFreeSpace(filler)
	t.Command(t.node, "check", "--blocks")
	t.Get(t.node.Restart(t.Context()))
	t.checkReadsAndDeletes(large - 1)

	t.Log("the disk is enlarged")
	t.Must(os.Remove(filler))
	t.runProgram("mount", "-o", "remount,size="+diskLarger, opts.Folder)
	for _, size := range []int64{fillSize, smallSize} {
		what := content.Content{ID: maxFillObjects + 1, Size: size}
		if !t.tryPut("with more room", what) {
			t.Sleep(spaceNoticeTime)
			if !t.tryPut("with more room", what) {
				t.Fatal("the disk is still full")
			}
		}
	}
	t.runProgram("mount", "-o", "remount,size="+diskSize, opts.Folder)
	t.reclaimSpace(large)
}

func (t *fullDiskTest) runProgram(program string, args ...string) {
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v: %s", program, args, err, out)
	}
}

// useUpFreeSpace writes to a new file until its file system has no free byte, as another program might.
func (t *fullDiskTest) useUpFreeSpace(path string) {
	f := t.Get(os.Create(path))
	defer f.Close()
	var err error
	for chunk := make([]byte, fillSize); !errors.Is(err, syscall.ENOSPC); _, err = f.Write(chunk) {
		t.Must(err)
	}
}

// reclaimSpace recovers from a full disk as docs/how-to/disk-space.md describes: it deletes objects and reclaims
// their space immediately. Two thirds of them must then fit again, which is far more than the released ballast
// alone makes room for.
func (t *fullDiskTest) reclaimSpace(large int) {
	for i := range large {
		t.Must(t.client.RemoveObject(t.Context(), fullBucket, fmt.Sprint("large/", i), minio.RemoveObjectOptions{}))
	}
	t.Command(t.node, "gc", "--now", "--yes")
	began := time.Now()
	for i := range large * 2 / 3 {
		for !t.tryPut(fmt.Sprint("again/", i), content.Content{ID: uint64(maxFillObjects + 2 + i), Size: fillSize}) {
			if time.Since(began) > reclaimTimeout {
				t.Fatalf("only %d MiB fit %v after all large objects were deleted", i, reclaimTimeout)
			}
			t.Sleep(time.Second)
		}
	}
	t.Logf("%d MiB fit again %.0f s after granary gc --now", large*2/3, time.Since(began).Seconds())
}

// tryPut returns false if a write was refused because the disk is full. Any other error ends the test.
func (t *fullDiskTest) tryPut(key string, what content.Content) bool {
	t.Helper()
	_, err := t.client.PutObject(t.Context(), fullBucket, key, what.Reader(), what.Size, "", "",
		minio.PutObjectOptions{})
	if e := minio.ToErrorResponse(err); e.Code == "InsufficientStorage" && strings.Contains(e.Message, "disk full") {
		return false
	}
	t.Must(wrapError("PUT", key, err))
	return true
}

// fillDisk writes objects of one size until the disk is full, and returns their number.
func (t *fullDiskTest) fillDisk(prefix string, size int64) (n int) {
	for t.tryPut(fmt.Sprintf("%s/%d", prefix, n), content.Content{ID: uint64(n + 1), Size: size}) {
		if n++; n == maxFillObjects {
			t.Fatalf("%d objects of %d bytes fit, which is more than the disk holds", n, size)
		}
	}
	return n
}

// checkReadsAndDeletes reads all large objects, deletes the last one, and checks that a listing reflects the
// deletion.
func (t *fullDiskTest) checkReadsAndDeletes(large int) {
	for i := range large {
		key := fmt.Sprint("large/", i)
		body, _, _, err := t.client.GetObject(t.Context(), fullBucket, key, minio.GetObjectOptions{})
		if got := t.Get(content.ReadAndVerify(t.Own(body, err))); got.ID != uint64(i+1) {
			t.Errorf("%s is content %d", key, got.ID)
		}
	}
	t.Must(t.client.RemoveObject(t.Context(), fullBucket, fmt.Sprint("large/", large-1), minio.RemoveObjectOptions{}))
	if page := t.Get(t.client.ListObjectsV2(fullBucket, "large/", "", "", "", 1000)); len(page.Contents) != large-1 {
		t.Errorf("%d objects are listed, want %d", len(page.Contents), large-1)
	}
}
