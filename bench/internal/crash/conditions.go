package crash

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/content"
	"granary/bench/history"
	"granary/bench/internal/harness"
	"granary/sim/check"
)

const (
	conditionBucket = "conditions"
	// racePairs is the number of client pairs that race concurrently to create keys.
	racePairs = 2
	// casClients is the number of clients that compete to replace one key. They move to the next key after
	// swapsPerKey attempts, which bounds the search for a linearization.
	casClients  = 3
	swapsPerKey = 30
)

// conditionalWriteLoad is a set of clients that use only conditional writes, so the history of each key must be
// linearizable.
type conditionalWriteLoad struct {
	load         *Load
	recorder     *history.Recorder
	races, swaps atomic.Int64
}

func newConditionalWriteLoad(ctx context.Context, l *Load) (*conditionalWriteLoad, error) {
	c := &conditionalWriteLoad{load: l, recorder: history.NewRecorder()}
	return c, l.clients[0].MakeBucket(ctx, conditionBucket, minio.MakeBucketOptions{})
}

// start starts compare-and-swap clients, which read a key through a random node and replace it if it is
// unchanged. Some of their writes end in a conflict or an unknown outcome even on healthy nodes, so only
// their history is checked.
func (c *conditionalWriteLoad) start(ctx context.Context) (stop func()) {
	return runWorkers(ctx, casClients, func(id int) func() {
		w := c.load.newWorker(200 + id)
		return func() {
			node, key := w.chooseNode(), fmt.Sprint("swap/", c.swaps.Add(1)/swapsPerKey)
			if condition, err := c.readPrecondition(ctx, node, key); err == nil {
				_ = c.writeIf(ctx, node, key, condition)
			}
			time.Sleep(2 * w.pace)
		}
	})
}

// measureRaces has pairs of clients race to create the same new key, one through each of two nodes. It
// returns the latency and the number of the writes that started within window after delay. Every write must
// either succeed or fail its precondition.
func (c *conditionalWriteLoad) measureRaces(ctx context.Context, nodes [2]int, delay,
	window time.Duration) (LatencySummary, int, error) {
	// Leave a tombstone, so that garbage collection advances the bucket's purge mark during the measurement.
	err := c.load.clients[nodes[0]].RemoveObject(ctx, conditionBucket, "deleted", minio.RemoveObjectOptions{})
	if err != nil {
		return LatencySummary{}, 0, wrapError("DELETE", "deleted", err)
	}
	from, measured := time.Now().Add(delay), newSuccessTracker()
	create := func(node int, key string) {
		began := time.Now()
		if err := c.writeIf(ctx, node, key, check.WasAbsent); err != nil && ctx.Err() == nil {
			c.load.recordFailure(fmt.Errorf("through %s: %w", c.load.cluster.Nodes[node].Name, err))
		}
		if began.After(from) {
			measured.recordSuccess(true, time.Since(began), key)
		}
	}
	stop := runWorkers(ctx, racePairs, func(int) func() {
		return func() {
			n := c.races.Add(1)
			key := fmt.Sprint("race/", n)
			var pair sync.WaitGroup
			for _, node := range nodes {
				pair.Go(func() { create(node, key) })
			}
			pair.Wait()
			if _, err := c.readPrecondition(ctx, nodes[n%2], key); err != nil && ctx.Err() == nil {
				c.load.recordFailure(err)
			}
			time.Sleep(c.load.pace)
		}
	})
	err = harness.Sleep(ctx, delay+window)
	stop() // stop while the fault is still active, so that recovery does not shorten a stall
	return measured.latency(), len(measured.latencies), err
}

// readPrecondition returns the precondition that currently holds for a key: its ETag, or check.WasAbsent.
func (c *conditionalWriteLoad) readPrecondition(ctx context.Context, node int, key string) (condition string,
	err error) {
	i := c.recorder.BeginOp(check.Op{Client: node, Kind: check.Head, Key: key, Size: -1})
	info, err := c.load.clients[node].StatObject(ctx, conditionBucket, key, minio.StatObjectOptions{})
	switch {
	case httpStatus(err) == http.StatusNotFound:
		c.recorder.EndOp(i, check.OK, func(op *check.Op) { op.Absent = true })
		return check.WasAbsent, nil
	case err != nil:
		c.recorder.EndOp(i, check.Failed, nil)
		return "", wrapError("HEAD", key, err)
	}
	c.recorder.EndOp(i, check.OK, func(op *check.Op) { op.ETag = info.ETag })
	return info.ETag, nil
}

// writeIf writes a new value under a precondition. A failed precondition is not an error.
func (c *conditionalWriteLoad) writeIf(ctx context.Context, node int, key, condition string) error {
	value := content.Content{ID: c.recorder.NewContentID(), Size: 100}
	sum := md5.Sum(value.Bytes())
	var options minio.PutObjectOptions
	if condition == check.WasAbsent {
		options.SetMatchETagExcept("*")
	} else {
		options.SetMatchETag(condition)
	}
	i := c.recorder.BeginOp(check.Op{
		Client:    node,
		Kind:      check.Put,
		Key:       key,
		Condition: condition,
		Size:      value.Size,
		Value:     check.ValueID(value.ID),
		ETag:      hex.EncodeToString(sum[:]),
		Note:      "if " + condition,
	})
	_, err := c.load.clients[node].PutObject(ctx, conditionBucket, key, value.Reader(), value.Size, "", "", options)
	refused := httpStatus(err) == http.StatusPreconditionFailed || minio.ToErrorResponse(err).Code == "NoSuchKey"
	c.recorder.EndOp(i, classifyOutcome(err), func(op *check.Op) { op.ConditionFailed = refused })
	if refused {
		return nil
	}
	return wrapError("conditional PUT", key, err)
}

// verify checks that each key is linearizable. The clients must have stopped.
func (c *conditionalWriteLoad) verify() error {
	h := c.recorder.Snapshot()
	violations, unknown := check.ConditionalWrites(h, 0)
	if len(violations) == 0 && unknown > 0 {
		return fmt.Errorf("porcupine gave up on %d keys with conditional writes", unknown)
	}
	return describeViolations(violations, h.FormatKeyOps)
}

func (c *conditionalWriteLoad) summary() string {
	s := countOps(c.recorder)
	return fmt.Sprintf("%d writes in %d races and %d swaps; %d of unknown outcome", s.puts, c.races.Load(),
		c.swaps.Load(), s.unknown)
}
