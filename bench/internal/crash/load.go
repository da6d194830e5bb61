package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/history"
	"granary/bench/parallel"
)

// Load is a set of clients that send requests to all nodes of a cluster. Their operations are defined in
// work.go.
type Load struct {
	cluster   *cluster.Cluster
	clients   []*minio.Core
	recorder  *history.Recorder
	seed      uint64
	pace      time.Duration
	progress  atomic.Pointer[successTracker]
	outages   outageLog
	avoidDown atomic.Bool  // the down node is frozen and would hang connections, so clients must not use it
	failures  atomic.Int64 // failures through nodes that were up

	largeObjects bool // most objects are large enough to be erasure-coded
	stockKeys    int  // number of keys after the workers' own, which writeStock has written

	hasBlockFileNode bool // see useBlockFiles

	mu           sync.Mutex
	firstFailure error
}

const loadBucket = "under-load"

// operationPause is the usual pause between two operations of a client.
const operationPause = 20 * time.Millisecond

// NewLoad creates a bucket and the clients for a load. Each client pauses for pace between operations, to
// leave CPU time for the servers.
func NewLoad(ctx context.Context, c *cluster.Cluster, seed uint64, pace time.Duration) (*Load, error) {
	l := &Load{
		cluster:  c,
		recorder: history.NewRecorder(),
		seed:     seed,
		pace:     pace,
		outages:  outageLog{current: -1},
	}
	for i := range c.Nodes {
		client, err := c.S3Client(i)
		if err != nil {
			return nil, err
		}
		l.clients = append(l.clients, client)
	}
	l.progress.Store(newSuccessTracker())
	return l, l.clients[0].MakeBucket(ctx, loadBucket, minio.MakeBucketOptions{})
}

// Start starts the workers. The returned function stops them and waits for them to finish.
func (l *Load) Start(ctx context.Context) (stop func()) {
	return runWorkers(ctx, workers, func(id int) func() {
		k := l.newWorker(id)
		return func() { k.runRandomOp(ctx) }
	})
}

// newWorker returns a client whose random choices depend on the seed and on its id.
func (l *Load) newWorker(id int) *worker {
	return &worker{Load: l, id: id, rand: rand.New(rand.NewPCG(l.seed, uint64(id)))}
}

// runWorkers starts n goroutines, each of which repeatedly calls the step function that newStep returns for
// its index. stop ends the goroutines and waits for steps in progress.
func runWorkers(ctx context.Context, n int, newStep func(index int) func()) (stop func()) {
	done := make(chan struct{})
	var wait sync.WaitGroup
	for i := range n {
		step := newStep(i)
		wait.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-ctx.Done():
					return
				default:
					step()
				}
			}
		})
	}
	return sync.OnceFunc(func() {
		close(done)
		wait.Wait()
	})
}

// recordFailure records a failure through a node that was up.
func (l *Load) recordFailure(err error) {
	l.failures.Add(1)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.firstFailure == nil {
		l.firstFailure = err
	}
}

// Failures returns how many operations failed through a node that was up, and the first failure.
func (l *Load) Failures() (int64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failures.Load(), l.firstFailure
}

// CheckFailures returns an error if any operation failed through a node that was up.
func (l *Load) CheckFailures() error {
	if n, first := l.Failures(); n > 0 {
		return fmt.Errorf("%d operations failed through nodes that were up, the first: %w", n, first)
	}
	return nil
}

// Summary returns the number of operations by kind and by outcome.
func (l *Load) Summary() string {
	s := countOps(l.recorder)
	return fmt.Sprintf("%d operations: %d puts, %d deletes, %d reads, %d listings; %d acknowledged, "+
		"%d failed, %d of unknown outcome", s.ok+s.failed+s.unknown, s.puts, s.deletes, s.gets, s.lists,
		s.ok, s.failed, s.unknown)
}

// Verify reads every key through every node, compares the bucket's reported usage with a listing, and runs
// the checkers on the whole history. The load must have stopped.
//
// Errors: unreadable keys; incorrect usage; violations found by the checkers.
func (l *Load) Verify(ctx context.Context) error {
	since := l.recorder.NextEvent()
	if err := l.readAllKeys(ctx); err != nil {
		return err
	}
	if err := l.checkBucketUsage(ctx); err != nil {
		return err
	}
	return checkHistory(l.recorder, since)
}

// readAllKeys reads every key through every node and records the results in the history.
func (l *Load) readAllKeys(ctx context.Context) error {
	return parallel.All(len(l.clients), func(i int) (failed error) {
		k := &worker{Load: l, id: workers + i}
		for key := range keyCount + l.stockKeys {
			if err := k.get(ctx, i, keyName(key)); err != nil {
				failed = errors.Join(failed,
					fmt.Errorf("%s through %s: %w", keyName(key), l.cluster.Nodes[i].Name, err))
			}
		}
		return failed
	})
}
