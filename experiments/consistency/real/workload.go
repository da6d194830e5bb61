package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/history"
	"granary/bench/parallel"
	"granary/sim/check"
)

const (
	// Objects have two sizes, because granary and Garage keep small ones with their metadata, and others in blocks.
	smallSize = 160
	largeSize = 40 << 10

	requestTimeout = 10 * time.Second
	// recoveryTimeout is the time for which a store may fail requests after the faults have ended.
	recoveryTimeout = time.Minute
	// sweepWorkers is the number of keys that the final reads and the cleanup handle at a time.
	sweepWorkers = 8
)

// endpoint is a client of one node. It never retries a request.
type endpoint struct {
	name string
	*minio.Core
}

// target is a running store, and the part of it that the clients use.
type target struct {
	store          store
	nodes          []endpoint
	bucket, prefix string
	faults         faultInjector // nil for a store that the user has started
	written        *sync.Map     // has the full name of each object that may exist
}

// putObject sends a PUT in the form that the most stores accept: with Content-MD5, and without chunks or trailers.
func (t target) putObject(ctx context.Context, node int, key string, body []byte, o minio.PutObjectOptions) error {
	t.written.Store(t.prefix+key, true)
	digest := md5.Sum(body)
	o.DisableContentSha256 = true
	_, err := t.nodes[node].PutObject(ctx, t.bucket, t.prefix+key, bytes.NewReader(body), int64(len(body)),
		base64.StdEncoding.EncodeToString(digest[:]), "", o)
	return err
}

// workload sends the requests of one scenario, and records them. It is safe for concurrent use.
type workload struct {
	target
	recorder *history.Recorder
	duration time.Duration // of runContendingClients
}

// version is the response to a read. The zero value stands for a missing object.
type version struct {
	value check.ValueID
	etag  string
}

// put writes a new value. If expected is not nil, the write is conditional on that version.
func (w *workload) put(ctx context.Context, node int, key string, size int64, expected *version) {
	body := content.Content{ID: w.recorder.NewContentID(), Size: size}

	// A store's ETags need not be predictable, so the history uses the names of the values in their place.
	value := check.ValueID(body.ID)
	op := check.Op{Kind: check.Put, Key: key, Value: value, ETag: value.String(), Size: size}
	var options minio.PutObjectOptions
	switch {
	case expected == nil:
	case expected.value == 0:
		op.Condition = check.WasAbsent
		options.SetMatchETagExcept("*")
	default:
		op.Condition = expected.value.String()
		options.SetMatchETag(expected.etag)
	}
	w.recordRequest(ctx, node, op, func(ctx context.Context, _ *check.Op) error {
		return w.putObject(ctx, node, key, body.Bytes(), options)
	})
}

func (w *workload) remove(ctx context.Context, node int, key string) {
	w.recordRequest(ctx, node, check.Op{Kind: check.Delete, Key: key}, func(ctx context.Context, _ *check.Op) error {
		return w.nodes[node].RemoveObject(ctx, w.bucket, w.prefix+key, minio.RemoveObjectOptions{})
	})
}

// get reads a key and verifies its bytes. It reports whether it got a complete response, which may be NoSuchKey.
func (w *workload) get(ctx context.Context, node int, key string) (found version, ok bool) {
	ok = w.recordRequest(ctx, node, check.Op{Kind: check.Get, Key: key}, func(ctx context.Context, op *check.Op) error {
		body, info, _, err := w.nodes[node].GetObject(ctx, w.bucket, w.prefix+key, minio.GetObjectOptions{})
		if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
			op.Absent = true
			return nil
		}
		if err != nil {
			return err
		}
		defer body.Close()

		got, err := content.ReadAndVerify(body)
		if errors.Is(err, content.ErrCorrupt) {
			op.Mismatch = err.Error()
		} else if err != nil {
			return err
		}
		found = version{value: check.ValueID(got.ID), etag: info.ETag}
		op.Value = found.value
		op.ETag = found.value.String()
		op.Size = got.Size
		return nil
	})
	return found, ok
}

// recordRequest adds op to the history, calls send to execute it and fill in its result, and reports whether it
// succeeded. A write that fails may take effect at any later time, unless the store is known to promise otherwise.
func (w *workload) recordRequest(ctx context.Context, node int, op check.Op,
	send func(context.Context, *check.Op) error) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	op.Client, op.Node = node, w.nodes[node].name
	index := w.recorder.BeginOp(op)
	err := send(ctx, &op)

	outcome := check.Unknown
	switch response := minio.ToErrorResponse(err); {
	case err == nil:
		outcome = check.OK
	case response.StatusCode == http.StatusPreconditionFailed && w.store.hasDefiniteRefusals():
		outcome = check.Failed
		op.ConditionFailed = true
		op.Note = response.Code
	case ctx.Err() != nil:
		op.Note = "the client gave up"
	default:
		op.Note = cmp.Or(response.Code, err.Error())
	}
	w.recorder.EndOp(index, outcome, func(recorded *check.Op) {
		op.Call, op.CalledAt = recorded.Call, recorded.CalledAt
		*recorded = op
	})
	return err == nil
}

// runContendingClients starts rounds of requests at random intervals, whether or not the earlier ones have ended. In
// a round, several clients use one key at the same moment, so that requests overlap even on a fast store.
func (w *workload) runContendingClients(ctx context.Context) error {
	const (
		clients      = 4
		meanInterval = 250 * time.Millisecond
		roundsPerKey = 16 // keys are replaced, because the search for a linearization grows quickly with their history
	)
	var pending sync.WaitGroup
	for round := 0; time.Duration(round)*meanInterval < w.duration && ctx.Err() == nil; round++ {
		generation := round / roundsPerKey
		choice := rand.N(10)
		firstNode := rand.N(len(w.nodes))
		for client := range clients {
			node := (firstNode + client) % len(w.nodes)
			pending.Go(func() {
				switch {
				case round%roundsPerKey == 0:
					w.put(ctx, node, fmt.Sprint("create-", generation), smallSize, &version{})
				case choice < 2:
					w.compareAndSwap(ctx, node, fmt.Sprint("swap-", generation))
				case choice < 6:
					w.sendPlainRequests(ctx, node, fmt.Sprint("put-", generation), false)
				default:
					w.sendPlainRequests(ctx, node, fmt.Sprint("delete-", generation), true)
				}
			})
		}
		sleep(ctx, rand.N(2*meanInterval))
	}
	pending.Wait()
	return nil
}

func (w *workload) compareAndSwap(ctx context.Context, node int, key string) {
	if current, ok := w.get(ctx, node, key); ok {
		w.put(ctx, node, key, smallSize, &current)
	}
}

// sendPlainRequests sends a random request without a condition, and then reads the key at a random node.
func (w *workload) sendPlainRequests(ctx context.Context, node int, key string, mayDelete bool) {
	switch choice := rand.N(100); {
	case choice < 10 && mayDelete:
		w.remove(ctx, node, key)
	case choice < 30:
		w.put(ctx, node, key, smallSize, nil)
	case choice < 35:
		w.put(ctx, node, key, largeSize, nil)
	default:
		w.get(ctx, node, key)
	}
	w.get(ctx, rand.N(len(w.nodes)), key)
}

// readAllKeys reads every key at every node. It repeats failed reads, but stops once none has succeeded for
// recoveryTimeout. Each pass tries all remaining reads, so that an unreadable key does not hold up the others.
func (w *workload) readAllKeys(ctx context.Context) {
	keys := splitByKey(w.recorder.Snapshot())
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(recoveryTimeout, cancel)
	defer watchdog.Stop()

	done := make([]bool, len(keys)*len(w.nodes))
	// The history has the errors, and the checkers report the keys that remain.
	_ = cluster.Poll(ctx, time.Second, func() error {
		slots := make(chan struct{}, sweepWorkers)
		return parallel.All(len(done), func(i int) error {
			slots <- struct{}{}
			defer func() { <-slots }()
			if done[i] {
				return nil
			}
			_, done[i] = w.get(ctx, i%len(w.nodes), keys[i/len(w.nodes)][0].Key)
			if !done[i] {
				return errors.New("a read failed")
			}
			watchdog.Reset(recoveryTimeout)
			return nil
		})
	})
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
