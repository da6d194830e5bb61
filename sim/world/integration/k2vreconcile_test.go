package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// pollCluster is a cluster without anti-entropy in which every node is a replica, and a client that polls the
// partition key "p". Its methods must run in the story of runPollCluster.
type pollCluster struct {
	*testWorld
	t       *testing.T
	ctx     context.Context
	clients []*k2v.Client
	cutOff  *world.Machine   // loses its K2V and table requests to and from other nodes
	full    []*world.Machine // refuse the items of other replicas
	calls   map[string]int   // number of handled RPCs, by method

	marker string
	polled map[string]string // the last polled values of each item
}

func runPollCluster(t *testing.T, replicas int, roundTrip time.Duration, mutant string, story func(*pollCluster)) {
	t.Helper()
	c := &pollCluster{t: t, calls: map[string]int{}, polled: map[string]string{}}
	path := netsim.Path{Delay: roundTrip / 2}
	o := world.DefaultOptions(1, netsim.UniformTopology("sites", replicas, 1, path, netsim.Path{}))
	o.Replicas = replicas
	o.PauseAntiEntropy = true
	o.CommitLatency = 2 * time.Millisecond
	o.Intercept = func(ctx context.Context, from rt.NodeID, to *world.Machine, method string,
		handle func(context.Context) error) error {
		crosses := c.cutOff != nil && (from == c.cutOff.ID) != (to == c.cutOff)
		if crosses && (strings.HasPrefix(method, "k2v.") || strings.HasPrefix(method, "table.")) {
			return errors.New("lost")
		}
		if method == "k2v.merge" && slices.Contains(c.full, to) {
			return replica.ErrFull
		}
		c.calls[method]++
		return handle(ctx)
	}

	w, err := newFormedCluster(t, o, mutant)
	if err != nil {
		t.Fatal(err)
	}
	key, err := w.MakeBucket("bucket")
	if err != nil {
		t.Fatal(err)
	}
	for i := range w.Machines {
		c.clients = append(c.clients, k2vClient(w, i, key))
	}

	err = w.Do(time.Hour, func(ctx context.Context) error {
		c.testWorld, c.ctx = w, ctx
		c.Env.Sleep(ctx, 2*time.Second) // until every node knows the bucket
		story(c)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// write stores a value under each sort key through a node. It expects success, unless that node is cut off: it
// then keeps the values to itself.
func (c *pollCluster) write(node int, token k2v.CausalityToken, v k2v.Value, sortKeys ...string) {
	c.t.Helper()
	var batch []k2v.BatchWrite
	for _, sk := range sortKeys {
		w := k2v.BatchWrite{PK: "p", SK: sk, Value: v}
		if token != "" {
			w.Token = &token
		}
		batch = append(batch, w)
	}
	err := c.clients[node].InsertBatch(c.ctx, batch)
	if (err != nil) != (c.cutOff == c.Machines[node]) {
		c.t.Errorf("write through node %d: %v", node, err)
	}
}

// poll fetches all changes through a node, and returns the number of pages.
func (c *pollCluster) poll(node int) (pages int) {
	c.t.Helper()
	for more := true; more; pages++ {
		news, err := c.clients[node].PollRange(c.ctx, k2v.Search{PK: "p"}, c.marker, 0)
		if err != nil {
			c.t.Errorf("poll through node %d: %v", node, err)
			return pages
		}
		c.record(news)
		more = news.More
	}
	return pages
}

func (c *pollCluster) record(news k2v.RangeChanges) {
	for _, item := range news.Items {
		c.polled[item.SortKey] = fmt.Sprintf("%.3s", item.LiveValues())
	}
	c.marker = news.Marker
}

// countPolled returns the number of items whose last polled values are the given ones.
func (c *pollCluster) countPolled(values string) (n int) {
	for _, polled := range c.polled {
		if polled == values {
			n++
		}
	}
	return n
}

func sortKeysUpTo(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint(i))
	}
	return keys
}

// Two clients write each item at about the same time through different nodes, without any fault. The poll
// must end with both values.
func TestK2VPollReturnsConcurrentValues(t *testing.T) {
	const roundTrip = 400 * time.Microsecond
	for _, mutant := range sched.MutantsToTest("k2v: a poll does not reconcile") {
		runPollCluster(t, 3, roundTrip, mutant, func(c *pollCluster) {
			c.poll(0)
			c.Env.Go("poller", func() {
				for c.ctx.Err() == nil {
					news, err := c.clients[0].PollRange(c.ctx, k2v.Search{PK: "p"}, c.marker, time.Minute)
					if err == nil {
						c.record(news)
					}
				}
			})

			keys := sortKeysUpTo(40)
			for i, sk := range keys {
				c.Env.Go("writer", func() { c.write(0, "", k2v.Value("x"), sk) })
				c.Env.Sleep(c.ctx, time.Duration(i)*roundTrip/20)
				c.write(2, "", k2v.Value("y"), sk)
				c.Env.Sleep(c.ctx, 200*time.Millisecond)
			}
			if n := c.countPolled("[x y]"); (n == len(keys)) != (mutant == "") {
				t.Errorf("mutant %q: %d of %d items were last polled with both values", mutant, n, len(keys))
			}
		})
	}
}

// A node returns with a failed deletion of a value that has been replaced since. Neither kind of poll may report
// the item as deleted, which bucket replication would copy to its destination.
func TestK2VPollJoinsLaggingReplica(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a poll takes silence for agreement") {
		runPollCluster(t, 3, 20*time.Millisecond, mutant, func(c *pollCluster) {
			c.write(0, "", k2v.Value("old"), "range", "item")
			c.Env.Sleep(c.ctx, time.Second)
			tokens := map[string]k2v.CausalityToken{}
			for _, sk := range []string{"range", "item"} {
				old, _ := c.clients[0].Read(c.ctx, "p", sk)
				c.cutOff = c.Machines[1]
				c.write(1, old.Token, nil, sk)
				c.write(0, old.Token, k2v.Value("new"), sk)
				current, _ := c.clients[0].Read(c.ctx, "p", sk)
				tokens[sk] = current.Token
			}
			c.poll(0)

			c.cutOff = nil
			item, err := c.clients[1].Poll(c.ctx, "p", "item", tokens["item"], time.Second)
			if got := fmt.Sprintf("%s", item.LiveValues()); err != nil || got != "[new]" || len(item.Values) != 2 {
				t.Errorf("PollItem returned %q, %v", item.Values, err)
			}
			c.poll(0)
			if got := c.polled["range"]; (got == "[new]") != (mutant == "") {
				t.Errorf("mutant %q: PollRange last returned %s", mutant, got)
			}
		})
	}
}

// A poll returns a value that only one replica has, and that replica goes offline. The marker covers the value,
// so every later read and poll must include it. The first pass of bucket replication relies on the read.
func TestK2VPollWritesBack(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a poll does not write back") {
		runPollCluster(t, 3, 20*time.Millisecond, mutant, func(c *pollCluster) {
			c.cutOff = c.Machines[0]
			c.write(0, "", k2v.Value("x"), "k")
			c.cutOff = nil
			c.poll(0)

			c.cutOff = c.Machines[0]
			item, _ := c.clients[2].Read(c.ctx, "p", "k")
			c.write(2, "", k2v.Value("y"), "k")
			c.poll(2)
			if got := c.polled["k"]; (len(item.Values) == 1 && got == "[x y]") != (mutant == "") {
				t.Errorf("mutant %q: a read returned %q, and the next poll %s", mutant, item.Values, got)
			}
		})
	}
}

// A poll sends no further request if the replicas agree, and otherwise a few for all items together.
func TestK2VPollCost(t *testing.T) {
	for _, replicas := range []int{2, 3} {
		runPollCluster(t, replicas, 100*time.Millisecond, "", func(c *pollCluster) {
			expectCalls := func(what string, most int) {
				c.Env.Sleep(c.ctx, 5*time.Second)
				clear(c.calls)
				c.poll(0)
				if reads, writes := c.calls["table.ranges"], c.calls["k2v.merge"]; max(reads, writes) > most {
					t.Errorf("%d replicas that %s: %d reads and %d writes", replicas, what, reads, writes)
				}
			}

			keys := sortKeysUpTo(100)
			c.write(0, "", k2v.Value("x"), keys...)
			expectCalls("agree", 0)
			c.cutOff = c.Machines[0]
			c.write(0, "", k2v.Value("y"), keys...)
			c.cutOff = nil
			expectCalls("differ", replicas)
			if n := c.countPolled("[x y]"); n != len(keys) {
				t.Errorf("%d replicas: %d of %d items have both values", replicas, n, len(keys))
			}
		})
	}
}

// With two replicas, one is enough for a read, and so for a poll, although nothing can be written back.
func TestK2VPollWithoutWriteQuorum(t *testing.T) {
	runPollCluster(t, 2, 20*time.Millisecond, "", func(c *pollCluster) {
		c.write(0, "", k2v.Value("x"), "k")
		c.Crash(c.Machines[1])
		c.poll(0)
		if got := c.polled["k"]; got != "[x]" {
			t.Errorf("the poll returned %q", got)
		}
	})
}

// Only one replica has a value, and the others have no space for it. Polls must go on, or a mailbox could not be
// opened to delete messages.
func TestK2VPollWithFullReplicas(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a poll needs free space") {
		runPollCluster(t, 3, 20*time.Millisecond, mutant, func(c *pollCluster) {
			c.write(0, "", k2v.Value("x"), "stored")
			c.cutOff = c.Machines[0]
			c.write(0, "", k2v.Value("y"), "failed")
			c.cutOff, c.full = nil, c.Machines[1:]

			news, err := c.clients[0].PollRange(c.ctx, k2v.Search{PK: "p"}, "", 0)
			c.record(news)
			if got := c.polled["stored"]; (got == "[x]") != (mutant == "") {
				t.Errorf("mutant %q: the poll returned %q, %v", mutant, got, err)
			}
		})
	}
}

// A lagging replica returns small copies of items that are large on the others. The joined items must be
// spread over several responses, and none may be skipped.
func TestK2VPollDefersLargeItems(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: a marker covers deferred items") {
		runPollCluster(t, 3, time.Millisecond, mutant, func(c *pollCluster) {
			keys := sortKeysUpTo(12)
			c.cutOff = c.Machines[1]
			c.write(1, "", k2v.Value("y"), keys...)
			c.write(0, "", slices.Repeat(k2v.Value("x"), 1<<20), keys...)
			c.poll(0)

			c.cutOff = c.Machines[2]
			pages := c.poll(1)
			if n := c.countPolled("[xxx y]"); (pages > 1 && n == len(keys)) != (mutant == "") {
				t.Errorf("mutant %q: %d of %d items have both values after %d pages", mutant, n, len(keys), pages)
			}
		})
	}
}
