package s3_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"granary/core/api/intake"
	"granary/core/api/s3"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/netsim"
	simworld "granary/sim/world"
)

// Keys of the tests: the admin may do everything, the guest nothing unless granted.
const (
	adminKey = "GKADMIN"
	guestKey = "GKGUEST"
	region   = "test-1"
)

// epoch is the time at which a test begins. The node's disks have no latency, so requests do not advance it.
var epoch = time.Date(2026, 3, 4, 5, 6, 7, 89e6, time.UTC)

// world is an endpoint over the stores of a single simulated node, which has one bucket. Its methods run the
// simulation until they are done, so tests need not know about tasks.
type world struct {
	t       testing.TB
	sim     *simworld.World
	host    *simworld.Machine
	env     *testEnv
	objects *objectProbe
	buckets *bucketProbe
	config  s3.Config
	h       *s3.Handler
	ready   error

	secrets  map[string]string // by access key
	uploadID object.UploadID   // see lastUpload

	running sync.Mutex // held while the simulation runs
	inTask  bool       // run is waiting for a task
}

// newWorld returns a world that ends with the test.
func newWorld(t testing.TB) *world {
	w := startWorld(t)
	t.Cleanup(w.sim.Close)
	return w
}

// startWorld returns a world whose simulation the caller must close.
func startWorld(t testing.TB) *world {
	const startTime = time.Second
	o := simworld.DefaultOptions(1, netsim.UniformTopology("single", 1, 1, netsim.Path{}, netsim.Path{}))
	o.Sched.Epoch = epoch.Add(-startTime)
	sim, err := simworld.New(o)
	w := &world{t: t, sim: sim, secrets: map[string]string{adminKey: "admin-secret", guestKey: "guest-secret"}}
	w.check(err)

	m := sim.Machines[0]
	w.check(sim.Sched.RunUntil(startTime, func() bool { return !m.Down() }))
	w.host, w.env = m, &testEnv{Env: m.Env, wall: epoch, counts: map[string]float64{}}
	w.run(func(ctx context.Context) error {
		params := layout.DefaultParams()
		params.Replicas, params.Partitions = 1, 1
		role := layout.Role{Node: m.ID, Zone: "a", Capacity: o.Capacity}
		return w.host.Node.Cluster().Joiner().Bootstrap(ctx, params, role)
	})
	w.check(sim.Sched.Run(startTime - sim.Sched.Now()))

	w.putKey(identity.Key{ID: adminKey, CreateBuckets: true, EnableObjectLock: true})
	w.putKey(identity.Key{ID: guestKey})
	w.run(func(ctx context.Context) error {
		_, err := w.host.Node.Buckets().Create(ctx, "bucket", adminKey)
		return err
	})

	w.objects = &objectProbe{Objects: s3.AdaptObjectStore(w.host.Node.Objects())}
	w.buckets = &bucketProbe{Store: w.host.Node.Buckets()}
	w.config = s3.Config{
		Env:       w.env,
		Objects:   w.objects,
		Buckets:   w.buckets,
		Keys:      w.host.Node.Identities(),
		Region:    region,
		SigV2:     auth.SigV2Links,
		Domain:    []string{"s3.example.org"},
		Documents: intake.NewMemoryBudget(w.env),
		Ready:     func() error { return w.ready },
	}
	w.restart()
	return w
}

// reusedWorld keeps a world for as long as no request has written to it. It serves tests that send hundreds of
// requests, of which most are refused, and for which starting a node each time would be too slow.
type reusedWorld struct {
	setUp func(*world)
	w     *world // nil if the next request needs a new one
}

// get returns the world, with an empty log.
func (r *reusedWorld) get(t testing.TB) *world {
	if r.w == nil {
		r.w = startWorld(t)
		r.setUp(r.w)
	}
	r.w.t = t
	r.w.env.lines = nil
	r.w.objects.gets = nil
	return r.w
}

// serve sends a request to the world and passes the response to check. It then discards a world that may have changed.
func (r *reusedWorld) serve(t testing.TB, build func(*world) *http.Request, check func(*world, *http.Response)) {
	in := build(r.get(t))
	resp := r.w.serve(in)
	if in.Method != "GET" && in.Method != "HEAD" && resp.StatusCode < 400 {
		defer r.discard()
	}
	check(r.w, resp)
}

func (r *reusedWorld) discard() {
	if r.w != nil {
		r.w.sim.Close()
		r.w = nil
	}
}

// restart replaces the endpoint with one that has the current config.
func (w *world) restart() { w.h = s3.New(w.config) }

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// run calls f in a task of the node, and fails the test if f fails. A callback of a running request may call it too.
func (w *world) run(f func(context.Context) error) {
	w.t.Helper()
	ctx := w.env.Background()
	if w.inTask {
		w.sim.Sched.Fail(f(ctx))
		return
	}

	var err error
	w.inTask = true
	simErr := w.simulate(func() { err = f(ctx) })
	w.inTask = false
	w.check(errors.Join(err, simErr))
}

// simulate runs the simulation until a new task of the node has called f. Any goroutine may call it.
func (w *world) simulate(f func()) error {
	w.running.Lock()
	defer w.running.Unlock()
	done := false
	w.env.Spawn("test", func() {
		f()
		done = true
	})
	return w.sim.Sched.RunUntil(time.Minute, func() bool { return done })
}

// ServeHTTP serves the requests of a real HTTP server, one at a time.
func (w *world) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	aborted := false
	err := w.simulate(func() { aborted = w.serveInTask(out, r) })
	if err != nil {
		w.t.Error(err)
	}
	if aborted {
		panic(http.ErrAbortHandler)
	}
}

// serveInTask calls the endpoint, and reports whether it has aborted the response.
func (w *world) serveInTask(out http.ResponseWriter, r *http.Request) (aborted bool) {
	defer func() {
		v := recover()
		if aborted = v == http.ErrAbortHandler; v != nil && !aborted {
			panic(v)
		}
	}()
	w.h.ServeHTTP(out, r)
	return false
}

// testEnv is the node's environment as the endpoint sees it. It records the endpoint's logs and counters, has a clock
// that tests can set, and makes the IDs in responses independent of the simulation.
type testEnv struct {
	rt.Env
	wall   time.Time
	lines  []string
	counts map[string]float64
}

func (e *testEnv) Self() rt.NodeID { return rt.NodeID{1, 2, 3} }

func (e *testEnv) Wall() time.Time { return e.wall }

func (e *testEnv) Rand(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }

func (e *testEnv) Secret(n int) []byte { return bytes.Repeat([]byte{0xa5}, n) }

func (e *testEnv) Info(m string, kv ...any) { e.log("info", m, kv) }

func (e *testEnv) Warn(m string, kv ...any) { e.log("warn", m, kv) }

func (e *testEnv) Error(m string, kv ...any) { e.log("error", m, kv) }

func (e *testEnv) log(level, msg string, kv []any) {
	e.lines = append(e.lines, fmt.Sprint(level, " ", msg, " ", kv))
}

func (e *testEnv) Count(name string, delta float64, labels ...string) {
	e.counts[name+" "+strings.Join(labels, " ")] += delta
}

// The remaining methods use the stores directly, as an operator or another node would.

// putKey creates or replaces an access key. Without a secret, it gets the one that requests are signed with.
func (w *world) putKey(k identity.Key) {
	w.t.Helper()
	if k.Secret == "" {
		k.Secret = w.secrets[string(k.ID)]
	}
	w.run(func(ctx context.Context) error {
		_, err := w.host.Node.Identities().PutKey(ctx, k)
		return err
	})
}

func (w *world) updateKey(id identity.KeyID, change func(*identity.Key)) {
	w.t.Helper()
	w.run(func(ctx context.Context) error {
		_, err := w.host.Node.Identities().UpdateIdentity(ctx, id, func(k *identity.Key) error {
			change(k)
			return nil
		})
		return err
	})
}

func (w *world) deleteKey(id identity.KeyID) {
	w.t.Helper()
	w.run(func(ctx context.Context) error { return w.host.Node.Identities().DeleteKey(ctx, id) })
}

// withBucket calls f with the current state of the bucket.
func (w *world) withBucket(f func(context.Context, bucket.Bucket) error) {
	w.t.Helper()
	w.run(func(ctx context.Context) error {
		b, err := w.buckets.ByName(ctx, "bucket")
		if err != nil {
			return err
		}
		return f(ctx, b)
	})
}

// bucket returns the current state of the bucket.
func (w *world) bucket() (found bucket.Bucket) {
	w.withBucket(func(_ context.Context, b bucket.Bucket) error {
		found = b
		return nil
	})
	return found
}

// grant sets what the guest may do in the bucket.
func (w *world) grant(to bucket.Grant) {
	w.t.Helper()
	w.run(func(ctx context.Context) error {
		_, err := w.buckets.ChangeGrant(ctx, "bucket", guestKey, func(g *bucket.Grant) {
			g.Read = to.Read
			g.Write = to.Write
			g.Owner = to.Owner
		})
		return err
	})
}

func (w *world) enableVersioning() {
	w.t.Helper()
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
		return w.buckets.SetVersioning(ctx, b, bucket.Versioned)
	})
}

// enableObjectLock gives the bucket versioning, and object lock without a default retention.
func (w *world) enableObjectLock() {
	w.t.Helper()
	w.enableVersioning()
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
		return w.buckets.SetObjectLock(ctx, b, bucket.ObjectLock{})
	})
}

// put stores an object without checksums.
func (w *world) put(key, data string, headers ...object.Header) (info object.Info) {
	w.t.Helper()
	body := plainBody{strings.NewReader(data), md5Of(data)}
	w.withBucket(func(ctx context.Context, b bucket.Bucket) (err error) {
		info, err = w.host.Node.Objects().Put(ctx, &b, object.Key(key), headers, int64(len(data)), body,
			object.WriteOptions{})
		return err
	})
	return info
}

// plainBody is content without checksums or encryption.
type plainBody struct {
	io.Reader
	etag string
}

func (b plainBody) Sums() (object.BodyDigests, error) { return object.BodyDigests{ETag: b.etag}, nil }
func (plainBody) SSEC() *ssec.Key                     { return nil }

func (w *world) remove(key object.Key) {
	w.t.Helper()
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
		return w.host.Node.Objects().Remove(ctx, &b, []object.RemoveRequest{{Key: key}})[0].Err
	})
}

// head returns the metadata of an object, or nil if there is none.
func (w *world) head(key object.Key) (found *object.Info) {
	w.t.Helper()
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
		info, err := w.host.Node.Objects().Head(ctx, b.ID, key, "")
		if errors.Is(err, object.ErrNoSuchKey) {
			return nil
		}
		found = &info
		return err
	})
	return found
}

// content returns the content of an object, which must exist.
func (w *world) content(key object.Key) string {
	w.t.Helper()
	var data strings.Builder
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
		o, err := w.host.Node.Objects().Get(ctx, b.ID, key, object.GetOptions{})
		if err != nil {
			return err
		}
		defer o.Close()
		r, err := o.Open(ctx, 0, o.Info().Size)
		if err != nil {
			return err
		}
		defer r.Close()
		_, err = io.Copy(&data, r)
		return err
	})
	return data.String()
}

// keys returns the keys of the first thousand objects.
func (w *world) keys() (keys []string) {
	w.t.Helper()
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
		page, err := w.host.Node.Objects().Lister().List(ctx, b.ID, object.ListQuery{Max: 1000})
		for _, e := range page.Entries {
			keys = append(keys, string(e.Key))
		}
		return err
	})
	return keys
}

// lastUpload in the target of a request stands for the upload that createUpload has created last.
const lastUpload = "uploadId=LAST"

func (w *world) createUpload(key object.Key) {
	w.t.Helper()
	w.withBucket(func(ctx context.Context, b bucket.Bucket) (err error) {
		w.uploadID, err = w.host.Node.Objects().Uploads().CreateUpload(ctx, b.ID, key, nil, "", "", nil,
			object.UploadOptions{})
		return err
	})
}
