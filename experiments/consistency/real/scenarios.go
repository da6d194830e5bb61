package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/history"
	"granary/bench/parallel"
)

// The nodes of a cluster, as indexes. The letter is the zone. a2 is a gateway, which stores no data.
const (
	a1 = iota
	b1
	c1
	a2
)

// faultInjector disturbs a cluster until heal is called.
type faultInjector interface {
	// cut drops all packets between a node and the given others.
	cut(node int, others ...int) error
	// pause stops the process of a node.
	pause(node int) error
	// setDelay changes the delay of a link in one direction.
	setDelay(from, to int, delay time.Duration) error
	heal() error
}

// scenario is a pattern of requests and faults. run fails only if it cannot inject a fault.
type scenario struct {
	name          string
	injectsFaults bool
	run           func(*workload, context.Context) error
}

// The names of the scenarios to which other code refers.
const (
	noFaults  = "no-faults"
	slowLinks = "slow-links"
)

// scenarios run in this order. late-answer is the first with faults, because nodes remember which links were slow.
var scenarios = []scenario{
	{name: noFaults, run: (*workload).runContendingClients},
	{name: "abandoned", run: (*workload).abandonOverwrites},
	{name: "late-answer", injectsFaults: true, run: (*workload).replaceUnansweredWrites},
	{name: slowLinks, injectsFaults: true, run: (*workload).writeOverSlowLinks},
	{name: "cut-off", injectsFaults: true, run: (*workload).cutOffWriter},
	{name: "random-faults", injectsFaults: true, run: (*workload).runWithRandomFaults},
}

// runScenarios runs the selected scenarios on a store, each with its own keys, and checks their histories.
func (o *options) runScenarios(ctx context.Context, t target) (results []result, err error) {
	for _, s := range o.selectScenarios() {
		fmt.Fprintf(os.Stderr, "%s: running %s\n", t.store, s.name)
		w := &workload{target: t, recorder: history.NewRecorder(), duration: o.duration}
		w.prefix += s.name + "/"
		if err := s.run(w, ctx); err != nil {
			return results, err
		}
		if s.injectsFaults {
			if err := t.healAndWait(ctx); err != nil {
				return results, err
			}
		}

		sleep(ctx, o.settle)
		c := checker{nodes: len(t.nodes), finalReadsBegin: w.recorder.NextEvent()}
		w.readAllKeys(ctx)
		if ctx.Err() != nil {
			return results, context.Cause(ctx)
		}
		r, err := c.checkHistory(w.recorder.Snapshot())
		if err != nil {
			return results, fmt.Errorf("%s: %w", s.name, err)
		}
		r.store, r.scenario = t.store, s.name
		results = append(results, r)
	}
	return results, nil
}

// healAndWait ends all faults, and gives the store time to recover. If it does not, the final reads will show that.
func (t target) healAndWait(ctx context.Context) error {
	if err := t.faults.heal(); err != nil {
		return err
	}
	if err := t.awaitWritable(ctx); err != nil && ctx.Err() == nil {
		fmt.Fprintf(os.Stderr, "%s has not recovered from the faults: %v\n", t.store, err)
	}
	return nil
}

// awaitWritable waits until every node has accepted a write, for at most recoveryTimeout.
func (t target) awaitWritable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	return parallel.All(len(t.nodes), func(node int) error {
		return cluster.Poll(ctx, time.Second, func() error { return t.writeProbe(ctx, node) })
	})
}

// writeProbe writes an object that is not part of any history.
func (t target) writeProbe(ctx context.Context, node int) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := t.putObject(ctx, node, fmt.Sprint("probe-", node), []byte("x"), minio.PutObjectOptions{}); err != nil {
		return fmt.Errorf("write to bucket %s at %s: %w", t.bucket, t.nodes[node].name, err)
	}
	return nil
}

// forEachKey starts f for count keys, one per interval, and waits for all calls.
func forEachKey(ctx context.Context, count int, interval time.Duration, f func(i int, key string)) {
	var pending sync.WaitGroup
	for i := range count {
		pending.Go(func() { f(i, fmt.Sprint("key-", i)) })
		sleep(ctx, interval)
	}
	pending.Wait()
}

// chooseWriter returns the node from which a write can reach the replica a1 alone. In granary that must be another
// node, because a coordinator's own replica stores a write last. MinIO has no gateways.
func (w *workload) chooseWriter() int {
	if len(w.nodes) > a2 {
		return a2
	}
	return a1
}

// awaitChange reads a key until it differs from old, and gives up after requestTimeout.
func (w *workload) awaitChange(ctx context.Context, node int, key string, old version) {
	for began := time.Now(); time.Since(began) < requestTimeout && ctx.Err() == nil; {
		if found, ok := w.get(ctx, node, key); ok && found != old {
			return
		}
		sleep(ctx, 50*time.Millisecond)
	}
}

// abandonOverwrites overwrites objects through clients that give up. Each waits a little longer than the one before,
// so that some client disconnects in every phase of a write. Either value may remain, but the object must exist.
func (w *workload) abandonOverwrites(ctx context.Context) error {
	const keys = 60
	forEachKey(ctx, keys, 250*time.Millisecond, func(i int, key string) {
		began := time.Now()
		w.put(ctx, a1, key, largeSize, nil)
		impatient, cancel := context.WithTimeout(ctx, time.Since(began)*time.Duration(i+1)/keys)
		defer cancel()
		w.put(impatient, a1, key, largeSize, nil)
	})
	return nil
}

// replaceUnansweredWrites lets writes from a1 reach b1 at once, but delays b1's answers and the way to c1. Meanwhile
// a client reads each value at b1, and deletes or overwrites it at c1. If a1 repeats its write, the value returns.
func (w *workload) replaceUnansweredWrites(ctx context.Context) error {
	err := errors.Join(w.faults.setDelay(a1, c1, 700*time.Millisecond),
		w.faults.setDelay(b1, a1, 1500*time.Millisecond), w.faults.setDelay(b1, c1, 100*time.Millisecond))
	if err != nil {
		return err
	}
	forEachKey(ctx, 6, 0, func(i int, key string) {
		var writing sync.WaitGroup
		writing.Go(func() { w.put(ctx, a1, key, smallSize, nil) })
		w.awaitChange(ctx, b1, key, version{})
		if i%2 == 0 {
			w.remove(ctx, c1, key)
		} else {
			w.put(ctx, c1, key, smallSize, nil)
		}
		w.get(ctx, c1, key)
		writing.Wait()
	})
	return nil
}

// delayReadRepair slows the links from a1, so that a read at b1 overtakes any repair that a read at a1 has started.
func (w *workload) delayReadRepair() error {
	const delay = 200 * time.Millisecond
	return errors.Join(w.faults.setDelay(a1, b1, delay), w.faults.setDelay(a1, c1, delay))
}

// writeOverSlowLinks delays overwrites on their way out of zone a. For half of the keys, a client waits for the new
// value at a1 and then reads at b1, whose quorum may not have it yet: the talk's anomaly. Every key is read at c1 as
// soon as the write is acknowledged, which is stale unless the store asks a second replica.
func (w *workload) writeOverSlowLinks(ctx context.Context) error {
	const keys = 20
	writer := w.chooseWriter()
	forEachKey(ctx, keys, 50*time.Millisecond, func(_ int, key string) { w.put(ctx, writer, key, smallSize, nil) })

	err := errors.Join(w.delayReadRepair(), w.faults.setDelay(writer, b1, time.Second),
		w.faults.setDelay(writer, c1, 1600*time.Millisecond))
	if err != nil {
		return err
	}
	forEachKey(ctx, keys, 300*time.Millisecond, func(i int, key string) {
		old, _ := w.get(ctx, b1, key)
		var reading sync.WaitGroup
		if i%2 == 0 {
			reading.Go(func() {
				w.awaitChange(ctx, a1, key, old)
				w.get(ctx, b1, key)
			})
		}
		w.put(ctx, writer, key, smallSize, nil)
		w.get(ctx, c1, key)
		reading.Wait()
	})
	return nil
}

// cutOffWriter separates the writer from the other zones in the middle of a burst of overwrites, so that some reach
// only a1. Each key is then read at a1 and immediately at b1, both before and after the network is healed.
func (w *workload) cutOffWriter(ctx context.Context) (err error) {
	const keys = 40
	writer := w.chooseWriter()
	forEachKey(ctx, keys, 50*time.Millisecond, func(_ int, key string) { w.put(ctx, writer, key, smallSize, nil) })
	readTwice := func(_ int, key string) {
		w.get(ctx, a1, key)
		w.get(ctx, b1, key)
	}

	forEachKey(ctx, keys, 10*time.Millisecond, func(i int, key string) {
		if i == keys*3/4 {
			err = errors.Join(w.faults.cut(writer, b1, c1), w.delayReadRepair())
		}

		// The client gives up early, so that its reads come before background repair has spread the write from a1.
		impatient, cancel := context.WithTimeout(ctx, 400*time.Millisecond)
		defer cancel()
		w.put(impatient, writer, key, smallSize, nil)
		readTwice(i, key)
	})
	if err := errors.Join(err, w.healAndWait(ctx)); err != nil {
		return err
	}
	forEachKey(ctx, keys, 30*time.Millisecond, readTwice)
	return nil
}

// runWithRandomFaults alternately isolates and pauses a random storage node while the contending clients run.
func (w *workload) runWithRandomFaults(ctx context.Context) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	return parallel.All(2, func(task int) error {
		if task == 0 {
			defer stop()
			return w.runContendingClients(ctx)
		}
		return w.injectRandomFaults(running)
	})
}

// injectRandomFaults keeps a fault active for about half of the time, until ctx ends.
func (w *workload) injectRandomFaults(ctx context.Context) (err error) {
	wait := func() { sleep(ctx, 2*time.Second+rand.N(3*time.Second)) }
	for i := 0; err == nil && ctx.Err() == nil; i++ {
		wait()
		victim := rand.N(c1 + 1)
		if i%2 == 0 {
			err = w.faults.cut(victim, a1, b1, c1, w.chooseWriter())
		} else {
			err = w.faults.pause(victim)
		}
		wait()
		err = errors.Join(err, w.faults.heal())
	}
	return err
}
