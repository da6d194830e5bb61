package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"granary/bench/cluster"
	"granary/bench/report"
)

const (
	// clients is the number of concurrent requests.
	clients = 16
	// missed is how many PUTs a killed node misses.
	missed = 1000
	// restSeconds is how long nodes are watched at rest. Each compares its rows with another's meanwhile.
	restSeconds = 10
	// waitMax bounds the wait for a start or a resync.
	waitMax = time.Hour
	// memoryEvery is the time between two looks at the memory of the nodes.
	memoryEvery = 50 * time.Millisecond
)

// load is a number of requests of one kind.
type load struct {
	name    string
	count   int
	request func(ctx context.Context, i int) error
}

// measure adds a column to the table.
func (b *bench) measure(ctx context.Context) error {
	cpu, err := b.watch(func() error { time.Sleep(restSeconds * time.Second); return ctx.Err() })
	if err != nil {
		return err
	}
	b.record("a second at rest, CPU ms", report.Millis(cpu)/restSeconds)
	b.record("memory of a node at rest, MB", float64(b.memory)/1e6)
	err = b.send(ctx,
		load{"GET", 3000, b.getRandom},
		load{"LIST of 1,000 keys", 200, b.listKeys},
		load{"LIST of 1,000 folders", 100, b.listFolders},
		load{"LIST of a folder at depth 9", 1000, b.listDeep},
		load{"LIST of the top folders", 1000, b.listTop},
		load{"PUT of 4 KiB", 5000, b.putRandom}) // enough for some checkpoints
	if err != nil {
		return err
	}
	if err := b.killAndResync(ctx); err != nil {
		return err
	}
	b.record("most memory of a node, MB", float64(b.memory)/1e6)
	return nil
}

// send records the CPU time of all nodes for a request of each load.
func (b *bench) send(ctx context.Context, loads ...load) error {
	for _, l := range loads {
		cpu, err := b.watch(func() error {
			return inParallel(l.count, func(i int) error { return l.request(ctx, i) })
		})
		if err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
		b.record(l.name+", CPU ms", report.Millis(cpu)/float64(l.count))
		fmt.Fprintf(os.Stderr, "  most memory of a node so far: %d MB\n", b.memory/1e6)
	}
	return nil
}

// inParallel calls f for the numbers below count. Each client stops at its first error.
func inParallel(count int, f func(i int) error) error {
	var wait sync.WaitGroup
	errs := make([]error, clients)
	for c := range clients {
		wait.Go(func() {
			for i := c; i < count && errs[c] == nil; i += clients {
				errs[c] = f(i)
			}
		})
	}
	wait.Wait()
	return errors.Join(errs...)
}

// watch returns the CPU time of all nodes while f runs, and samples their memory.
func (b *bench) watch(f func() error) (time.Duration, error) {
	before, err := b.sample()
	done := make(chan error, 1)
	go func() { done <- f() }()
	for err == nil {
		select {
		case failed := <-done:
			after, err := b.sample()
			return after - before, errors.Join(failed, err)
		case <-time.After(memoryEvery):
			_, err = b.sample()
		}
	}
	return 0, errors.Join(err, <-done)
}

// sample updates b.memory, and returns the CPU time of all nodes since their start.
func (b *bench) sample() (cpu time.Duration, err error) {
	for _, n := range b.c.Nodes {
		u, err := n.Usage()
		if err != nil {
			return 0, err
		}
		cpu, b.memory = cpu+u.CPU, max(b.memory, u.Anon)
	}
	return cpu, nil
}

// killAndResync kills a node that has writes in its log, writes without it, and starts it again.
func (b *bench) killAndResync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	late := b.c.Nodes[2]
	if err := late.Kill(ctx); err != nil {
		return err
	}
	if err := inParallel(missed, func(i int) error { return b.putRandom(ctx, i) }); err != nil {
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
	b.record("start after a kill, ms", report.Millis(took))
	b.record("start after a kill, CPU ms", report.Millis(used.CPU))
	cpu, err := b.watch(func() error {
		return cluster.Poll(ctx, time.Second, func() error {
			now, err := b.c.RowsCopiedTo(ctx, late)
			if err == nil && now-before < missed {
				err = fmt.Errorf("resync of %d of %d objects", now-before, missed)
			}
			return err
		})
	})
	b.record("resync of a missed PUT, CPU ms", report.Millis(cpu)/missed)
	return err
}
