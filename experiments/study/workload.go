package study

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"sort"
	"sync"
	"time"

	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/testbed"
)

// target is a running cluster, simulated or real. Its methods may be called from any task that spawn has started.
type target interface {
	now() time.Duration
	// sleep returns at once if d is not positive.
	sleep(d time.Duration)
	spawn(task func()) (wait func())
	// send sends a request to a node, and returns the value of a get. Errors: testbed.ErrNotFound for an absent key;
	// testbed.ErrDown if the request was not sent; any other error leaves the outcome unknown.
	send(node int, operation, key string, value []byte) ([]byte, error)
	// startFaults starts a plan without layout changes. After finish, no further fault begins.
	startFaults(plan []fault.Event) (finish func() error)
	// changeLayout stages the capacities of the events and applies them, through the first node.
	changeLayout(changes []fault.Event) error
	// isLayoutStable reports whether the first node is up, and knows of no migration in progress.
	isLayoutStable() bool
	// countZoneBytes returns the bytes that all zones have sent to other zones so far.
	countZoneBytes() (int64, error)
}

const bucket = "study"

var httpMethods = map[string]string{get: http.MethodGet, put: http.MethodPut, remove: http.MethodDelete}

// checkStatus converts the status of an S3 response to an error of target.send.
func checkStatus(operation string, status int) error {
	switch {
	case status/100 == 2:
		return nil
	case status == http.StatusNotFound && operation == get:
		return testbed.ErrNotFound
	}
	return fmt.Errorf("status %d", status)
}

// workload runs the clients and the faults of one run.
type workload struct {
	target
	*variant
	ctx    context.Context
	seed   uint64
	origin time.Duration // the target's time at the end of the warm-up

	mu        sync.Mutex // never held while a task blocks, so simulated tasks do not contend for it
	history   check.History
	requests  []request // one for each operation of the history, with the target's times
	checksums map[check.ValueID]uint32
}

// measure prefills the keys, and then runs the warm-up and the measured period. It must be called from a task of t.
func measure(ctx context.Context, t target, v *variant, seed uint64) (*run, error) {
	w := &workload{target: t, variant: v, ctx: ctx, seed: seed, checksums: map[check.ValueID]uint32{}}
	if err := w.prefillKeys(); err != nil {
		return nil, err
	}
	prefilled := len(w.requests)
	w.origin = t.now() + v.Warmup.Duration

	var waits []func()
	for i := range v.Clients {
		waits = append(waits, w.startClients(&v.Clients[i], uint64(i))...)
	}
	r := &run{}
	err := w.runPlan(r)
	waitAll(waits)
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return nil, err
	}

	err = r.checkHistory(&w.history, w.requests)
	r.Requests = w.requests[prefilled:]
	for i := range r.Requests {
		r.Requests[i].Start -= w.origin
	}
	return r, err
}

func waitAll(waits []func()) {
	for _, wait := range waits {
		wait()
	}
}

// sleepUntil waits until a time of the measured period, and reports whether the clients should still be running.
func (w *workload) sleepUntil(t time.Duration) bool {
	w.sleep(w.origin + min(t, w.Duration.Duration) - w.now())
	return t < w.Duration.Duration && w.ctx.Err() == nil
}

// prefillKeys writes each key that the clients expect to exist, a few at a time.
func (w *workload) prefillKeys() error {
	var writes []request
	isListed := map[string]bool{}
	for _, g := range w.Clients {
		for _, q := range g.prefill {
			if q.Node = g.At[0]; !isListed[q.Key] {
				writes, isListed[q.Key] = append(writes, q), true
			}
		}
	}
	var waits []func()
	errs := make([]error, 8)
	for lane := range errs {
		waits = append(waits, w.spawn(func() {
			for i := lane; i < len(writes) && errs[lane] == nil; i += len(errs) {
				if err := cmp.Or(w.ctx.Err(), w.perform(writes[i], w.now())); err != nil {
					errs[lane] = fmt.Errorf("prefill the key %s: %w", writes[i].Key, err)
				}
			}
		}))
	}
	waitAll(waits)
	return cmp.Or(errs...)
}

// runPlan injects the faults and changes the layout, and returns at the end of the measured period. It records the
// periods of the faults and the traffic in r.
func (w *workload) runPlan(r *run) error {
	var faults []fault.Event
	changes := map[time.Duration][]fault.Event{} // by the time at which they are applied
	for _, e := range w.plan {
		if e.Kind == fault.LayoutChange {
			changes[e.At+e.For] = append(changes[e.At+e.For], e)
			continue
		}
		faults = append(faults, e)
		label := fmt.Sprint(e.Kind, " ", e.On)
		if e.To != "" {
			label += ">" + e.To
		}
		r.Faults = append(r.Faults, period{e.At, e.At + cmp.Or(e.For, w.Duration.Duration-e.At), label})
	}

	w.sleepUntil(0)
	before, err := w.countZoneBytes()
	if err != nil {
		return err
	}
	finishFaults := w.startFaults(faults)
	for _, at := range slices.Sorted(maps.Keys(changes)) {
		if !w.sleepUntil(at) {
			return errors.Join(w.ctx.Err(), finishFaults())
		}
		start := w.now() - w.origin // later than at if an earlier migration was still in progress
		if err := w.changeLayout(changes[at]); err != nil {
			return errors.Join(fmt.Errorf("change the layout at %v: %w", at, err), finishFaults())
		}
		isRunning := true
		for isRunning && !w.isLayoutStable() {
			isRunning = w.sleepUntil(w.now() - w.origin + 100*time.Millisecond)
		}
		end := w.now() - w.origin
		r.Faults = append(r.Faults, period{start, end, "migration"})
		r.Migration += end - start
		r.IsMigrating = !isRunning
	}
	for w.sleepUntil(w.now() - w.origin + time.Second) { // in steps, so that a simulation notices an interruption
	}
	after, err := w.countZoneBytes()
	r.ZoneBytes = after - before
	return errors.Join(err, finishFaults())
}

// startClients starts the tasks of the group with the given index. Each has its own random stream, so all systems
// receive the same requests for a seed.
func (w *workload) startClients(g *clientGroup, index uint64) (waits []func()) {
	if g.Trace != "" {
		return []func(){w.spawn(func() { w.runOpenLoop(slices.Values(g.trace)) })}
	}
	// popularity[k] is the total weight of the keys 1 to k.
	popularity := make([]float64, g.Keys+1)
	for k := 1; k <= g.Keys; k++ {
		popularity[k] = popularity[k-1] + math.Pow(float64(k), -g.Zipf)
	}
	for _, node := range g.At {
		for range max(g.Concurrency, 1) {
			id := index<<32 | uint64(len(waits))
			random := rand.New(rand.NewPCG(w.seed, id))
			c := &client{clientGroup: g, random: random, node: node, popularity: popularity, id: id}
			if g.Rate > 0 {
				waits = append(waits, w.spawn(func() { w.runOpenLoop(c.drawSchedule(-w.Warmup.Duration)) }))
			} else {
				waits = append(waits, w.spawn(func() { w.runClosedLoop(c) }))
			}
		}
	}
	return waits
}

// client draws the requests of one client.
type client struct {
	*clientGroup
	random     *rand.Rand
	node       string
	popularity []float64
	id, count  uint64
}

func (c *client) drawRequest() request {
	operation := remove
	if percent := c.random.IntN(100); percent < c.Mix[get] {
		operation = get
	} else if percent < c.Mix[get]+c.Mix[put] {
		operation = put
	}
	c.count++
	var key any = fmt.Sprintf("new-%x-%d", c.id, c.count)
	if c.Keys > 0 {
		key = 1 + sort.SearchFloat64s(c.popularity[1:], c.random.Float64()*c.popularity[c.Keys])
	}
	q := c.newRequest(operation, key, c.sizes[c.random.IntN(len(c.sizes))])
	q.Node = c.node
	return q
}

// drawSchedule yields an endless sequence of requests at the client's rate.
func (c *client) drawSchedule(from time.Duration) iter.Seq[request] {
	return func(yield func(request) bool) {
		for intervals := c.random.Float64(); ; { // a random phase keeps regular clients from being in step
			q := c.drawRequest()
			q.Start = from + time.Duration(min(intervals/c.Rate, 1e9)*float64(time.Second))
			if !yield(q) {
				return
			}
			if c.Arrivals == "regular" {
				intervals++
			} else {
				intervals += c.random.ExpFloat64()
			}
		}
	}
}

// runOpenLoop starts each request at its time, however many earlier ones are still in progress.
func (w *workload) runOpenLoop(schedule iter.Seq[request]) {
	var waits []func()
	for q := range schedule {
		if !w.sleepUntil(q.Start) {
			break
		}
		waits = append(waits, w.spawn(func() { w.perform(q, w.origin+q.Start) }))
	}
	waitAll(waits)
}

// failurePause keeps a client whose node is down from sending an unbounded number of requests.
const failurePause = 100 * time.Millisecond

// runClosedLoop sends one request after another.
func (w *workload) runClosedLoop(c *client) {
	for pause := time.Duration(0); w.sleepUntil(w.now() - w.origin + pause); {
		pause = time.Duration(c.random.Int64N(2*int64(c.Pause.Duration) + 1))
		if err := w.perform(c.drawRequest(), w.now()); err != nil {
			pause = max(pause, failurePause)
		}
	}
}

var operationKinds = map[string]check.OpKind{get: check.Get, put: check.Put, remove: check.Delete}

// perform sends a request and records it. Its latency counts from start, the target's time for which it was planned,
// so that a client which falls behind does not hide delays. Reading an absent key is no error.
func (w *workload) perform(q request, start time.Duration) error {
	node := w.nodeIndex(q.Node)
	w.mu.Lock()
	i := w.history.Begin(w.now(), check.Op{Client: node, Kind: operationKinds[q.Operation], Key: q.Key, Size: -1})
	w.requests = append(w.requests, q)
	w.mu.Unlock()

	// A value is the number of its request, followed by random bytes that defeat compression and deduplication.
	var value []byte
	if q.Operation == put {
		var seed [32]byte
		binary.BigEndian.PutUint64(seed[:], uint64(i+1))
		binary.BigEndian.PutUint64(seed[sizeMin:], w.seed)
		value = append(make([]byte, 0, q.Size), seed[:sizeMin]...)[:q.Size]
		rand.NewChaCha8(seed).Read(value[sizeMin:])
		checksum := crc32.ChecksumIEEE(value)
		w.mu.Lock()
		w.history.Ops[i].Value, w.checksums[check.ValueID(i+1)] = check.ValueID(i+1), checksum
		w.mu.Unlock()
	}
	result, err := w.send(node, q.Operation, q.Key, value)
	q.Start, q.Latency = start, w.now()-start
	q.Size = len(value) + len(result)
	checksum := crc32.ChecksumIEEE(result)

	w.mu.Lock()
	defer w.mu.Unlock()
	op, outcome := &w.history.Ops[i], check.OK
	if q.Operation == get && errors.Is(err, testbed.ErrNotFound) {
		op.Absent, err = true, nil
	} else if q.Operation == get && err == nil {
		var head [sizeMin]byte
		copy(head[:], result)
		op.Value = check.ValueID(binary.BigEndian.Uint64(head[:]))
		if written, ok := w.checksums[op.Value]; !ok || written != checksum {
			err = errWrongContent
		}
	}
	if err != nil {
		outcome, q.Failure = check.Unknown, describeFailure(err)
	}
	if errors.Is(err, testbed.ErrDown) {
		outcome = check.Failed
	}
	w.history.End(w.now(), i, outcome)
	w.requests[i] = q
	return err
}
