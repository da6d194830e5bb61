//go:build linux

package harddisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"granary/bench/cluster"
)

// measureThreeDisks sends small PUTs to three nodes that each have a hard disk, before and after their caches are lost.
func (t *trial) measureThreeDisks(ctx context.Context) (err error) {
	var machines []*trial
	var options []cluster.Options
	defer func() {
		err = errors.Join(err, t.killNodes())
		for _, m := range machines {
			err = errors.Join(err, m.unmountDisk())
		}
	}()
	for i := range 3 {
		m := &trial{benchmark: t.benchmark, options: t.options}
		m.options.LogFolder = filepath.Join(t.options.LogFolder, fmt.Sprint(i))
		if err := os.MkdirAll(m.options.LogFolder, 0o700); err != nil {
			return err
		}
		if err := m.mountEmptyDisk(ctx, t.slowdown); err != nil {
			return err
		}
		machines, options = append(machines, m), append(options, m.options)
	}
	if err := t.startThreeNodes(ctx, options...); err != nil {
		return err
	}

	puts := t.newTinyPuts()
	puts.clients = 4 // with more, three nodes and their emulated disks would wait for the CPU instead
	measure := func(suffix string) error {
		before, usageErr := t.cluster.Usage()
		o, loadErr := t.runFlawlessLoad(ctx, puts)
		after, err := t.cluster.Usage()
		if err := errors.Join(usageErr, loadErr, err); err != nil {
			return err
		}
		t.Record(putRate+suffix, o.successRate())
		t.Record("CPU time per PUT"+suffix+", ms", (after.CPU-before.CPU).Seconds()*1000/float64(len(o.list)))
		puts.first += len(o.list)
		return nil
	}
	if err := measure(""); err != nil {
		return err
	}

	for i, n := range t.cluster.Nodes {
		if err := errors.Join(n.Stop(ctx), machines[i].disk.DropCache(), n.Start()); err != nil {
			return err
		}
	}
	if err := errors.Join(t.cluster.WaitReady(ctx), t.cluster.WaitConnected(ctx)); err != nil {
		return err
	}
	return measure(afterReboot)
}
