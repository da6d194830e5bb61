//go:build linux

package scale

import (
	"context"
	"errors"
	"time"

	"granary/bench/internal/harness"
)

// smallIdleObject is the size of the objects that idle nodes hold, in bytes.
const smallIdleObject = 64 << 10

// measureIdle measures the cost of three nodes without clients.
func (t *trial) measureIdle(ctx context.Context) error {
	if err := t.useDevice(ctx); err != nil {
		return err
	}
	if err := t.startThreeZones(ctx); err != nil {
		return err
	}
	return t.observeIdleNodes(ctx, smallIdleObject)
}

// measureIdleAfterUpload is measureIdle after an upload of whole blocks, which opens all parallel connections.
func (t *trial) measureIdleAfterUpload(ctx context.Context) error {
	if err := t.useDevice(ctx); err != nil {
		return err
	}
	if err := t.startThreeZones(ctx); err != nil {
		return err
	}
	return t.observeIdleNodes(ctx, 1<<20)
}

// measureIdleSingle measures the cost of a single node without clients.
func (t *trial) measureIdleSingle(ctx context.Context) error {
	if err := t.startOneNode(ctx); err != nil {
		return err
	}
	return t.observeIdleNodes(ctx, smallIdleObject)
}

// observeIdleNodes stores a few objects, and then records the resources that the nodes use while they are left alone.
func (t *trial) observeIdleNodes(ctx context.Context, objectBytes int) error {
	if err := t.fillBucket(ctx, 4, 16, objectBytes); err != nil {
		return err
	}
	return t.yieldMachine(func() error {
		if err := harness.Sleep(ctx, t.idleAfter); err != nil {
			return err
		}
		first, deviceErr := t.device.syncAndReadCounters()
		sentBefore, networkErr := t.readSentBytes()
		wakeUpsBefore, countErr := t.cluster.CountWakeUps()
		cost, err := t.measurePhase(func() error { return harness.Sleep(ctx, t.idle) })
		if err := errors.Join(deviceErr, networkErr, countErr, err); err != nil {
			return err
		}
		last, deviceErr := t.device.readCounters()
		sent, networkErr := t.readSentBytes()
		wakeUps, countErr := t.cluster.CountWakeUps()
		if err := errors.Join(deviceErr, networkErr, countErr); err != nil {
			return err
		}
		nodeTime := cost.elapsed * time.Duration(len(t.cluster.Nodes))
		t.record(idleSyncs, float64(last.flushes-first.flushes)/nodeTime.Hours())
		t.record("written by a node, MB a day", float64(last.writtenBytes-first.writtenBytes)/1e6*24/nodeTime.Hours())
		t.record(idleTraffic, float64(sent-sentBefore)/1e6*24/nodeTime.Hours())
		t.record(idleCPU, 1e3*cost.cpu.Seconds()/nodeTime.Seconds())
		t.record(idleWakeUps, float64(wakeUps-wakeUpsBefore)/nodeTime.Seconds())
		t.record("peak memory of a node, MB", float64(t.peakMemory)/1e6/float64(len(t.cluster.Nodes)))
		return nil
	})
}

// readSentBytes returns the size of all IP packets that have left a zone.
func (t *trial) readSentBytes() (sent int64, err error) {
	if t.network == nil {
		return 0, nil
	}
	stats, err := t.network.Stats(false)
	for _, zone := range stats.Zones {
		sent += zone.Sent
	}
	return sent, err
}
