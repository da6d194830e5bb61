package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/sim/check"
	"granary/sim/sched"
	"granary/sim/workload/wire"
)

// Config connects the clients with the store. Sched, Env, Serve, Bucket, Region, Key, Secret and History must
// be set.
type Config struct {
	Sched *sched.Sched
	// Env is the environment of the clients; no node uses it.
	Env *sched.Env
	// Serve returns the handler of a node and the Env in which it runs. ok is false while the node is down;
	// clients then get a refused connection.
	Serve func(node int) (env *sched.Env, handler http.Handler, ok bool)
	// Nodes is the number of nodes; 0 means 1.
	Nodes int
	// At, if not nil, lists the nodes that clients may ask. The node of an operation is then an index into
	// At, modulo its length.
	At     []int
	Bucket string
	Level  check.Level // consistency level of the bucket
	Region string
	Key    auth.KeyID
	Secret auth.Secret
	Link   wire.Link
	// Silent is the number of requests per thousand that get no reset when their node is killed.
	Silent int
	// Timeout is a client's deadline for one request; 0 means 30 s.
	Timeout time.Duration
	// Until is the time after which no client begins another operation; 0: never.
	Until   time.Duration
	History *check.History
}

// Stats counts answers by the kind of the request and the result, as "put 200" or "get refused".
type Stats map[string]int

// String lists the counts, sorted by name.
func (s Stats) String() string {
	text := ""
	for _, name := range slices.Sorted(maps.Keys(s)) {
		text += fmt.Sprintf("%s: %d\n", name, s[name])
	}
	return text
}

// Run carries out a plan and returns when every client has finished. It must be called from a task of c.Env,
// after the bucket was created.
func Run(c Config, p Plan) Stats {
	r := newRunner(c)
	r.clients("client", p, r.do)
	return r.stats
}

// Verify reads every key of the history completely, each through a different node, and lists the bucket
// through every node. The level is at least read-after-write. It records the reads, and returns the event
// number before them, for [check.Durable]. It must be called from a task of c.Env, after all faults are
// healed.
func Verify(c Config) (since int64, s Stats) {
	r := newRunner(c)
	since = c.History.Tick()
	level := check.Level("")
	if c.Level == check.Eventual {
		level = check.ReadAfterWrite
	}
	var keys []string
	for i := range c.History.Ops {
		if op := &c.History.Ops[i]; op.Key != "" {
			keys = append(keys, op.Key)
		}
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	const readers = 4
	r.parallel("verify", readers, func(reader int) {
		for i := reader; i < len(keys); i += readers {
			r.get(&Op{Client: reader, Node: i % len(r.c.At), Kind: Get, Key: keys[i],
				Level: level})
		}
	})
	for node := range r.c.At {
		r.list(&Op{Node: node, Kind: List, Max: 1000, Level: level})
	}
	return since, r.stats
}

// runner carries out operations.
type runner struct {
	c      Config
	h      *check.History
	client wire.S3Client
	stats  Stats
	etags  map[string]string // seen last, of keys that are written under conditions
}

func newRunner(c Config) *runner {
	if c.Timeout == 0 {
		c.Timeout = 30 * time.Second
	}
	c.Nodes = max(c.Nodes, 1)
	if c.At == nil {
		for i := range c.Nodes {
			c.At = append(c.At, i)
		}
	}
	return &runner{
		c: c, h: c.History, stats: Stats{}, etags: map[string]string{},
		client: wire.S3Client{
			Client: wire.Client{Sched: c.Sched, Env: c.Env, Link: c.Link},
			Signer: auth.Signer{Key: c.Key, Secret: c.Secret, Region: c.Region, Service: "s3"},
			Serve:  c.Serve, Host: "s3.test", Timeout: c.Timeout,
		},
	}
}

// parallel calls f in n tasks and waits for them. A panic in one ends the run.
func (r *runner) parallel(name string, n int, f func(i int)) {
	g := rt.NewGroup(r.c.Env, r.c.Env.Background())
	for i := range n {
		g.Go(fmt.Sprintf("%s-%d", name, i), func(context.Context) error { f(i); return nil })
	}
	var p *rt.PanicError
	if err := g.Wait(); errors.As(err, &p) {
		rt.Break("workload: %v\n%s", p, p.Stack)
	}
}

// clients calls do for each operation of a plan. The clients work at once, each in the order of the plan.
func (r *runner) clients(name string, p Plan, do func(*Op)) {
	lines := make([][]Op, p.Clients)
	for _, op := range p.Ops {
		lines[op.Client] = append(lines[op.Client], op)
	}
	r.parallel(name, p.Clients, func(client int) {
		for i := range lines[client] {
			op := &lines[client][i]
			r.c.Env.Sleep(r.c.Env.Background(), op.Pause)
			if r.c.Until > 0 && r.c.Sched.Now() > r.c.Until {
				return
			}
			do(op)
		}
	})
}

func (r *runner) do(op *Op) {
	switch op.Kind {
	case Put, Abandon, Create, Replace:
		r.put(op)
	case Get, Range:
		r.get(op)
	case Head:
		r.head(op)
	case Delete, Remove:
		r.delete(op)
	case DeleteMany:
		r.deleteMany(op)
	case List:
		r.list(op)
	case Copy:
		r.copy(op)
	case Multipart, Abort:
		r.multipart(op)
	default:
		rt.Break("workload: kind %q", op.Kind)
	}
}

// begin records a call of the operation's client.
func (r *runner) begin(op *Op, rec check.Op) int {
	rec.Client, rec.Level = op.Client, op.Level
	if op.Level == "" {
		rec.Level = r.c.Level
	}
	if rec.Level == check.Eventual && !op.Kind.reads() { // writes never depend on an eventual read
		rec.Level = check.ReadAfterWrite
	}
	return r.h.Begin(r.c.Sched.Now(), rec)
}

func (r *runner) end(i int, o check.Outcome) { r.h.End(r.c.Sched.Now(), i, o) }
