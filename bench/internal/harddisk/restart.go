//go:build linux

package harddisk

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
)

// Suffixes of the measurements of the scenario restart.
const (
	afterStop   = " after a clean stop"
	afterKill   = " after a kill"
	afterReboot = " after a reboot"
)

// measureRestarts records the median cost of each kind of start, until the node lists its bucket.
func (t *trial) measureRestarts(ctx context.Context) error {
	if err := t.mountGeneratedStore(ctx, terabyteStore); err != nil {
		return err
	}
	if _, err := t.startGeneratedNode(ctx); err != nil {
		return err
	}

	for _, kind := range []string{afterStop, afterKill, afterReboot} {
		var diskMillis, seconds []float64
		for range t.turns {
			if err := t.endRun(ctx, kind); err != nil {
				return err
			}
			before, beforeErr := t.disk.ReadCounters()
			took, err := t.resumeNode(ctx)
			after, afterErr := t.disk.ReadCounters()
			if err := errors.Join(beforeErr, err, afterErr); err != nil {
				return err
			}
			diskMillis = append(diskMillis, after.Since(before).Busy.Seconds()*1000)
			seconds = append(seconds, took.Seconds())
		}

		slices.Sort(diskMillis)
		slices.Sort(seconds)
		t.Record(diskTime+kind, diskMillis[t.turns/2])
		t.Record("start"+kind+", s", seconds[t.turns/2])
	}
	return t.recordMetadataSize()
}

// endRun ends the node in the way that kind names. It first caches the metadata, as a long run would have.
func (t *trial) endRun(ctx context.Context, kind string) error {
	metadata, err := os.Open(t.metadataPath())
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, metadata)
	err = errors.Join(err, metadata.Close())

	if kind != afterKill {
		err = errors.Join(err, t.cluster.Stop(ctx))
	}
	err = errors.Join(err, t.killNodes())
	if kind == afterReboot {
		err = errors.Join(err, t.disk.DropCache())
	}
	return err
}
