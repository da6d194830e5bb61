package crash

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/harness"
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

// CheckFullDisk fills the disk of a node, which is a tmpfs. Large and small writes must then be rejected with an
// error that names the cause, while reads, listings and deletions keep working, also after a kill and with the
// reserve used up. Writes must succeed again once the disk is enlarged, and once the
// space of deleted objects has been reclaimed.
//
// Errors: errors.ErrUnsupported without root.
func CheckFullDisk(ctx context.Context, o Options) (err error) {
	folder := filepath.Join(o.Folder, "full")
	if os.Getuid() != 0 {
		return fmt.Errorf("%w: mounting a tmpfs needs root", errors.ErrUnsupported)
	}
	if err := os.Mkdir(folder, 0o700); err != nil {
		return err
	}
	if err := runMount("-t", "tmpfs", "-o", "size="+diskSize, "granary-full", folder); err != nil {
		return err
	}
	defer func() {
		// The unmount is lazy because the node's log stays open; see cluster.OpenLog.
		if out, e := exec.Command("umount", "--lazy", folder).CombinedOutput(); e != nil {
			err = errors.Join(err, fmt.Errorf("umount %s: %w: %s", folder, e, out))
		}
	}()
	c, _, err := cluster.StartDev(ctx, cluster.Options{
		Binary: o.Binary,
		Folder: folder,
		Env:    []string{"GRANARY_DATA_RESERVE=" + diskReserve},
	})
	if err != nil {
		return err
	}
	err = o.exerciseFullDisk(ctx, c, folder)
	return errors.Join(err, c.Close())
}

func runMount(args ...string) error {
	if out, err := exec.Command("mount", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("mount %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// fullBucket is the first bucket of a --dev store.
const fullBucket = "demo"

func (o Options) exerciseFullDisk(ctx context.Context, c *cluster.Cluster, folder string) error {
	client, err := c.S3Client(0)
	if err != nil {
		return err
	}
	large, err := fillDisk(ctx, client, "large", fillSize)
	if err != nil {
		return err
	}
	small, err := fillDisk(ctx, client, "small", smallSize)
	if err != nil {
		return err
	}
	o.Logf("a disk of %s with a reserve of %s is full after %d objects of 1 MiB and %d of 20 KiB", diskSize,
		diskReserve, large, small)
	status, err := c.Nodes[0].RunCommand(ctx, "status")
	if err == nil && !strings.Contains(status, "disk is full") {
		err = fmt.Errorf("granary status does not report the full disk:\n%s", status)
	}
	if err != nil {
		return err
	}
	if err := checkReadsAndDeletes(ctx, client, large); err != nil {
		return err
	}
	if err := c.Nodes[0].Kill(ctx); err != nil {
		return err
	}
	filler := filepath.Join(folder, "filler")
	if err := useUpFreeSpace(filler); err != nil {
		return err
	}
	if out, err := c.Nodes[0].RunCommand(ctx, "check", "--blocks"); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	if _, err := c.Nodes[0].Restart(ctx); err != nil {
		return err
	}
	if err := checkReadsAndDeletes(ctx, client, large-1); err != nil {
		return fmt.Errorf("after a kill: %w", err)
	}
	o.Logf("after a kill, the node starts on a disk without a free byte, and serves reads and deletions")
	if err := os.Remove(filler); err != nil {
		return err
	}
	if err := runMount("-o", "remount,size="+diskLarger, folder); err != nil {
		return err
	}
	for _, size := range []int64{fillSize, smallSize} {
		what := content.Content{ID: maxFillObjects + 1, Size: size}
		err := put(ctx, client, "with more room", what)
		if isDiskFull(err) && harness.Sleep(ctx, spaceNoticeTime) == nil {
			err = put(ctx, client, "with more room", what)
		}
		if err != nil {
			return fmt.Errorf("after enlarging the disk: %w", err)
		}
	}
	if err := runMount("-o", "remount,size="+diskSize, folder); err != nil {
		return err
	}
	return o.reclaimSpace(ctx, c.Nodes[0], client, large)
}

// useUpFreeSpace writes to a new file until its file system has no free byte, as another program might.
func useUpFreeSpace(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for chunk := make([]byte, fillSize); err == nil; {
		_, err = f.Write(chunk)
	}
	if errors.Is(err, syscall.ENOSPC) {
		return nil
	}
	return err
}

// reclaimSpace recovers from a full disk as docs/how-to/disk-space.md describes: it deletes objects and reclaims
// their space immediately. Two thirds of them must then fit again, which is far more than the released ballast
// alone makes room for.
func (o Options) reclaimSpace(ctx context.Context, n *cluster.Node, client *minio.Core, large int) error {
	for i := range large {
		key := fmt.Sprint("large/", i)
		if err := client.RemoveObject(ctx, fullBucket, key, minio.RemoveObjectOptions{}); err != nil {
			return wrapError("DELETE", key, err)
		}
	}
	if out, err := n.RunCommand(ctx, "gc", "--now", "--yes"); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	for began, written := time.Now(), 0; ; {
		what := content.Content{ID: uint64(maxFillObjects + 2 + written), Size: fillSize}
		err := put(ctx, client, fmt.Sprint("again/", written), what)
		if err == nil {
			if written++; written < large*2/3 {
				continue
			}
			o.Logf("%d MiB fit again %.0f s after granary gc --now", written, time.Since(began).Seconds())
			return nil
		}
		if !isDiskFull(err) || time.Since(began) > reclaimTimeout {
			return fmt.Errorf("%v after all large objects were deleted: %w", time.Since(began), err)
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// isDiskFull reports whether a write was refused because the disk is full.
func isDiskFull(err error) bool {
	var refused minio.ErrorResponse
	return errors.As(err, &refused) && refused.Code == "InsufficientStorage" &&
		strings.Contains(refused.Message, "disk full")
}

func put(ctx context.Context, client *minio.Core, key string, what content.Content) error {
	_, err := client.PutObject(ctx, fullBucket, key, what.Reader(), what.Size, "", "", minio.PutObjectOptions{})
	return wrapError("PUT", key, err)
}

// fillDisk writes objects of one size until a write is rejected because the disk is full, and returns the
// number of objects written.
func fillDisk(ctx context.Context, client *minio.Core, prefix string, size int64) (n int, err error) {
	for ; n < maxFillObjects; n++ {
		what := content.Content{ID: uint64(n + 1), Size: size}
		err := put(ctx, client, fmt.Sprintf("%s/%d", prefix, n), what)
		if isDiskFull(err) {
			return n, nil
		}
		if err != nil {
			return n, fmt.Errorf("want a disk-full error: %w", err)
		}
	}
	return n, fmt.Errorf("%d objects of %d bytes fit, which is more than the disk holds", n, size)
}

// checkReadsAndDeletes reads all large objects, deletes the last one, and checks that a listing reflects the
// deletion.
func checkReadsAndDeletes(ctx context.Context, client *minio.Core, large int) error {
	for i := range large {
		key := fmt.Sprint("large/", i)
		body, _, _, err := client.GetObject(ctx, fullBucket, key, minio.GetObjectOptions{})
		if err != nil {
			return err
		}
		got, err := content.ReadAndVerify(body)
		if err = errors.Join(err, body.Close()); err != nil || got.ID != uint64(i+1) {
			return fmt.Errorf("%s is content %d: %w", key, got.ID, err)
		}
	}
	last := fmt.Sprint("large/", large-1)
	if err := client.RemoveObject(ctx, fullBucket, last, minio.RemoveObjectOptions{}); err != nil {
		return wrapError("DELETE", last, err)
	}
	page, err := client.ListObjectsV2(fullBucket, "large/", "", "", "", 1000)
	if err == nil && len(page.Contents) != large-1 {
		err = fmt.Errorf("%d objects are listed, want %d", len(page.Contents), large-1)
	}
	return err
}
