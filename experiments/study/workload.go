package study

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"granary/bench/content"
	"granary/core/s3/auth"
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
	// ping sends a datagram from one node to another and back. It fails if that takes longer than pingTimeout.
	ping(from, to string) error
	// synchronize restarts the network's varying conditions; see netsim.Model.Synchronize.
	synchronize(seed uint64, position time.Duration) error
	// startFaults starts a plan without layout changes. The plan continues until the end of the run, so a fault can
	// end while the last requests are pending. check fails if a fault was skipped.
	startFaults(plan []fault.Event) (check func() error)
	// changeLayout stages the capacities of the events and applies them, through the first node.
	changeLayout(changes []fault.Event) error
	// isLayoutStable reports whether the first node is up, and knows of no migration in progress.
	isLayoutStable() bool
	// countZoneBytes returns the bytes that each zone has sent to other zones so far.
	countZoneBytes() (map[string]int64, error)
	// countStoredBytes returns the total size of the blocks on all nodes.
	countStoredBytes() (int64, error)
}

const bucket = "study"

// A ping has the size of that of the program ping, in bytes on the wire, and counts as lost after a fixed time.
const (
	pingSize    = 84
	pingTimeout = 5 * time.Second
)

// formatS3Request returns the method, the path and the query for an operation. The key of a listing is its prefix.
func formatS3Request(operation, key string) (method, path, query string) {
	switch operation {
	case listBuckets:
		return http.MethodGet, "/", ""
	case listObjects:
		return http.MethodGet, "/" + bucket, "list-type=2&prefix=" + url.QueryEscape(key)
	}
	return strings.ToUpper(operation), "/" + bucket + "/" + auth.EscapePath(key), ""
}

// checkStatus converts the status of an S3 response to an error of target.send.
func checkStatus(method string, status int) error {
	switch {
	case status/100 == 2:
		return nil
	case status == http.StatusNotFound && (method == http.MethodGet || method == http.MethodHead):
		return testbed.ErrNotFound
	}
	return fmt.Errorf("status %d", status)
}

// workload runs the clients and the faults of one run.
type workload struct {
	target
	*variant
	ctx      context.Context
	seed     uint64
	origin   time.Duration     // the target's time at the end of the warm-up
	contents map[string][]byte // of the groups with fixed content, by name
	// stoppedAt is the end of the measured period if the sequence has brought it forward, and otherwise 0.
	stoppedAt atomic.Int64

	mu        sync.Mutex // never held while a task blocks, so simulated tasks do not contend for it
	history   check.History
	requests  []request // one for each operation of the history, with the target's times
	unchecked []request // pings, listings and heads, with the target's times
	checksums map[check.ValueID]uint32
}

// measure prefills the keys, and then runs the warm-up and the measured period. It must be called from a task of t.
func measure(ctx context.Context, t target, v *variant, seed uint64) (*run, error) {
	w := &workload{target: t, variant: v, ctx: ctx, seed: seed, checksums: map[check.ValueID]uint32{}}
	if err := w.prepareContents(); err != nil {
		return nil, err
	}
	if err := w.prefillKeys(); err != nil {
		return nil, err
	}
	prefilled := len(w.requests)
	if err := t.synchronize(seed, v.schedulePosition(seed)-v.Warmup.Duration); err != nil {
		return nil, err
	}
	w.origin = t.now() + v.Warmup.Duration

	var waits []func()
	for i := range v.Clients {
		if v.Clients[i].Count == 0 {
			waits = append(waits, w.startClients(&v.Clients[i], uint64(i))...)
		}
	}
	r := &run{}
	err := w.runMeasuredPeriod(r)
	waitAll(waits)
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return nil, err
	}

	err = r.checkHistory(&w.history, w.requests, w.origin)
	r.Prefill, r.Requests = w.requests[:prefilled], slices.Concat(w.requests[prefilled:], w.unchecked)
	slices.SortStableFunc(r.Requests, func(a, b request) int { return cmp.Compare(a.Start, b.Start) })
	for i := range r.Prefill {
		r.Prefill[i].Clients = ""
		r.Prefill[i].Start -= w.origin
	}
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

// end returns the length of the measured period.
func (w *workload) end() time.Duration {
	return cmp.Or(time.Duration(w.stoppedAt.Load()), w.Duration.Duration)
}

// elapsed returns the current time within the measured period.
func (w *workload) elapsed() time.Duration { return w.now() - w.origin }

// sleepUntil waits until a time of the measured period, and reports whether the clients should still be running. It
// sleeps in steps, in order to notice an interruption or an early end.
func (w *workload) sleepUntil(t time.Duration) bool {
	for w.ctx.Err() == nil && w.elapsed() < min(t, w.end()) {
		w.sleep(min(min(t, w.end())-w.elapsed(), time.Second))
	}
	return t < w.end() && w.ctx.Err() == nil
}

// prepareContents fills w.contents.
func (w *workload) prepareContents() (err error) {
	w.contents = map[string][]byte{}
	for i, g := range w.Clients {
		if g.Content == repeated {
			// No request has such a number.
			w.contents[g.Name] = w.generateValue(math.MaxUint64-uint64(i), slices.Max(g.sizes))
		} else if g.Content == goSources && err == nil {
			w.contents[g.Name], err = content.GoSources(w.ctx, slices.Max(g.sizes))
		}
	}
	return err
}

// generateValue returns a number, followed by random bytes that defeat compression and deduplication.
func (w *workload) generateValue(number uint64, size int) []byte {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], number)
	binary.BigEndian.PutUint64(seed[sizeMin:], w.seed)
	value := append(make([]byte, 0, size), seed[:sizeMin]...)[:size]
	rand.NewChaCha8(seed).Read(value[sizeMin:])
	return value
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
	id         uint64
	sent       int
}

func (c *client) drawRequest() request {
	if c.Ping != "" {
		return request{Clients: c.Name, Node: c.node, Operation: ping, Key: c.Ping}
	}
	operation, percent := "", c.random.IntN(100)
	for _, operation = range mixOperations {
		if percent -= c.Mix[operation]; percent < 0 {
			break
		}
	}
	c.sent++
	var key any = fmt.Sprintf("new-%x-%d", c.id, c.sent)
	switch {
	case !slices.Contains(keyOperations, operation):
		key = ""
	case c.Keys > 0 && c.Count > 0 && c.Zipf == 0:
		key = 1 + (c.sent-1)%c.Keys
	case c.Keys > 0:
		key = 1 + sort.SearchFloat64s(c.popularity[1:], c.random.Float64()*c.popularity[c.Keys])
	}
	q := c.newRequest(operation, key, c.sizes[c.random.IntN(len(c.sizes))])
	q.Node = c.node
	return q
}

// drawPause returns the time to wait before the next request of a closed loop.
func (c *client) drawPause() time.Duration {
	if c.Arrivals == "regular" {
		return c.Pause.Duration
	}
	return time.Duration(c.random.Int64N(2*int64(c.Pause.Duration) + 1))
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
	var pause time.Duration
	if c.Count > 0 {
		pause = c.drawPause() // after the previous group's last request
	}
	for (c.Count == 0 || c.sent < c.Count) && w.sleepUntil(w.elapsed()+pause) {
		pause = c.drawPause()
		if err := w.perform(c.drawRequest(), w.now()); err != nil {
			pause = max(pause, failurePause)
		}
	}
}

var operationKinds = map[string]check.OpKind{get: check.Get, put: check.Put, remove: check.Delete}

// perform sends a request and records it. Its latency counts from start, the target's time for which it was planned,
// so that a client which falls behind does not hide delays. Reading an absent key is no error.
func (w *workload) perform(q request, start time.Duration) error {
	if !slices.Contains(keyOperations, q.Operation) {
		return w.performUnchecked(q, start)
	}
	node := w.nodeIndex(q.Node)
	w.mu.Lock()
	kind := operationKinds[q.Operation]
	i := w.history.Begin(w.now(), check.Op{Client: node, Node: q.Node, Kind: kind, Key: q.Key, Size: -1})
	w.requests = append(w.requests, q)
	w.mu.Unlock()

	var value []byte
	if fixed := w.contents[q.Clients]; q.Operation == put {
		if fixed != nil {
			value = fixed[:q.Size]
		} else {
			value = w.generateValue(uint64(i+1), q.Size)
		}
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
	q.Value = op.Value
	q.Call, q.Return = op.Call, op.Return
	w.requests[i] = q
	return err
}

// performUnchecked is like perform, for a ping, a listing or a head.
func (w *workload) performUnchecked(q request, start time.Duration) (err error) {
	if q.Operation == ping {
		err = w.ping(q.Node, q.Key)
	} else {
		_, err = w.send(w.nodeIndex(q.Node), q.Operation, q.Key, nil)
	}
	if q.Operation == head && errors.Is(err, testbed.ErrNotFound) {
		err = nil
	}
	q.Start, q.Latency = start, w.now()-start
	q.Size = 0
	if err != nil {
		q.Failure = describeFailure(err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unchecked = append(w.unchecked, q)
	return err
}
