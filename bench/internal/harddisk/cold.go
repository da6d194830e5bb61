//go:build linux

package harddisk

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"granary/bench/internal/diskmodel"
)

const (
	tinyObjectBytes = 256
	// keyFile is the file on a filled image that holds the store's access key.
	keyFile = "key.json"
)

// Names of the measurements that have targets.
const (
	putRate     = "PUTs a second"
	failedPuts  = "PUTs that failed or got SlowDown"
	lateLatency = "99th percentile after the first third of the time, s"
	rateRatio   = "rate with a slow replica, as a fraction of the rate without"
)

// mountStoreOfTinyObjects mounts a disk whose store has received t.objects objects with random keys through S3.
func (t *trial) mountStoreOfTinyObjects(ctx context.Context) error {
	return t.mountFilledDisk(ctx, fmt.Sprint(t.objects), func(ctx context.Context) error {
		t.Logf("filling a store with %d objects", t.objects)
		_, err := t.runFlawlessLoad(ctx, load{
			method:   "PUT",
			size:     tinyObjectBytes,
			clients:  fillClients,
			count:    t.objects,
			duration: unlimited,
		})
		return errors.Join(err, t.cluster.Stop(ctx))
	})
}

// measureColdStore measures PUTs into a large store after a restart, and then the start after a crash.
func (t *trial) measureColdStore(ctx context.Context) error {
	if err := t.mountStoreOfTinyObjects(ctx); err != nil {
		return err
	}
	took, err := t.restartCold(ctx)
	if err != nil {
		return err
	}
	t.Record("start, s", took.Seconds())

	counted, countErr := t.disk.ReadCounters()
	used, usageErr := t.cluster.Usage()
	o, err := t.runLoad(ctx, load{
		method:   "PUT",
		size:     tinyObjectBytes,
		clients:  t.clients,
		first:    t.objects,
		count:    unlimited,
		duration: t.coldTime,
	})
	if err := errors.Join(countErr, usageErr, err); err != nil {
		return err
	}
	counters, countErr := t.disk.ReadCounters()
	usage, usageErr := t.cluster.Usage()
	if err := errors.Join(countErr, usageErr); err != nil {
		return err
	}
	t.recordPuts(o)
	t.Record(lateLatency, o.latencyAfter(t.coldTime/3, 0.99))
	t.Record("longest PUT, s", o.latencyAfter(0, 1))
	counters, puts := counters.Since(counted), float64(len(o.list))
	t.Record("CPU time per PUT, ms", (usage.CPU-used.CPU).Seconds()*1000/puts)
	t.Record("seeks per 1,000 PUTs", float64(counters.Seeks)*1000/puts)
	t.Record("seeks per MiB written", float64(counters.Seeks)/(float64(counters.WrittenBytes)/(1<<20)))
	t.Record("flushes per 1,000 PUTs", float64(counters.Flushes)*1000/puts)
	if t.isGranary() {
		status, err := t.cluster.Nodes[0].RunCommand(ctx, "status")
		t.Logf("status:\n%s", cmp.Or(status, fmt.Sprint(err)))
	}

	if took, err = t.restartCold(ctx); err == nil {
		t.Record("start after a kill, s", took.Seconds())
	}
	return err
}

func (t *trial) recordPuts(o outcomes) {
	failed, first := o.countFailures("")
	slowed, _ := o.countFailures(slowDownCode)
	t.Record(putRate, o.successRate())
	t.Record(failedPuts, float64(failed))
	t.Record("of those, SlowDown", float64(slowed))
	if first != nil {
		t.Logf("the first failure: %v", first)
	}
}

// mountFilledDisk mounts a copy of the system's image with the given name. It calls fillImage if there is none yet.
func (t *trial) mountFilledDisk(ctx context.Context, name string, fill func(context.Context) error) error {
	filled := filepath.Join(t.stores, fmt.Sprintf("%s-%s.img", t.System, name))
	_, err := os.Stat(filled)
	if errors.Is(err, os.ErrNotExist) {
		if err := errors.Join(os.MkdirAll(t.stores, 0o700), t.fillImage(ctx, fill)); err != nil {
			return err
		}
		if err = diskmodel.CopyImage(t.imagePath(), filled+".tmp"); err == nil {
			err = os.Rename(filled+".tmp", filled)
		}
	} else if err == nil {
		err = diskmodel.CopyImage(filled, t.imagePath())
	}
	if err == nil {
		err = t.mountDisk(ctx, t.slowdown)
	}
	if err != nil {
		return err
	}
	key, err := os.ReadFile(filepath.Join(t.disk.Dir, keyFile))
	if err != nil {
		return err
	}
	return json.Unmarshal(key, &t.key)
}

// fillImage starts a new store in the trial's image, calls fill, which must stop the node, and unmounts the image.
func (t *trial) fillImage(ctx context.Context, fill func(context.Context) error) error {
	if err := t.mountEmptyDisk(ctx, 0); err != nil {
		return err
	}
	t.options.GarageNoSync = true
	err := t.startEmptyNode(ctx)
	t.options.GarageNoSync = false
	if err == nil {
		err = fill(ctx)
	}
	if err != nil {
		return err
	}
	key, err := json.Marshal(t.key)
	return errors.Join(err, os.WriteFile(filepath.Join(t.disk.Dir, keyFile), key, 0o600), t.unmountDisk())
}
