//go:build linux

package harddisk

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/internal/lights3"
	"granary/bench/report"
	"granary/core/api/admin"
	"granary/core/store/block"
)

const (
	blocksPerPhoto = 4
	photoBytes     = 4 * block.SizeMax
	photoClients   = 4
	// readableFile is the file on a generated image that lists the keys of the photos with valid blocks.
	readableFile = "readable.txt"
	// jobTimeout limits the wait for a background job on a generated store.
	jobTimeout = 8 * time.Hour
)

// Names of the measurements on generated stores, and their suffixes.
const (
	diskTime, seeks = "ms of disk time", "seeks"
	perPut, perMiB  = " per PUT", " per MiB"
	failedRequests  = "requests that failed other than with SlowDown"
)

// generatedStore describes a store at a scale of 100 %. For the counts, see the flags of fillstore.
type generatedStore struct{ photos, readable, small, cacheMiB int }

var (
	mixedStore    = generatedStore{photos: 62_000, small: 190_000, cacheMiB: 48}
	photoStore    = generatedStore{photos: 1_000_000, cacheMiB: 600}
	terabyteStore = generatedStore{photos: 250_000}
	fullStore     = generatedStore{photos: 2_500_000, readable: deletionsMax + 1000}
)

// String describes the store for the report.
func (s generatedStore) String() string {
	text := fmt.Sprintf("At a scale of 100, the node has %d objects with %d blocks of 1 MiB", s.photos+s.small,
		s.photos*blocksPerPhoto)
	if s.cacheMiB > 0 {
		text += fmt.Sprintf(", and %d MiB of page cache", s.cacheMiB)
	}
	return text + "."
}

func (b *benchmark) applyScale(n int) int { return n * b.scalePercent / 100 }

// mountGeneratedStore mounts a disk with the given store, and puts later nodes into t.memory.
func (t *trial) mountGeneratedStore(ctx context.Context, s generatedStore) error {
	// Photos consist mostly of zeros, which the image does not store, but which must reach the disk.
	t.options.Env = append(t.options.Env, "GRANARY_DATA_COMPRESS=false", "GRANARY_METADATA_SNAPSHOT_EVERY=0s")
	photos, small := t.applyScale(s.photos), t.applyScale(s.small)
	t.generatedGiB = photos * photoBytes >> 30 * 12 / 10
	err := t.mountFilledDisk(ctx, fmt.Sprintf("generated-%d-%d", photos, small), func(ctx context.Context) error {
		_, err := t.runFlawlessLoad(ctx, t.newObjects(1, smallObjectBytes, 1))
		if err := errors.Join(err, t.cluster.Stop(ctx)); err != nil {
			return err
		}
		t.Logf("generating %d objects", photos+small)
		fill := exec.CommandContext(ctx, t.fillStore, "-data", t.cluster.Nodes[0].DataDir, "-bucket", bucketPath[1:],
			"-allocate", "-photos", fmt.Sprint(photos), "-readable", fmt.Sprint(s.readable),
			"-small", fmt.Sprint(small))
		fill.Env, fill.Stderr = append(os.Environ(), "TMPDIR="+t.options.LogFolder), os.Stderr
		keys, err := fill.Output()
		if err != nil {
			return fmt.Errorf("%s: %w", t.fillStore, err)
		}
		t.Logf("that took %v of CPU time", fill.ProcessState.UserTime()+fill.ProcessState.SystemTime())
		return os.WriteFile(filepath.Join(t.disk.Dir, readableFile), keys, 0o600)
	})
	if err == nil {
		t.memory, err = newMemoryGroup(ctx)
	}
	if err == nil {
		t.options.Cgroup = t.memory.dir
	}
	return err
}

// startGeneratedNode is like restartCold, but also pauses the given jobs, and those that would find that the
// generated blocks have no content.
func (t *trial) startGeneratedNode(ctx context.Context, paused ...string) (time.Duration, error) {
	took, err := t.restartCold(ctx)
	for _, job := range append(paused, "scrub", "spot-check") {
		if err == nil {
			_, err = t.cluster.Nodes[0].RunCommand(ctx, "job", "pause", job)
		}
	}
	return took, err
}

// startSettledNode starts a node with the store's cache, and lets the scans that follow a start end.
func (t *trial) startSettledNode(ctx context.Context, s generatedStore) error {
	cacheBytes := int64(t.applyScale(s.cacheMiB << 20))
	err := t.mountGeneratedStore(ctx, s)
	if err == nil && t.System == report.Current { // version 0.4 cannot start with so little memory
		err = t.memory.limitCache(cacheBytes)
	}
	if err == nil {
		_, err = t.startGeneratedNode(ctx, "row-scrub", "ref-gc") // with delays, so that it detects a hard disk
	}
	if err != nil {
		return err
	}
	return errors.Join(t.recordMetadataSize(), t.disk.SetDelays(false), t.awaitIdleNode(ctx),
		t.memory.limitCache(cacheBytes), t.disk.SetDelays(true))
}

func (t *trial) metadataPath() string {
	return filepath.Join(t.cluster.Nodes[0].DataDir, "metadata.db")
}

func (t *trial) recordMetadataSize() error {
	info, err := os.Stat(t.metadataPath())
	if err == nil {
		t.Record("metadata.db, MB", float64(info.Size())/1e6)
	}
	return err
}

// awaitIdleNode waits until the node has used less than 1 % of a core for five seconds.
func (t *trial) awaitIdleNode(ctx context.Context) error {
	const window = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for previous := -window; ; {
		usage, err := t.cluster.Usage()
		if err != nil || usage.CPU-previous < window/100 {
			return err
		}
		previous = usage.CPU
		if err := harness.Sleep(ctx, window); err != nil {
			return fmt.Errorf("wait for the node to be idle: %w", err)
		}
	}
}

// forceCheckpoint returns once all of the node's writes are in its tree. A stop does not ensure that, but a snapshot
// does before it writes its first byte. The snapshot is left running.
func (t *trial) forceCheckpoint(ctx context.Context) error {
	node := t.cluster.Nodes[0]
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	go admin.CreateSnapshot.Call(ctx, node.AdminClient(lights3.Timeout), nil, nil)
	return cluster.Poll(ctx, 50*time.Millisecond, func() error {
		paths, _ := filepath.Glob(filepath.Join(node.DataDir, "snapshots", "[0-9]*.db*"))
		for _, path := range paths {
			if info, err := os.Stat(path); err == nil && !info.IsDir() && info.Size() > 0 {
				return nil
			}
		}
		return errors.New("the snapshot has not begun")
	})
}

// recordDiskWork records the disk's work during f, divided by the number of units that f returns. The suffix names
// those.
func (t *trial) recordDiskWork(suffix string, f func() (units int, err error)) error {
	before, beforeErr := t.disk.ReadCounters()
	units, err := f()
	after, afterErr := t.disk.ReadCounters()
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		return err
	}
	work, n := after.Since(before), float64(units)
	t.Record(diskTime+suffix, work.Busy.Seconds()*1000/n)
	t.Record(seeks+suffix, float64(work.Seeks)/n)
	t.Record("flushes"+suffix, float64(work.Flushes)/n)
	t.Record("MB read"+suffix, float64(work.ReadBytes)/1e6/n)
	t.Record("MB written"+suffix, float64(work.WrittenBytes)/1e6/n)
	return nil
}

// awaitJob polls isDone until it succeeds. It fails if the node exits.
func (t *trial) awaitJob(ctx context.Context, isDone func() error) error {
	ctx, cancel := context.WithTimeout(ctx, jobTimeout)
	defer cancel()
	return cluster.Poll(ctx, time.Second, func() error {
		if n := t.cluster.Nodes[0]; !n.Running() {
			cancel()
			return fmt.Errorf("the node has exited:\n%s", n.LogTail(10))
		}
		return isDone()
	})
}

// takeSnapshot requests the node's first snapshot, and waits until it is written and checked.
func (t *trial) takeSnapshot(ctx context.Context) error {
	node := t.cluster.Nodes[0]
	if err := admin.CreateSnapshot.Call(ctx, node.AdminClient(lights3.Timeout), nil, nil); err != nil {
		return err
	}
	var complete []string
	err := t.awaitJob(ctx, func() error {
		complete, _ = filepath.Glob(filepath.Join(node.DataDir, "snapshots", "[0-9]*.db"))
		if len(complete) == 0 && t.countInLog("metadata snapshot failed") == 0 {
			return errors.New("the snapshot is not complete")
		}
		return nil
	})
	if err == nil && len(complete) == 0 {
		err = fmt.Errorf("the snapshot has failed:\n%s", node.LogTail(10))
	}
	return err
}

// measureSnapshot measures a snapshot of an idle node.
func (t *trial) measureSnapshot(ctx context.Context) error {
	if err := t.startSettledNode(ctx, mixedStore); err != nil {
		return err
	}
	// A slow snapshot is one long sequence of reads, whose disk time is the same without waiting for it.
	disk := t.disk
	defer time.AfterFunc(time.Minute, func() { _ = disk.SetDelays(false) }).Stop()
	return t.recordDiskWork("", func() (int, error) { return 1, t.takeSnapshot(ctx) })
}

// prepareRandomObject gives an object a key among those of the generated small objects.
func prepareRandomObject(number int, body []byte) (path string) {
	binary.BigEndian.PutUint64(body, uint64(number))
	return fmt.Sprintf("%s/%x", bucketPath, sha256.Sum256(body[:8]))
}

// preparePhoto gives an object a sequential key, and unique blocks that consist mostly of zeros.
func preparePhoto(number int, body []byte) (path string) {
	for at := 0; at < len(body); at += block.SizeMax {
		copy(body[at:], fmt.Sprintf("%12d %12d", number, at))
	}
	return fmt.Sprintf("%s/photos/new/IMG_%012d.jpeg", bucketPath, number)
}

var (
	randomPuts = load{method: "PUT", size: tinyObjectBytes, prepare: prepareRandomObject}
	photoPuts  = load{method: "PUT", size: photoBytes, prepare: preparePhoto}
)

func (t *trial) measureRandomPuts(ctx context.Context) error {
	return t.measureUncachedPuts(ctx, mixedStore, randomPuts, t.clients)
}

func (t *trial) measurePhotoPuts(ctx context.Context) error {
	return t.measureUncachedPuts(ctx, photoStore, photoPuts, photoClients)
}

// measureUncachedPuts measures PUTs together with their last checkpoint, so that a build gains nothing by deferring it.
func (t *trial) measureUncachedPuts(ctx context.Context, s generatedStore, l load, clients int) error {
	if err := t.startSettledNode(ctx, s); err != nil {
		return err
	}
	defer t.memory.keepCached(ctx, t.metadataPath())()
	l.clients = clients
	l.count = unlimited
	l.duration = t.putTime
	return t.recordDiskWork(perPut, func() (int, error) {
		o, err := t.runLoad(ctx, l)
		succeeded := t.recordRequests(o)
		return succeeded, errors.Join(err, t.forceCheckpoint(ctx))
	})
}

// recordRequests records the outcomes of requests to a generated store, and the memory that the node has needed.
func (t *trial) recordRequests(o outcomes) (succeeded int) {
	failed, _ := o.countFailures("")
	slowed, _ := o.countFailures(slowDownCode)
	for _, r := range o.list {
		if r.err != nil && !isSlowDown(r.err) {
			t.Logf("the first failure: %v", r.err)
			break
		}
	}
	t.Record("successful requests", float64(len(o.list)-failed))
	t.Record("requests that got SlowDown", float64(slowed))
	t.Record(failedRequests, float64(failed-slowed))
	t.Record("99th percentile of the latency, s", o.latencyAfter(0, 0.99))
	t.Record("longest request, s", o.latencyAfter(0, 1))
	t.Record("peak anonymous memory, MB", float64(t.memory.peakAnonymous.Load())/1e6)
	t.Record("memory at the end, with the page cache, MB", float64(t.memory.readBytes(t.memory.usageFile))/1e6)
	return len(o.list) - failed
}
