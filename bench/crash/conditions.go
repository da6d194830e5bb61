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
	"granary/sim/check"
)

const (
	conditionBucket = "conditions"
	// racePairs is how many pairs of clients race to create keys at a time.
	racePairs = 2
	// swappers is how many clients compete to replace one key, and swapsPerKey is after how many attempts
	// they move to the next key. That bounds the search for a linearization.
	swappers    = 3
	swapsPerKey = 30
)

// conditionLoad is a set of clients that write under conditions only, so that each key must be linearizable.
type conditionLoad struct {
	load         *Load
	ledger       *ledger
	races, swaps atomic.Int64
}

func newConditionLoad(ctx context.Context, l *Load) (*conditionLoad, error) {
	c := &conditionLoad{load: l, ledger: &ledger{began: time.Now()}}
	return c, l.clients[0].MakeBucket(ctx, conditionBucket, minio.MakeBucketOptions{})
}

// start starts clients that read a key and replace it if it is unchanged, through any node. Some of their
// writes end in a conflict or with an unknown outcome even at healthy nodes, so only their history is judged.
func (c *conditionLoad) start(ctx context.Context) (stop func()) {
	return repeat(ctx, swappers, func(id int) func() {
		w := c.load.newWorker(200 + id)
		return func() {
			node, key := w.choose(), fmt.Sprint("swap/", c.swaps.Add(1)/swapsPerKey)
			if condition, err := c.read(ctx, node, key); err == nil {
				_ = c.write(ctx, node, key, condition)
			}
			time.Sleep(2 * w.pace)
		}
	})
}

// race lets pairs of clients create new keys at the same time, one through each of two nodes. It returns the
// latency and the number of the writes that began in a window of time after a delay. Every write must win or
// be told that it lost.
func (c *conditionLoad) race(ctx context.Context, nodes [2]int, delay, window time.Duration) (Latency, int,
	error) {
	// A tombstone makes the collector raise the purge mark of the bucket.
	err := c.load.clients[nodes[0]].RemoveObject(ctx, conditionBucket, "deleted", minio.RemoveObjectOptions{})
	if err != nil {
		return Latency{}, 0, wrap("DELETE", "deleted", err)
	}
	from, measured := time.Now().Add(delay), newProgress()
	create := func(node int, key string) {
		began := time.Now()
		if err := c.write(ctx, node, key, check.WasAbsent); err != nil && ctx.Err() == nil {
			c.load.refuse(fmt.Errorf("through %s: %w", c.load.cluster.Nodes[node].Name, err))
		}
		if began.After(from) {
			measured.success(true, time.Since(began), key)
		}
	}
	stop := repeat(ctx, racePairs, func(int) func() {
		return func() {
			n := c.races.Add(1)
			key := fmt.Sprint("race/", n)
			var pair sync.WaitGroup
			for _, node := range nodes {
				pair.Go(func() { create(node, key) })
			}
			pair.Wait()
			if _, err := c.read(ctx, nodes[n%2], key); err != nil && ctx.Err() == nil {
				c.load.refuse(err)
			}
			time.Sleep(c.load.pace)
		}
	})
	err = sleep(ctx, delay+window)
	stop() // while the fault lasts, so that its end does not shorten a stall
	return measured.latency(), len(measured.took), err
}

// read returns the condition that holds for a key: its ETag, or check.WasAbsent.
func (c *conditionLoad) read(ctx context.Context, node int, key string) (condition string, err error) {
	i := c.ledger.begin(check.Op{Client: node, Kind: check.Head, Key: key, Size: -1})
	info, err := c.load.clients[node].StatObject(ctx, conditionBucket, key, minio.StatObjectOptions{})
	switch {
	case status(err) == http.StatusNotFound:
		c.ledger.end(i, check.OK, func(op *check.Op) { op.Absent = true })
		return check.WasAbsent, nil
	case err != nil:
		c.ledger.end(i, check.Failed, nil)
		return "", wrap("HEAD", key, err)
	}
	c.ledger.end(i, check.OK, func(op *check.Op) { op.ETag = info.ETag })
	return info.ETag, nil
}

// write stores a new value under a condition. A condition that does not hold is not an error.
func (c *conditionLoad) write(ctx context.Context, node int, key, condition string) error {
	value := content.Content{ID: c.ledger.newValue(), Size: 100}
	sum := md5.Sum(value.Bytes())
	var options minio.PutObjectOptions
	if condition == check.WasAbsent {
		options.SetMatchETagExcept("*")
	} else {
		options.SetMatchETag(condition)
	}
	i := c.ledger.begin(check.Op{Client: node, Kind: check.Put, Key: key, If: condition, Size: value.Size,
		Value: check.ValueID(value.ID), ETag: hex.EncodeToString(sum[:]), Note: "if " + condition})
	_, err := c.load.clients[node].PutObject(ctx, conditionBucket, key, value.Reader(), value.Size, "", "",
		options)
	refused := status(err) == http.StatusPreconditionFailed || minio.ToErrorResponse(err).Code == "NoSuchKey"
	c.ledger.end(i, outcome(err), func(op *check.Op) { op.Refused = refused })
	if refused {
		return nil
	}
	return wrap("conditional PUT", key, err)
}

// verify checks that each key is linearizable. The clients must have stopped.
func (c *conditionLoad) verify() error {
	violations, unknown := check.Conditions(&c.ledger.history, 0)
	if len(violations) == 0 && unknown > 0 {
		return fmt.Errorf("porcupine gave up on %d keys with conditional writes", unknown)
	}
	return describeViolations(violations, c.ledger.history.Lines)
}

func (c *conditionLoad) summary() string {
	s := c.ledger.sums()
	return fmt.Sprintf("%d writes in %d races and %d swaps; %d of unknown outcome", s.puts, c.races.Load(),
		c.swaps.Load(), s.unknown)
}
