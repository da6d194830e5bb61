//go:build linux

package scale

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/internal/lights3"
	"granary/bench/report"
	"granary/core/api/admin"
	"granary/core/api/admin/monitorapi"
)

// trial is the run of one scenario on one system.
type trial struct {
	*benchmark
	report.Trial

	options  cluster.Options
	cluster  *cluster.Cluster
	network  *cluster.Emulator // nil for a single node
	device   device            // set by useDevice
	cleanups []func() error

	objects    int             // objects written so far
	peakMemory int64           // see measurePhase
	idlePuts   []time.Duration // median PUT latency through each node, before a job starts
	failedPuts atomic.Int64
	written    int64 // the device's counter at the last call of takeWrittenBytes
}

func (t *trial) run(ctx context.Context, s scenario) error {
	t.options.GarageNoSync = true
	err := s.Measure(t, ctx)
	for _, cleanup := range slices.Backward(t.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return err
}

// record records a value that was measured at the current number of objects.
func (t *trial) record(name string, value float64) {
	t.Size = t.objects
	t.Record(name, value)
}

// yieldMachine lets other trials work while wait runs. The trial's nodes must be nearly idle until yieldMachine
// returns, which may be long after wait does.
func (t *trial) yieldMachine(wait func() error) error {
	<-t.machine
	defer func() { t.machine <- struct{}{} }()
	return wait()
}

// useDevice chooses the device that stores the trial's data, and whose counters are read.
func (t *trial) useDevice(ctx context.Context) (err error) {
	where := "the data shares its device, whose counters include the writes of other processes"
	if t.loop {
		dir := filepath.Join(t.options.Folder, "m")
		if unmount, err := mountLoopDevice(ctx, dir); err != nil {
			t.Logf("cannot use a loop device: %v", err)
		} else {
			t.options.Folder, t.cleanups = dir, append(t.cleanups, unmount)
			where = "the data is on a loop device of its own, with ext4 without a journal"
		}
	}
	t.Notef("%s", where)
	t.device, err = findDevice(t.options.Folder)
	return err
}

// startOneNode starts a cluster of one node with an empty bucket.
func (t *trial) startOneNode(ctx context.Context) (err error) {
	if err := t.useDevice(ctx); err != nil {
		return err
	}
	if t.cluster, err = cluster.StartSystem(ctx, t.System, t.options, 1); err != nil {
		return err
	}
	t.cleanups = append(t.cleanups, t.cluster.Close)
	return t.createBucket(ctx, dataBucket)
}

const topology = `name = "scale"
between = { delay = "25ms" }
zone = [{ name = "a" }, { name = "b" }, { name = "c" }]
node = [{ name = "a1", zone = "a" }, { name = "b1", zone = "b" }, { name = "c1", zone = "c" }]
`

// startThreeZones starts three nodes with a round-trip time of 50 ms between them, and creates an empty bucket.
func (t *trial) startThreeZones(ctx context.Context) (err error) {
	file := filepath.Join(t.options.LogFolder, "topology.toml")
	if err := os.WriteFile(file, []byte(topology), 0o600); err != nil {
		return err
	}
	if t.network, err = cluster.StartEmulator(t.wan, file); err != nil {
		return err
	}
	t.cleanups = append(t.cleanups, t.network.Shutdown)
	if t.cluster, err = t.network.StartSystem(ctx, t.System, t.options); err != nil {
		return err
	}
	t.cleanups = append(t.cleanups, t.cluster.Close)
	t.Logf("the cluster is ready")
	return t.createBucket(ctx, dataBucket)
}

func (t *trial) createBucket(ctx context.Context, name string) error {
	client, err := t.cluster.S3Client(0)
	if err != nil {
		return err
	}
	return client.MakeBucket(ctx, name, minio.MakeBucketOptions{})
}

// setJobsPaused pauses or resumes background jobs on all nodes.
func (t *trial) setJobsPaused(ctx context.Context, paused bool, jobs ...string) (err error) {
	operation := admin.ResumeJob
	if paused {
		operation = admin.PauseJob
	}
	for _, n := range t.cluster.Nodes {
		for _, job := range jobs {
			err = errors.Join(err, operation.For(job).Call(ctx, n.AdminClient(lights3.Timeout), monitorapi.JobQuery{},
				nil))
		}
	}
	return err
}

// shortPurgeDelay is the setting for the shortest purge delay that a node accepts.
const shortPurgeDelay = "GRANARY_GC_MAX_REQUEST_DURATION=1m"

// awaitPurge waits until the nodes begin to purge the objects that were just deleted. They must have been
// started with shortPurgeDelay, and the gc job must be paused.
//
// A GC round is due 75 s after a deletion, and the purge 60 s after the round. The job stays paused except
// for that round, so that one round covers all deletions and the purge cannot disturb another trial.
func (t *trial) awaitPurge(ctx context.Context) error {
	t.Logf("waiting for the purge delay")
	err := t.yieldMachine(func() error {
		return errors.Join(harness.Sleep(ctx, 76*time.Second), t.setJobsPaused(ctx, false, "gc"),
			harness.Sleep(ctx, 15*time.Second), t.setJobsPaused(ctx, true, "gc"), harness.Sleep(ctx, time.Minute))
	})
	if err = errors.Join(err, t.setJobsPaused(ctx, false, "gc")); err != nil {
		return err
	}
	_, err = awaitCount(ctx, t.sumOverNodes(purgedCounter), 1)
	return err
}
