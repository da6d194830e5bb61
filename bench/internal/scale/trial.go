//go:build linux

package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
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
	scenario scenario
	system   system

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
	rows       []row
	saveErr    error
}

func (t *trial) run(ctx context.Context) error {
	dir, err := os.MkdirTemp(t.harness.Dir, t.scenario.name)
	if err != nil {
		return err
	}
	// The empty GOGC leaves garbage collection at the node's own default.
	t.options = cluster.Options{Binary: *t.binaries[t.system], Folder: dir, LogFolder: dir, GarageNoSync: true,
		Env: []string{"GOGC="}}
	t.logf("starting")
	t.rows = []row{{t.system, 0, noteRow, t.harness.MachineInfo}, {t.system, 0, noteRow, t.describeFlags()}}
	if err = t.scenario.measure(t, ctx); err != nil {
		t.notef("the trial did not finish")
	}
	for _, cleanup := range slices.Backward(t.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return errors.Join(err, t.saveErr, t.harness.RemoveUnlessKept(dir))
}

// describeFlags returns the values of the flags that affect the scenario.
func (t *trial) describeFlags() string {
	text := "`bench scale -only " + t.scenario.name
	for _, name := range t.scenario.flags {
		text += fmt.Sprintf(" -%s=%s", name, t.harness.Flags.Lookup(name).Value)
	}
	return text + "`"
}

func (t *trial) logf(format string, args ...any) {
	fmt.Printf("%s %s, %s: %s\n", time.Now().Format(time.TimeOnly), t.scenario.name, t.system,
		fmt.Sprintf(format, args...))
}

// record prints and saves a value that was measured at the current number of objects.
func (t *trial) record(name string, value float64) {
	t.logf("%d objects: %s: %s", t.objects, name, report.FormatNumber(value))
	t.saveRow(name, strconv.FormatFloat(value, 'g', 6, 64))
}

// notef prints and saves a remark that a reader needs in order to interpret the values.
func (t *trial) notef(format string, args ...any) {
	t.logf(format, args...)
	t.saveRow(noteRow, fmt.Sprintf(format, args...))
}

func (t *trial) saveRow(name, value string) {
	t.rows = append(t.rows, row{t.system, t.objects, name, value})
	t.saveErr = t.results.replaceRows(t.scenario.name, t.system, t.rows)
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
			t.logf("cannot use a loop device: %v", err)
		} else {
			t.options.Folder, t.cleanups = dir, append(t.cleanups, unmount)
			where = "the data is on a loop device of its own, with ext4 without a journal"
		}
	}
	t.notef("%s", where)
	t.device, err = findDevice(t.options.Folder)
	return err
}

// startOneNode starts a cluster of one node with an empty bucket.
func (t *trial) startOneNode(ctx context.Context) (err error) {
	if err := t.useDevice(ctx); err != nil {
		return err
	}
	if t.system == garage {
		g, err := cluster.StartGarage(ctx, t.options, 1)
		if err != nil {
			return err
		}
		t.cluster = &g.Cluster
	} else if t.cluster, err = cluster.StartFirstNode(ctx, t.options, 1); err != nil {
		return err
	}
	t.cleanups = append(t.cleanups, t.cluster.Close)
	if t.system != garage {
		if err := t.cluster.CreateDefaultKey(ctx); err != nil {
			return err
		}
	}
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
	start := t.network.StartGranary
	if t.system == garage {
		start = t.network.StartGarage
	}
	if t.cluster, err = start(ctx, t.options); err != nil {
		return err
	}
	t.cleanups = append(t.cleanups, t.cluster.Close)
	if t.system != garage {
		if err := errors.Join(t.cluster.WaitConnected(ctx), t.cluster.WaitLayoutStable(ctx)); err != nil {
			return err
		}
	}
	t.logf("the cluster is ready")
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
	t.logf("waiting for the purge delay")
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
