package workload

import (
	"cmp"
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
	"granary/sim/wire"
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
	// Reachable, if not nil, lists the nodes that clients may contact. Op.Node is then an index into this
	// list, modulo its length.
	Reachable []int
	Bucket    string
	Level     check.ConsistencyLevel // consistency level of the bucket; empty means monotonic
	Region    string
	Key       auth.KeyID
	Secret    auth.Secret
	Link      wire.Link
	// Silent is the number of requests per thousand that get no reset when their node is killed.
	Silent int
	// Timeout is a client's deadline for one request; 0 means 30 s.
	Timeout time.Duration
	// Until is the virtual time after which clients start no more operations; 0 means no limit.
	Until   time.Duration
	History *check.History
	// OnGiveUp, if not nil, makes the clients of Run repeat an operation that meets a server error or gets no complete
	// response. It receives the failures of an operation that has failed AttemptsMax times.
	OnGiveUp func(op Op, failures []string)
}

// ResponseCounts counts responses by operation kind and result, such as "put 200" or "get refused".
type ResponseCounts map[string]int

// String lists the counts, sorted by name.
func (c ResponseCounts) String() string {
	text := ""
	for _, name := range slices.Sorted(maps.Keys(c)) {
		text += fmt.Sprintf("%s: %d\n", name, c[name])
	}
	return text
}

// Run executes a plan and returns when every client has finished. It must be called from a task of c.Env,
// after the bucket has been created.
func Run(c Config, p Plan) ResponseCounts {
	r := newRunner(c)
	execute := r.executeOp
	if c.OnGiveUp != nil {
		execute = r.executeWithRetries
	}
	r.runClients("client", p, execute)
	return r.stats
}

// ReadBackAll reads every key of the history completely, each through a different node, and lists the bucket
// through every node. The level is at least read-after-write. It records the reads, and returns the event
// number before them, for [check.Durable]. It must be called from a task of c.Env, after all faults are
// healed.
func ReadBackAll(c Config) (since int64, s ResponseCounts) {
	r := newRunner(c)
	since = c.History.Tick()
	level := check.ConsistencyLevel("")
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
	r.runParallel("verify", readers, func(reader int) {
		for i := reader; i < len(keys); i += readers {
			r.getObject(&Op{
				Client: reader,
				Node:   i % len(r.c.Reachable),
				Kind:   Get,
				Key:    keys[i],
				Level:  level,
			})
		}
	})
	for node := range r.c.Reachable {
		r.listObjects(&Op{Node: node, Kind: List, Max: 1000, Level: level})
	}
	return since, r.stats
}

// runner executes operations and records them in the history.
type runner struct {
	c      Config
	h      *check.History
	client wire.S3Client
	stats  ResponseCounts
	etags  map[string]string // last observed ETag of each conditionally written key
	// failures holds, by client, the latest response that calls for another attempt.
	failures map[int]string
}

func newRunner(c Config) *runner {
	c.Timeout = cmp.Or(c.Timeout, 30*time.Second)
	c.Nodes = max(c.Nodes, 1)
	if c.Reachable == nil {
		for i := range c.Nodes {
			c.Reachable = append(c.Reachable, i)
		}
	}
	return &runner{
		c:        c,
		h:        c.History,
		stats:    ResponseCounts{},
		etags:    map[string]string{},
		failures: map[int]string{},
		client: wire.S3Client{
			Client:  wire.Client{Sched: c.Sched, Env: c.Env, Link: c.Link},
			Signer:  auth.Signer{Key: c.Key, Secret: c.Secret, Region: c.Region, Service: "s3"},
			Serve:   c.Serve,
			Host:    "s3.test",
			Timeout: c.Timeout,
		},
	}
}

// runParallel calls f in n tasks and waits for them. A panic in any task fails the run.
func (r *runner) runParallel(name string, n int, f func(i int)) {
	g := rt.NewGroup(r.c.Env, r.c.Env.Background())
	for i := range n {
		g.Go(fmt.Sprintf("%s-%d", name, i), func(context.Context) error { f(i); return nil })
	}
	var p *rt.PanicError
	if err := g.Wait(); errors.As(err, &p) {
		rt.Break("workload: %v\n%s", p, p.Stack)
	}
}

// runClients calls do for each operation of a plan. Clients run concurrently, each in plan order.
func (r *runner) runClients(name string, p Plan, do func(*Op)) {
	lines := make([][]Op, p.Clients)
	for _, op := range p.Ops {
		lines[op.Client] = append(lines[op.Client], op)
	}
	r.runParallel(name, p.Clients, func(client int) {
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

func (r *runner) executeOp(op *Op) {
	switch op.Kind {
	case Put, Abandon, Create, Replace:
		r.putObject(op)
	case Get, Range:
		r.getObject(op)
	case Head:
		r.headObject(op)
	case Delete, Remove:
		r.deleteObject(op)
	case DeleteMany:
		r.deleteMany(op)
	case List:
		r.listObjects(op)
	case Copy:
		r.copyObject(op)
	case Multipart, Abort:
		r.multipartUpload(op)
	default:
		rt.Break("workload: kind %q", op.Kind)
	}
}

// beginOp records the call of an operation, filling in its client and consistency level.
func (r *runner) beginOp(op *Op, rec check.Op) int {
	rec.Client, rec.Level = op.Client, cmp.Or(op.Level, r.c.Level, check.Monotonic)
	if rec.Level == check.Eventual && !op.Kind.isRead() { // writes never depend on an eventual read
		rec.Level = check.ReadAfterWrite
	}
	return r.h.Begin(r.c.Sched.Now(), rec)
}

func (r *runner) endOp(i int, o check.Outcome) { r.h.End(r.c.Sched.Now(), i, o) }
