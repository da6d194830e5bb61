package crash

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sys/unix"

	"granary/bench/cluster"
	"granary/bench/loopdisk"
)

// The requests FIFREEZE and FITHAW, which fsfreeze uses.
const freezeRequest, thawRequest = 0xc0045877, 0xc0045878

// CheckHungDisk freezes one of the two block disks of one of three nodes. Within a minute, uploads through every node
// must succeed, and every status must name the disk. After the thaw, the disk must return by itself.
//
// Errors: errors.ErrUnsupported without root or mkfs.ext4.
func CheckHungDisk(ctx context.Context, o Options) (err error) {
	if err := loopdisk.CheckSupport([]string{"ext4"}); err != nil {
		return err
	}
	disk, err := loopdisk.New(filepath.Join(o.Folder, "hung-disk"), "ext4")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.Unmount(ctx), os.Remove(disk.Image)) }()
	c, err := cluster.StartThreeNodes(ctx, cluster.Options{Binary: o.Binary, Folder: filepath.Join(o.Folder, "hang")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()

	n := c.Nodes[0]
	n.Setenv("GRANARY_DATA_DISKS=" + filepath.Join(n.DataDir, "blocks") + "=1G," + disk.MountPoint)
	if err := errors.Join(n.Stop(ctx), n.Start(), c.WaitReady(ctx)); err != nil {
		return err
	}
	if err := o.uploadWhileFrozen(ctx, c, disk); err != nil {
		return err
	}
	thawed, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return errors.Join(awaitHangWarnings(thawed, c, disk, false), c.Stop(ctx))
}

func (o Options) uploadWhileFrozen(ctx context.Context, c *cluster.Cluster, disk *loopdisk.Disk) (err error) {
	root, _, err := disk.OpenRoot() // which verifies that it is not the machine's own file system
	if err != nil {
		return err
	}
	defer root.Close()
	if err := unix.IoctlSetInt(int(root.Fd()), freezeRequest, 0); err != nil {
		return os.NewSyscallError("freeze", err)
	}
	defer func() { err = errors.Join(err, unix.IoctlSetInt(int(root.Fd()), thawRequest, 0)) }()

	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	content := make([]byte, 40<<20) // more blocks than a node has buffers
	for i, n := range c.Nodes {
		rand.Read(content)
		bucket := fmt.Sprint("hang", i)
		s3, err := c.S3Client(i)
		if err == nil {
			err = s3.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
		}
		if err == nil {
			_, err = s3.PutObject(ctx, bucket, "object", bytes.NewReader(content), int64(len(content)), "", "",
				minio.PutObjectOptions{DisableContentSha256: true})
		}
		if err != nil {
			return fmt.Errorf("upload through %s: %w", n.Name, err)
		}
		content = content[:4<<20] // the other nodes have no hung disk that could hold their buffers
		o.Logf("an upload through %s has succeeded %.0f s after the freeze", n.Name, time.Since(began).Seconds())
	}
	return awaitHangWarnings(ctx, c, disk, true)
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
