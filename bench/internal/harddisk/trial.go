//go:build linux

package harddisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/diskmodel"
	"granary/bench/internal/lights3"
	"granary/bench/report"
)

// startTimeout limits the start of a node with an empty page cache.
const startTimeout = 15 * time.Minute

// imageGiB is the size of a disk, without the space for generated objects.
const imageGiB = 200

// trial is the run of one scenario on one system.
type trial struct {
	*benchmark
	report.Trial

	options cluster.Options  // LogFolder is the trial's directory, which is not on the hard disk
	disk    *diskmodel.Disk  // nil unless mounted
	cluster *cluster.Cluster // nil unless running
	key     cluster.AccessKey

	objectsUsed  int          // see newObjects
	generatedGiB int          // see mountGeneratedStore
	memory       *memoryGroup // nil unless the memory is limited
}

// sequentialRate returns the model's transfer rate in MB/s. A measured rate would be too low whenever the machine is
// busy, and so let a slow store meet its targets.
func (b *benchmark) sequentialRate() float64 {
	return diskmodel.BytesPerSecond / 1e6 / float64(b.slowdown)
}

func (t *trial) isGranary() bool { return t.System == report.Current || t.System == report.Before }

func (t *trial) imagePath() string { return filepath.Join(t.options.LogFolder, "image") }

// mountEmptyDisk formats and mounts the trial's image. For slowdown, see mountDisk.
func (t *trial) mountEmptyDisk(ctx context.Context, slowdown int) error {
	if err := diskmodel.Format(t.imagePath(), diskmodel.Ext4, imageGiB+t.generatedGiB); err != nil {
		return err
	}
	return t.mountDisk(ctx, slowdown)
}

// mountDisk mounts the trial's image, and makes it the folder of new nodes. A slowdown of 0 switches the delays off.
func (t *trial) mountDisk(ctx context.Context, slowdown int) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	server := func(dir string) *exec.Cmd {
		return exec.Command(self, DeviceCommand, "-image", t.imagePath(), "-dir", dir,
			"-slowdown", fmt.Sprint(slowdown))
	}
	if slowdown == 0 {
		server = nil
	}
	if t.disk, err = diskmodel.Mount(ctx, t.imagePath(), t.options.LogFolder, diskmodel.Ext4, server); err != nil {
		return err
	}
	t.options.Folder = t.disk.Dir
	return nil
}

// unmountDisk kills the nodes and unmounts the disk, if there are any.
func (t *trial) unmountDisk() error {
	err := t.killNodes()
	if t.memory != nil {
		err = errors.Join(err, t.memory.close())
		t.memory, t.options.Cgroup = nil, ""
	}
	if t.disk != nil {
		err = errors.Join(err, t.disk.Close())
		t.disk = nil
	}
	return err
}

func (t *trial) killNodes() (err error) {
	if t.cluster != nil {
		err = t.cluster.Close()
		t.cluster = nil
	}
	return err
}

// startEmptyNode starts a cluster of one node with an empty bucket.
func (t *trial) startEmptyNode(ctx context.Context) (err error) {
	if t.cluster, err = cluster.StartSystem(ctx, t.System, t.options, 1); err != nil {
		return err
	}
	t.key = t.cluster.Key
	return t.sendOnce(lights3.Request{Method: "PUT", Path: bucketPath})
}

// restartCold kills the node if it is running, and starts it with none of the hard disk in the page cache. It returns
// the time until the node lists its bucket.
func (t *trial) restartCold(ctx context.Context) (took time.Duration, err error) {
	if err := errors.Join(t.killNodes(), t.disk.DropCache()); err != nil {
		return 0, err
	}
	return t.resumeNode(ctx)
}

// resumeNode starts a node that has run before, and returns the time until it lists its bucket.
func (t *trial) resumeNode(ctx context.Context) (took time.Duration, err error) {
	began := time.Now()
	switch t.System {
	case report.Garage:
		t.cluster, err = cluster.ResumeGarage(t.options, t.key)
	case report.MinIO:
		t.cluster, err = cluster.StartMinIO(ctx, t.options)
	default:
		t.cluster, err = cluster.Resume(t.options, t.key)
	}
	if err != nil {
		return 0, err
	}

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	err = cluster.Poll(ctx, 100*time.Millisecond, func() error {
		if n := t.cluster.Nodes[0]; !n.Running() {
			cancel()
			return fmt.Errorf("the node has exited:\n%s", n.LogTail(10))
		}
		return t.sendOnce(lights3.Request{Method: "GET", Path: bucketPath, Query: "list-type=2&prefix=none%2F"})
	})
	return time.Since(began), err
}

func (t *trial) sendOnce(r lights3.Request) error {
	c := lights3.Conn{Cluster: t.cluster}
	defer c.Close()
	_, err := c.Send(r)
	return err
}
