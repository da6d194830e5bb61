//go:build linux

package scale

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/report"
)

const (
	// readsPerStep is the number of GETs at each store size.
	readsPerStep = 10_000
	// snapshotsKept is the default of metadata.snapshots.
	snapshotsKept = 3
	snapshotJob   = "metadata-snapshot"
	// compactionInterval is how often a node looks for unused space in its metadata store.
	compactionInterval = time.Minute
)

// measureSmall runs the scenario small. Periodic snapshots are paused, because the cost of the first would depend on
// how many objects a build has stored after one minute.
func (t *trial) measureSmall(ctx context.Context) error {
	t.options.Env = append(t.options.Env, shortPurgeDelay)
	if err := t.startOneNode(ctx); err != nil {
		return err
	}
	if t.System != report.Garage {
		if err := t.setJobsPaused(ctx, true, "gc", snapshotJob); err != nil {
			return err
		}
	}
	fillBytes, err := t.measureGrowth(ctx, t.smallObjects, 16<<10)
	if err != nil {
		return err
	}
	purge := t.purge && t.System == report.Current
	if purge { // a store in service always has a snapshot, which holds on to the deleted contents
		if err := t.takeSnapshot(ctx); err != nil {
			return err
		}
		written, err := t.takeWrittenBytes()
		if err != nil {
			return err
		}
		t.record("snapshot of the full store, MB written", written/1e6)
	}
	peakBytes, err := t.measureDeletion(ctx, fillBytes)
	if err != nil || !purge {
		return err
	}
	return t.measurePurge(ctx, peakBytes)
}

// measureMillions runs the scenario millions, with default settings.
func (t *trial) measureMillions(ctx context.Context) error {
	if err := t.startOneNode(ctx); err != nil {
		return err
	}
	fillBytes, err := t.measureGrowth(ctx, t.tinyObjects, 256)
	if err != nil {
		return err
	}
	n := t.cluster.Nodes[0]
	if err := errors.Join(n.Kill(ctx), n.Start()); err != nil {
		return err
	}
	start, err := t.measurePhase(func() error {
		ctx, cancel := context.WithTimeout(ctx, progressTimeout)
		defer cancel()
		return cluster.Poll(ctx, 20*time.Millisecond, func() error { return n.CheckReady(ctx) })
	})
	if err != nil {
		return err
	}
	t.record("start after a kill, s", start.elapsed.Seconds())
	_, err = t.measureDeletion(ctx, fillBytes)
	return err
}

// phaseCost is the duration of a phase, and the CPU time of the nodes during it.
type phaseCost struct{ elapsed, cpu time.Duration }

// measurePhase runs work, and raises t.peakMemory to the most anonymous memory that it observes meanwhile. That
// excludes mapped files, and is an upper bound of the resident heap.
func (t *trial) measurePhase(work func() error) (phaseCost, error) {
	var usage cluster.ResourceUsage
	sample := func() (err error) {
		usage, err = t.cluster.Usage()
		t.peakMemory = max(t.peakMemory, usage.Anon)
		return err
	}
	if err := sample(); err != nil {
		return phaseCost{}, err
	}
	began, cpu := time.Now(), usage.CPU
	err := errors.Join(sampleDuring(pollInterval, sample, work), sample())
	return phaseCost{time.Since(began), usage.CPU - cpu}, err
}

func (t *trial) recordCost(operation string, cost phaseCost, objects int) {
	t.record(operation+perSecond, float64(objects)/cost.elapsed.Seconds())
	t.record(operation+cpuPerObject, float64(cost.cpu.Microseconds())/float64(objects))
}

// takeWrittenBytes returns the bytes written to the device since the previous call.
func (t *trial) takeWrittenBytes() (float64, error) {
	counters, err := t.device.syncAndReadCounters()
	written := counters.writtenBytes - t.written
	t.written = counters.writtenBytes
	return float64(written), err
}

// measureGrowth fills the bucket in steps, and reads and lists it after each. It returns the bytes written to the
// device.
func (t *trial) measureGrowth(ctx context.Context, total, size int) (fillBytes float64, err error) {
	if _, err := t.takeWrittenBytes(); err != nil {
		return 0, err
	}
	began := time.Now()
	var cpuPerPut []float64
	for step := range t.steps {
		goal := total * (step + 1) / t.steps
		added := goal - t.objects
		cost, err := t.measurePhase(func() error { return t.fillBucket(ctx, t.clients, goal, size) })
		if err != nil {
			return 0, err
		}
		t.recordCost("PUT", cost, added)
		cpuPerPut = append(cpuPerPut, cost.cpu.Seconds()/float64(added))
		written, writtenErr := t.takeWrittenBytes()
		used, usedErr := cluster.DirectoryBytes(t.cluster.Nodes[0].DataDir)
		if err := errors.Join(writtenErr, usedErr); err != nil {
			return 0, err
		}
		fillBytes += written
		t.record("PUT"+writtenPerObject, written/1e3/float64(added))
		t.record(spacePerObject, float64(used)/1e3/float64(t.objects))
		if err := t.measureReads(ctx, size); err != nil {
			return 0, err
		}
		t.record("peak memory so far, MB", float64(t.peakMemory)/1e6)
		if t.System != report.Current && t.objects < total && time.Since(began) > t.fillLimit {
			t.Notef("the time limit ended the PUTs at %d of %d objects", t.objects, total)
			break
		}
	}
	t.record(cpuGrowth, cpuPerPut[len(cpuPerPut)-1]/cpuPerPut[0])
	t.record(failedPuts, float64(t.failedPuts.Load()))
	return fillBytes, nil
}

// measureReads reads random objects and lists all of them, and checks the responses.
func (t *trial) measureReads(ctx context.Context, size int) error {
	reads := min(readsPerStep, t.objects)
	cost, err := t.measurePhase(func() error {
		return t.sendRequests(ctx, t.clients, reads, func(c *connection, _ int) error {
			return c.checkObject(nthObject(rand.IntN(t.objects)), size)
		})
	})
	if err != nil {
		return err
	}
	t.recordCost("GET", cost, reads)
	var listed []objectID
	if cost, err = t.measurePhase(func() (err error) { listed, err = t.listObjects(ctx); return err }); err != nil {
		return err
	}
	if !slices.Equal(listed, sortedObjects(t.objects)) {
		return fmt.Errorf("the %d listed keys differ from the %d that were written", len(listed), t.objects)
	}
	t.recordCost("LIST", cost, t.objects)
	return nil
}

// measureDeletion deletes the objects, and returns the peak size of the data directory. fillBytes is the
// result of measureGrowth.
func (t *trial) measureDeletion(ctx context.Context, fillBytes float64) (peakBytes int64, err error) {
	var size int64
	sampleSize := func() (err error) {
		size, err = cluster.DirectoryBytes(t.cluster.Nodes[0].DataDir)
		peakBytes = max(peakBytes, size)
		return err
	}
	if err := sampleSize(); err != nil {
		return 0, err
	}
	fullBytes := size
	limit := t.limit
	interval := 250 * time.Millisecond
	switch t.System {
	case report.Current:
		limit = 0
	case report.Garage:
		interval = time.Hour // walking one file per object would slow the deletion down
	}
	var cost phaseCost
	var failed int64
	err = sampleDuring(interval, sampleSize, func() (err error) {
		cost, err = t.measurePhase(func() (err error) { failed, err = t.deleteObjects(ctx, limit); return err })
		return errors.Join(err, t.awaitQuiet(ctx))
	})
	if err != nil {
		return 0, err
	}
	t.record(failedBatches, float64(failed))

	// A failed batch may have taken effect, so only a listing shows how many objects were deleted.
	left, listErr := t.listObjects(ctx)
	written, writtenErr := t.takeWrittenBytes()
	if err := errors.Join(listErr, writtenErr, sampleSize()); err != nil {
		return 0, err
	}
	t.record(objectsLeft, float64(len(left)))
	if deleted := t.objects - len(left); deleted > 0 {
		t.recordCost("DELETE", cost, deleted)
		t.record("DELETE"+writtenPerObject, written/1e3/float64(deleted))
		t.record(totalWritten, (fillBytes/float64(t.objects)+written/float64(deleted))/1e3)
	}
	t.record("directory before the deletion, MB", float64(fullBytes)/1e6)
	t.record("directory after the deletion, MB", float64(size)/1e6)
	t.record(deletionGrowth, float64(peakBytes)/float64(fullBytes))
	t.record(peakMemory, float64(t.peakMemory)/1e6)
	return peakBytes, nil
}

// awaitQuiet waits until the nodes have finished deferred work such as a compaction, or for the time limit.
func (t *trial) awaitQuiet(ctx context.Context) error {
	for began := time.Now(); time.Since(began) < t.limit; {
		cost, err := t.measurePhase(func() error { return harness.Sleep(ctx, time.Second) })
		if err != nil || cost.cpu < cost.elapsed/50 {
			return err
		}
	}
	return nil
}

func (t *trial) takeSnapshot(ctx context.Context) error {
	out, err := t.cluster.Nodes[0].RunCommand(ctx, "snapshot", "create", "--json")
	if err != nil {
		return err
	}
	var result struct{ Complete bool }
	if err = json.Unmarshal([]byte(out), &result); err == nil && !result.Complete {
		t.Notef("a snapshot outlasted its command, and may have overlapped with the next phase")
		return t.awaitQuiet(ctx)
	}
	return err
}

// measurePurge measures the data directory once the tombstones are purged and all snapshots are replaced.
func (t *trial) measurePurge(ctx context.Context, peakBytes int64) error {
	if err := t.awaitPurge(ctx); err != nil {
		return err
	}
	// An object can leave several tombstones, so the purge is over only when the counter stops rising.
	for previous := int64(0); ; {
		purged, err := awaitCount(ctx, t.sumOverNodes(purgedCounter), int64(t.objects))
		if err := errors.Join(err, harness.Sleep(ctx, 2*time.Second)); err != nil {
			return err
		}
		if purged == previous {
			break
		}
		previous = purged
	}
	t.Logf("waiting for the next compaction")
	err := t.yieldMachine(func() error { return harness.Sleep(ctx, compactionInterval) })
	if err := errors.Join(err, t.awaitQuiet(ctx)); err != nil {
		return err
	}
	for range snapshotsKept {
		if err := t.takeSnapshot(ctx); err != nil {
			return err
		}
	}
	written, writtenErr := t.takeWrittenBytes()
	size, sizeErr := cluster.DirectoryBytes(t.cluster.Nodes[0].DataDir)
	if err := errors.Join(writtenErr, sizeErr); err != nil {
		return err
	}
	t.record("purge and new snapshots"+writtenPerObject, written/1e3/float64(t.objects))
	t.record("directory after the purge, MB", float64(size)/1e6)
	t.record(purgedShare, float64(size)/float64(peakBytes))
	return nil
}
