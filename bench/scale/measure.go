package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"granary/bench/cluster"
	"granary/bench/parallel"
	"granary/bench/report"
)

const (
	// clients is the number of concurrent requests.
	clients = 16
	// missedPuts is the number of PUTs made while a node is down.
	missedPuts = 1000
	// idleSeconds is how long idle nodes are observed. Anti-entropy keeps running during that time.
	idleSeconds = 10
	// waitTimeout is the time limit for a startup or a resync.
	waitTimeout = time.Hour
	// sampleInterval is the interval between samples of the nodes' memory.
	sampleInterval = 50 * time.Millisecond
)

// requestBatch is a named batch of requests of one kind.
type requestBatch struct {
	name    string
	count   int
	request func(ctx context.Context, i int) error
}

// measureAtObjectCount runs all measurements at the current object count, adding a column to the table.
func (b *benchmark) measureAtObjectCount(ctx context.Context) error {
	cpu, err := b.measureCPU(func() error { time.Sleep(idleSeconds * time.Second); return ctx.Err() })
	if err != nil {
		return err
	}
	b.recordValue("a second at rest, CPU ms", report.Millis(cpu)/idleSeconds)
	b.recordValue("memory of a node at rest, MB", float64(b.peakMemory)/1e6)
	err = b.measureBatches(ctx, requestBatch{"GET", 3000, b.getRandom},
		requestBatch{"LIST of 1,000 keys", 200, b.listKeys},
		requestBatch{"LIST of 1,000 folders", 100, b.listFolders},
		requestBatch{"LIST of a folder at depth 9", 1000, b.listDeepFolder},
		requestBatch{"LIST of the top folders", 1000, b.listTopLevel},
		requestBatch{"PUT of 4 KiB", 5000, b.putRandom}) // enough to trigger several checkpoints
	if err != nil {
		return err
	}
	if err := b.killAndResync(ctx); err != nil {
		return err
	}
	b.recordValue("most memory of a node, MB", float64(b.peakMemory)/1e6)
	return nil
}

// measureBatches runs each batch of requests and records the CPU time of all nodes per request.
func (b *benchmark) measureBatches(ctx context.Context, loads ...requestBatch) error {
	for _, l := range loads {
		cpu, err := b.measureCPU(func() error {
			return parallel.Workers(clients, l.count, func(i int) error { return l.request(ctx, i) })
		})
		if err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
		b.recordValue(l.name+", CPU ms", report.Millis(cpu)/float64(l.count))
		fmt.Fprintf(os.Stderr, "  most memory of a node so far: %d MB\n", b.peakMemory/1e6)
	}
	return nil
}

// measureCPU returns the CPU time of all nodes while f runs, and samples their memory.
func (b *benchmark) measureCPU(f func() error) (time.Duration, error) {
	before, err := b.sampleUsage()
	done := make(chan error, 1)
	go func() { done <- f() }()
	for err == nil {
		select {
		case failed := <-done:
			after, err := b.sampleUsage()
			return after - before, errors.Join(failed, err)
		case <-time.After(sampleInterval):
			_, err = b.sampleUsage()
		}
	}
	return 0, errors.Join(err, <-done)
}

// sampleUsage updates b.peakMemory, and returns the CPU time of all nodes since their start.
func (b *benchmark) sampleUsage() (cpu time.Duration, err error) {
	for _, n := range b.c.Nodes {
		u, err := n.Usage()
		if err != nil {
			return 0, err
		}
		cpu, b.peakMemory = cpu+u.CPU, max(b.peakMemory, u.Anon)
	}
	return cpu, nil
}

// killAndResync kills a node that has entries in its write-ahead log, writes objects while it is down, and
// measures its restart and resync.
func (b *benchmark) killAndResync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	late := b.c.Nodes[2]
	if err := late.Kill(ctx); err != nil {
		return err
	}
	if err := parallel.Workers(clients, missedPuts, func(i int) error { return b.putRandom(ctx, i) }); err != nil {
		return err
	}
	before, err := b.c.RowsCopiedTo(ctx, late)
	if err != nil {
		return err
	}
	took, err := late.Restart(ctx)
	if err != nil {
		return err
	}
	used, err := late.Usage()
	if err != nil {
		return err
	}
	b.recordValue("start after a kill, ms", report.Millis(took))
	b.recordValue("start after a kill, CPU ms", report.Millis(used.CPU))
	cpu, err := b.measureCPU(func() error {
		return cluster.Poll(ctx, time.Second, func() error {
			now, err := b.c.RowsCopiedTo(ctx, late)
			if err == nil && now-before < missedPuts {
				err = fmt.Errorf("resync of %d of %d objects", now-before, missedPuts)
			}
			return err
		})
	})
	b.recordValue("resync of a missed PUT, CPU ms", report.Millis(cpu)/missedPuts)
	return err
}
