//go:build linux

package scale

import (
	"context"
	"errors"
	"time"

	"granary/bench/internal/harness"
)

// measureIdle measures what three nodes with a few objects write and send while they have no clients.
func (t *trial) measureIdle(ctx context.Context) error {
	if err := t.useDevice(ctx); err != nil {
		return err
	}
	if err := t.startThreeZones(ctx); err != nil {
		return err
	}
	if err := t.fillBucket(ctx, 4, 16, 64<<10); err != nil {
		return err
	}
	return t.yieldMachine(func() error {
		if err := harness.Sleep(ctx, t.idleAfter); err != nil {
			return err
		}
		first, deviceErr := t.device.syncAndReadCounters()
		sentBefore, networkErr := t.readSentBytes()
		cost, err := t.measurePhase(func() error { return harness.Sleep(ctx, t.idle) })
		if err := errors.Join(deviceErr, networkErr, err); err != nil {
			return err
		}
		last, deviceErr := t.device.readCounters()
		sent, networkErr := t.readSentBytes()
		if err := errors.Join(deviceErr, networkErr); err != nil {
			return err
		}
		nodeTime := cost.elapsed * time.Duration(len(t.cluster.Nodes))
		t.record(idleSyncs, float64(last.flushes-first.flushes)/nodeTime.Hours())
		t.record("written by a node, MB a day", float64(last.writtenBytes-first.writtenBytes)/1e6*24/nodeTime.Hours())
		t.record(idleTraffic, float64(sent-sentBefore)/1e6*24/nodeTime.Hours())
		t.record("CPU time of a node, ms a second", 1e3*cost.cpu.Seconds()/nodeTime.Seconds())
		return nil
	})
}

// readSentBytes returns the size of all IP packets that have left a zone.
func (t *trial) readSentBytes() (sent int64, err error) {
	stats, err := t.network.Stats(false)
	for _, zone := range stats.Zones {
		sent += zone.Sent
	}
	return sent, err
}
