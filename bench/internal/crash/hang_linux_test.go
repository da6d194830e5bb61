package crash

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sys/unix"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
	"granary/bench/loopdisk"
)

// The requests FIFREEZE and FITHAW, which fsfreeze uses.
const freezeRequest, thawRequest = 0xc0045877, 0xc0045878

// TestHang freezes one of the two block disks of one of three nodes. Within a minute, uploads through every node must
// succeed, and every status must name the disk. After the thaw, the disk must return by itself.
func TestHang(test *testing.T) {
	t := proctest.Start(test)
	skipIfUnsupported(t, loopdisk.CheckSupport([]string{"ext4"}))
	ctx, disk := t.Context(), newLoopDisk(t, filepath.Join(t.Dir, "disk"), "ext4")
	c := t.StartThreeNodes(t.Options())
	n := c.Nodes[0]
	n.Setenv("GRANARY_DATA_DISKS=" + filepath.Join(n.DataDir, "blocks") + "=1G," + disk.MountPoint)
	t.Must(n.Stop(ctx))
	t.Must(n.Start())
	t.Must(c.WaitReady(ctx))

	uploadWhileFrozen(t, c, disk)
	thawed, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	t.Must(awaitHangWarnings(thawed, c, disk, false))
	t.Must(c.Stop(ctx))
}

// newLoopDisk mounts a new file system until the test ends.
func newLoopDisk(t *proctest.T, path, fileSystem string) *loopdisk.Disk {
	disk := t.Get(loopdisk.New(path, fileSystem))
	t.Cleanup(func() { t.Check(disk.Unmount(t.Context())) })
	return disk
}

func uploadWhileFrozen(t *proctest.T, c *cluster.Cluster, disk *loopdisk.Disk) {
	root, _, err := disk.OpenRoot() // which verifies that it is not the machine's own file system
	t.Must(err)
	defer root.Close()
	t.Must(unix.IoctlSetInt(int(root.Fd()), freezeRequest, 0))
	defer func() { t.Check(unix.IoctlSetInt(int(root.Fd()), thawRequest, 0)) }()

	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	content := make([]byte, 40<<20) // more blocks than a node has buffers
	for i, s3 := range t.Clients(c) {
		rand.Read(content)
		bucket := fmt.Sprint("hang", i)
		t.Must(s3.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}))
		t.Get(s3.PutObject(ctx, bucket, "object", bytes.NewReader(content), int64(len(content)), "", "",
			minio.PutObjectOptions{DisableContentSha256: true}))
		content = content[:4<<20] // the other nodes have no hung disk that could hold their buffers
		t.Logf("an upload through %s succeeded %.0f s after the freeze", c.Nodes[i].Name, time.Since(began).Seconds())
	}
	t.Must(awaitHangWarnings(ctx, c, disk, true))
}

// awaitHangWarnings waits until the status of every node reports the disk as hung, or until none does.
func awaitHangWarnings(ctx context.Context, c *cluster.Cluster, disk *loopdisk.Disk, want bool) error {
	return cluster.Poll(ctx, time.Second, func() error {
		for _, n := range c.Nodes {
			out, err := n.RunCommand(ctx, "status", "--json")
			isNamed := strings.Contains(out, `"disk-hung"`) && strings.Contains(out, "the disk at "+disk.MountPoint)
			if err != nil || isNamed != want {
				return fmt.Errorf("status of %s: %v: %s", n.Name, err, out)
			}
		}
		return nil
	})
}
