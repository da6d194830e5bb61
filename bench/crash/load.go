package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
)

// Load is a set of clients that use all nodes of a cluster. work.go has their operations.
type Load struct {
	cluster  *cluster.Cluster
	clients  []*minio.Core
	ledger   *ledger
	seed     uint64
	pace     time.Duration
	progress atomic.Pointer[progress]
	downs    downs
	avoid    atomic.Bool  // the node that is down does not refuse connections: do not use it
	refused  atomic.Int64 // failures through nodes that were up

	mu    sync.Mutex
	first error
}

const loadBucket = "under-load"

// NewLoad makes a bucket for the load. Every client waits for pace between its operations, to leave CPU time
// for the servers.
func NewLoad(ctx context.Context, c *cluster.Cluster, seed uint64, pace time.Duration) (*Load, error) {
	l := &Load{cluster: c, ledger: &ledger{began: time.Now()}, seed: seed, pace: pace, downs: downs{at: -1}}
	for i := range c.Nodes {
		client, err := c.Client(i)
		if err != nil {
			return nil, err
		}
		l.clients = append(l.clients, client)
	}
	l.progress.Store(newProgress())
	return l, l.clients[0].MakeBucket(ctx, loadBucket, minio.MakeBucketOptions{})
}

// loaded starts three nodes in a folder of that name, and makes a load for them.
func (o Options) loaded(ctx context.Context, name string, env ...string) (*cluster.Cluster, *Load, error) {
	c, err := cluster.Three(ctx, cluster.Options{Binary: o.Binary, Folder: filepath.Join(o.Folder, name),
		Env: env})
	if err != nil {
		return nil, nil, err
	}
	l, err := NewLoad(ctx, c, o.Seed, pace)
	if err != nil {
		return nil, nil, errors.Join(err, c.Close())
	}
	return c, l, nil
}

// Start starts the workers. stop ends them and waits.
func (l *Load) Start(ctx context.Context) (stop func()) {
	return repeat(ctx, workers, func(id int) func() {
		k := l.newWorker(id)
		return func() { k.step(ctx) }
	})
}

// newWorker returns a client whose random choices depend on the seed and on its id.
func (l *Load) newWorker(id int) *worker {
	return &worker{Load: l, id: id, rand: rand.New(rand.NewPCG(l.seed, uint64(id)))}
}

// repeat starts n goroutines, each of which repeats the step that newStep returns for its index. stop ends
// them and waits for the steps in progress.
func repeat(ctx context.Context, n int, newStep func(index int) func()) (stop func()) {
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

// refuse records a failure through a node that was up.
func (l *Load) refuse(err error) {
	l.refused.Add(1)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.first == nil {
		l.first = err
	}
}

// Refused returns how many operations failed through a node that was up, and the first failure.
func (l *Load) Refused() (int64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refused.Load(), l.first
}

// Summary returns the number of operations by kind and by outcome.
func (l *Load) Summary() string {
	s := l.ledger.sums()
	return fmt.Sprintf("%d operations: %d puts, %d deletes, %d reads, %d listings; %d acknowledged, "+
		"%d failed, %d of unknown outcome", s.ok+s.failed+s.unknown, s.puts, s.deletes, s.gets, s.lists,
		s.ok, s.failed, s.unknown)
}

// Verify reads every key through every node, and compares the usage of the bucket with a listing. Then the
// checkers judge the whole history. The load must have stopped.
//
// Errors: keys that could not be read; a wrong usage; violations that the checkers found.
func (l *Load) Verify(ctx context.Context) error {
	since := l.ledger.tick()
	if err := l.readAll(ctx); err != nil {
		return err
	}
	if err := l.checkUsage(ctx); err != nil {
		return err
	}
	return l.ledger.judge(since)
}

// readAll reads every key through every node. The ledger records the results.
func (l *Load) readAll(ctx context.Context) error {
	errs := make([]error, len(l.clients))
	var wait sync.WaitGroup
	for i := range l.clients {
		wait.Go(func() {
			k := &worker{Load: l, id: workers + i}
			for key := range keys {
				if err := k.get(ctx, i, keyOf(key)); err != nil {
					errs[i] = errors.Join(errs[i],
						fmt.Errorf("%s through %s: %w", keyOf(key), l.cluster.Nodes[i].Name, err))
				}
			}
		})
	}
	wait.Wait()
	return errors.Join(errs...)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
