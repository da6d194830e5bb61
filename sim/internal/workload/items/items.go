// Package items simulates K2V clients and records their history for package check. The clients perform
// read-modify-write cycles with causality tokens, blind writes, deletions, and polls of items and ranges.
// Values are unique, so each value identifies its write.
package items

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/sim/check"
	"granary/sim/sched"
	"granary/sim/wire"
)

// Config connects the clients with the store. All fields except Updates must be set.
type Config struct {
	Sched *sched.Sched
	Env   *sched.Env // the environment of the clients
	// Serve returns the K2V handler of a node and the Env in which it runs; ok is false while the node is
	// down.
	Serve   func(node int) (env *sched.Env, handler http.Handler, ok bool)
	Nodes   int
	Bucket  string
	Region  string
	Key     auth.KeyID
	Secret  auth.Secret
	Link    wire.Link
	Seed    uint64
	Steps   []Step
	Until   time.Duration // time after which no client begins another operation
	History *check.ItemHistory
	// Updates is the number of writes of a further client, which updates one item through the last node.
	Updates int
}

// requestTimeout is a client's deadline for a request that is not a poll.
const requestTimeout = 30 * time.Second

// errRefused means that the node was down, so the request was never sent.
var errRefused = errors.New("connection refused")

// nodeHTTPClient sends the requests of an http.Client to one node.
type nodeHTTPClient struct {
	c    *Config
	node int
}

// Do sends the request to the node over a simulated connection, with a longer timeout for polls. It returns
// errRefused if the node is down.
func (nh nodeHTTPClient) Do(req *http.Request) (*http.Response, error) {
	env, h, ok := nh.c.Serve(nh.node)
	if !ok {
		return nil, errRefused
	}
	w := wire.Request{Method: req.Method, Target: req.URL.RequestURI(), Host: req.Host, Header: req.Header}
	if req.ContentLength > 0 {
		w.Body, w.Length = req.Body, req.ContentLength
	}
	wc := wire.Client{Sched: nh.c.Sched, Env: nh.c.Env, Link: nh.c.Link}
	limit := requestTimeout
	if req.URL.Query().Has("causality_token") || req.URL.Query().Has("poll_range") {
		limit += pollTimeout
	}
	resp, err := wc.Do(env, h, w, limit)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: resp.Status, Header: resp.Header, Body: responseBody{resp}}, nil
}

// responseBody adapts a wire.Response to io.ReadCloser.
type responseBody struct{ r *wire.Response }

// Read reads from the response body.
func (b responseBody) Read(p []byte) (int, error) { return b.r.Body.Read(p) }

// Close ends the HTTP exchange. It always returns nil.
func (b responseBody) Close() error { b.r.Close(); return nil }

var _ io.ReadCloser = responseBody{}

// pollTimeout is how long an item poll waits for a change.
const pollTimeout = 20 * time.Second

// Step is one client operation. Its action is derived from the seed, the client and its number, so removing a
// step does not affect the others.
type Step struct {
	Client int
	Number int
	Pause  time.Duration
}

// DrawSteps draws the operations of 2 to 6 clients, spread over a span.
func DrawSteps(r *rand.Rand, ops int, span time.Duration) (steps []Step) {
	clients := 2 + r.IntN(5)
	each := ops / clients
	for n := range each * clients {
		steps = append(steps, Step{
			Client: n % clients,
			Number: n / clients,
			Pause:  time.Duration(r.Int64N(int64(2*span)/int64(each) + 1)),
		})
	}
	return steps
}

// runner holds the configuration and the randomly drawn key space that all K2V clients of a run share.
type runner struct {
	Config
	partitionKeys int
	sortKeys      int
	sweeps        bool // clients also use DeleteBatch
	shortLived    bool // most items are deleted soon after being written, and then left alone for a while
	// finishedAt is the time at which the final reads completed, or 0 before that. A range poller stops once
	// a poll started after this time returns no changes, or if its polls still fail pollTimeout later.
	finishedAt time.Duration
}

func newRunner(c Config) *runner {
	draw := rand.New(rand.NewPCG(c.Seed, 0x6974656d73))
	r := &runner{Config: c, partitionKeys: 1 + draw.IntN(3), sortKeys: 1 + draw.IntN(5)}
	r.sweeps = draw.IntN(2) == 0
	if r.shortLived = draw.IntN(3) == 0; r.shortLived {
		r.sortKeys = 10 + draw.IntN(20)
	}
	return r
}

func (r *runner) clientFor(node int) *client.Client {
	return &client.Client{
		HTTP:     nodeHTTPClient{&r.Config, node % r.Nodes},
		Endpoint: "http://k2v.test",
		Bucket:   r.Bucket,
		Region:   r.Region,
		Key:      r.Key,
		Secret:   r.Secret,
		Now:      r.Env.Wall,
	}
}

// Workload is a running K2V workload. Call RunClients, heal all faults, and call Verify, all from tasks of
// Config.Env.
type Workload struct {
	r       *runner
	pollers *rt.Group
}

// Start draws the key space of a workload, and starts one background range poller for each partition key.
func Start(c Config) *Workload { return newRunner(c).startPollers() }

func (r *runner) startPollers() *Workload {
	c := r.Config
	run := &Workload{r, rt.NewGroup(c.Env, c.Env.Background())}
	for pk := range r.partitionKeys {
		run.pollers.Go("follower", func(context.Context) error { r.pollRangeUntilDone(pk); return nil })
	}
	return run
}

// RunClients runs each client's steps in its own task, and returns when all clients have finished or
// Config.Until has passed.
func (wl *Workload) RunClients() {
	r := wl.r
	g := rt.NewGroup(r.Env, r.Env.Background())
	lines := map[int][]Step{}
	for _, s := range r.Steps {
		lines[s.Client] = append(lines[s.Client], s)
	}
	for _, client := range slices.Sorted(maps.Keys(lines)) {
		g.Go("item client", func(ctx context.Context) error {
			w := simulatedClient{runner: r, seen: map[string]check.CausalContext{}}
			for _, s := range lines[client] {
				if r.Env.Sleep(ctx, s.Pause); r.Sched.Now() > r.Until {
					break
				}
				w.runStep(s)
			}
			return nil
		})
	}
	if r.Updates > 0 {
		g.Go("item updater", func(context.Context) error { r.updateOneItem(); return nil })
	}
	if err := g.Wait(); err != nil {
		rt.Break("item workload: %v", err)
	}
}

// updateOneItem makes the writes of Config.Updates. Each supersedes the previous one. In half of the runs, it
// then deletes the item.
func (r *runner) updateOneItem() {
	node := r.Nodes - 1
	var seen check.CausalContext
	for i := 0; i < r.Updates && r.Sched.Now() <= r.Until; i++ {
		if seen.Token == "" {
			seen = r.readItem(node, 0, 0, -1)
		}
		seen = r.sendWrite(node, 0, 0, seen, fmt.Sprint("u", i), false)
	}
	if r.Updates%2 == 0 {
		r.sendWrite(node, 0, 0, seen, "", false)
	}
}

// Verify reads every item through every node, stops the range pollers and returns a violation if the K2V
// index does not match the items. It must be called after all faults are healed.
func (wl *Workload) Verify() (found []check.Violation, err error) {
	r := wl.r
	for range 2 { // these passes trigger read repair
		r.readAll(func(int) int { return -1 })
		r.Env.Sleep(r.Env.Background(), repairTime)
	}
	r.readAll(func(node int) int { return node })
	r.finishedAt = r.Sched.Now()
	if err := wl.pollers.Wait(); err != nil {
		return nil, err
	}
	return r.checkIndex()
}

// ReadBack reads every item through every node. Unlike Verify, it expects neither that the reads succeed nor that
// the replicas have converged.
func (wl *Workload) ReadBack() { wl.r.readAll(func(int) int { return -1 }) }

// repairTime is the time allowed for read repair to finish.
const repairTime = 5 * time.Second

// readAll reads every item through every node, with the nodes in parallel.
func (r *runner) readAll(end func(node int) int) {
	g := rt.NewGroup(r.Env, r.Env.Background())
	for node := range r.Nodes {
		g.Go("item reader", func(context.Context) error {
			for pk := range r.partitionKeys {
				for sk := range r.sortKeys {
					r.readItem(node, pk, sk, end(node))
				}
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		rt.Break("item readers: %v", err)
	}
}

// historyKey returns the key under which an item appears in histories.
func historyKey(pk, sk int) string { return fmt.Sprintf("pk%d/sk%d", pk, sk) }

// readItem reads an item and records the result. end is the node's index for a final read, and -1 otherwise.
func (r *runner) readItem(node, pk, sk, end int) check.CausalContext {
	op := check.ItemOp{Key: historyKey(pk, sk), Node: end + 1}
	i := r.History.Begin(r.Sched.Now(), op)
	item, err := r.clientFor(node).Read(r.Env.Background(), fmt.Sprint("pk", pk), fmt.Sprint("sk", sk))
	return r.recordRead(i, item, err)
}

// recordRead records the result of read i and returns its causal context.
func (r *runner) recordRead(i int, item client.Item, err error) (s check.CausalContext) {
	if err != nil && !errors.Is(err, client.ErrNoSuchItem) {
		r.History.End(r.Sched.Now(), i, check.Unknown)
		return s
	}
	s = stateOf(item)
	r.History.End(r.Sched.Now(), i, check.OK)
	s.At = r.History.Ops[i].Return
	r.History.Ops[i].Got = s
	r.Sched.AddToTrace("item read", uint64(i), uint64(len(s.Values)), 0)
	return s
}

// stateOf returns an item's token and sorted values.
func stateOf(item client.Item) check.CausalContext {
	s := check.CausalContext{Token: string(item.Token)}
	for _, v := range item.Values {
		if v == nil {
			s.Deleted = true
		} else {
			s.Values = append(s.Values, string(v))
		}
	}
	slices.Sort(s.Values)
	return s
}

// pollRangeUntilDone polls a partition key until the run has finished and no changes remain.
func (r *runner) pollRangeUntilDone(pk int) {
	marker, prefix := "", fmt.Sprintf("pk%d/", pk)
	for n, over := pk, false; !over; n++ {
		last, addPolled := r.finishedAt > 0, r.History.BeginRangePoll()
		news, err := r.clientFor(n).PollRange(r.Env.Background(), client.Search{PK: fmt.Sprint("pk", pk)},
			marker, pollTimeout/2)
		switch {
		case errors.Is(err, client.ErrMarkerExpired):
			// The next poll returns all items again, and those that it lacks count as deleted.
			marker = ""
			for sk := range r.sortKeys {
				delete(r.History.Polled, historyKey(pk, sk))
			}
			continue
		case err != nil && !errors.Is(err, client.ErrNotModified):
			r.Env.Sleep(r.Env.Background(), time.Second)
			over = last && r.Sched.Now() > r.finishedAt+pollTimeout
			continue
		case err != nil:
			over = last
			continue
		}
		for _, item := range news.Items {
			addPolled(prefix+item.SortKey, stateOf(item))
		}
		marker = news.Marker
	}
}

// checkIndex compares the K2V index with a recount of the items.
func (r *runner) checkIndex() (found []check.Violation, err error) {
	c, ctx := r.clientFor(0), r.Env.Background()
	got, err := c.ReadIndex(ctx, client.Search{})
	for page := got; err == nil && page.More; {
		page, err = c.ReadIndex(ctx, client.Search{Start: page.NextStart})
		got.Partitions = append(got.Partitions, page.Partitions...)
	}
	if err != nil {
		return nil, fmt.Errorf("read the index: %w", err)
	}
	var want []client.PartitionCounts
	for pk := range r.partitionKeys {
		p := client.PartitionCounts{PK: fmt.Sprint("pk", pk)}
		all, err := readAllPages(ctx, c, client.Search{PK: p.PK, Tombstones: true})
		if err != nil {
			return nil, fmt.Errorf("read partition %s: %w", p.PK, err)
		}
		for _, item := range all {
			live := slices.DeleteFunc(slices.Clone(item.Values),
				func(v client.Value) bool { return v == nil })
			for _, v := range live {
				p.Values, p.Bytes = p.Values+1, p.Bytes+int64(len(v))
			}
			p.Entries += int64(min(len(live), 1))
			p.Conflicts += int64(min(len(item.Values)-1, 1))
		}
		if p.Entries > 0 {
			want = append(want, p)
		}
	}
	if !slices.Equal(got.Partitions, want) {
		found = append(found, check.Violation{
			Kind: check.IndexWrong,
			Key:  "index",
			Op:   -1,
			By:   -1,
			Text: strings.ReplaceAll(fmt.Sprintf("the index has %+v, the items add up to %+v", got.Partitions, want),
				"\n", " "),
		})
	}
	return found, nil
}
