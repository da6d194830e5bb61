package expiration

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/kv/memkv"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/expiry"
	"granary/sim/sched"
)

// town has two nodes and two buckets, of which each has two pages. The first node that is up walks them.
type town struct {
	t     *testing.T
	s     *sched.Sched
	down  map[rt.NodeID]bool
	fails map[string]error // of the first page of a bucket
	lag   time.Duration    // of a page
	lists int              // of all buckets
	log   []string         // what was expired: hour, node, bucket, page
}

var nodes = []rt.NodeID{{1}, {2}}

func (tw *town) FirstInSyncReplica(layout.Prefix) (rt.NodeID, bool) {
	i := slices.IndexFunc(nodes, func(id rt.NodeID) bool { return !tw.down[id] })
	return nodes[i], true
}

func (tw *town) AwaitLease(context.Context) error { return nil }

func (tw *town) ByName(_ context.Context, name string) (bucket.Bucket, error) {
	return bucket.Bucket{ID: bucket.BucketID{name[0] - 'a' + 1}, Name: name}, nil
}

func (tw *town) ByNameFromQuorum(ctx context.Context, name string) (bucket.Bucket, error) {
	return tw.ByName(ctx, name)
}

func (tw *town) IDs(from bucket.BucketID) iter.Seq2[bucket.BucketID, error] {
	tw.lists++
	return func(yield func(bucket.BucketID, error) bool) {
		for id := max(from[0], 1); id <= 2 && yield(bucket.BucketID{id}, nil); id++ {
		}
	}
}

func (tw *town) Search(q bucket.SearchQuery) ([]bucket.Bucket, error) {
	all := []bucket.Bucket{{ID: bucket.BucketID{2}, Name: "b"}, {ID: bucket.BucketID{1}, Name: "a"}}
	return slices.DeleteFunc(all, func(b bucket.Bucket) bool { return bucket.WithID(b.ID) != q.In }), nil
}

// node is the town, as a node sees its objects.
type node struct {
	*town
	env *sched.Env
}

func (n node) ExpirePage(ctx context.Context, b *bucket.Bucket, _ time.Time, from []byte) (expiry.Stats,
	error) {
	hour := int(n.s.Now() / time.Hour)
	n.log = append(n.log, fmt.Sprintf("%d:%d%s%d", hour, n.env.Self()[0], b.Name, len(from)))
	if err := n.env.Sleep(ctx, n.lag); err != nil {
		return expiry.Stats{}, err
	}
	if from == nil {
		return expiry.Stats{Next: []byte{1}}, n.fails[b.Name]
	}
	return expiry.Stats{}, nil
}

// start starts a node on its store.
func (tw *town) start(id rt.NodeID, image *memkv.DiskImage) (*sched.Env, *job.Registry) {
	env := tw.s.NewEnv(id, fmt.Sprint("node", id[0]))
	jobs := job.NewRegistry(env)
	env.Go("start", func() {
		New(Config{
			Env:          env,
			KV:           memkv.Open(env, image, memkv.Options{}),
			Objects:      node{tw, env},
			Buckets:      tw,
			Topology:     tw,
			Jobs:         jobs,
			CheckResumed: func() error { return nil },
		}).Start(rt.NewGroup(env, env.Background()))
	})
	return env, jobs
}

// expect runs the world to an hour, and compares what was expired since.
func (tw *town) expect(hour int, want string) {
	tw.t.Helper()
	if err := tw.s.Run(time.Duration(hour)*time.Hour - tw.s.Now()); err != nil {
		tw.t.Fatal(err)
	}
	if got := strings.Join(tw.log, " "); got != want {
		tw.t.Errorf("until hour %d: %s, want %s", hour, got, want)
	}
	tw.log = nil
}

// TestWorker: one node scans each bucket once a day, and another takes over when it is down. A failed page is
// retried and does not block other pages.
func TestWorker(t *testing.T) {
	w := &town{
		t:     t,
		s:     sched.New(sched.Options{Seed: 1}),
		down:  map[rt.NodeID]bool{},
		fails: map[string]error{},
	}
	t.Cleanup(w.s.Stop)
	images := []*memkv.DiskImage{memkv.NewDiskImage(), memkv.NewDiskImage()}
	first, _ := w.start(nodes[0], images[0])
	_, jobs := w.start(nodes[1], images[1])
	midnight := 24 - first.Wall().UTC().Hour() // hours until then, at most
	w.expect(midnight-1, "0:1a0 0:1a1 0:1b0 0:1b1")
	w.expect(midnight+2, fmt.Sprintf("%d:1a0 %[1]d:1a1 %[1]d:1b0 %[1]d:1b1", midnight))

	w.down[nodes[0]] = true
	w.fails["a"] = errors.New("a replica is away")
	w.expect(midnight+3, fmt.Sprintf("%d:2a0 %[1]d:2a1 %[1]d:2b0 %[1]d:2b1", midnight+2))
	if s := jobs.Find(JobName).State(); !strings.Contains(s.Error, `bucket "a": a replica is away`) {
		t.Errorf("%+v", s)
	}
	delete(w.fails, "a")
	w.expect(midnight+4, fmt.Sprintf("%d:2a0 %[1]d:2a1", midnight+3))
}

// TestScanLongerThanADayFinishes: a scan that takes more than a day still completes. Buckets are listed only
// to find the next one.
func TestScanLongerThanADayFinishes(t *testing.T) {
	w := &town{t: t, s: sched.New(sched.Options{Seed: 1}), lag: 9 * time.Hour}
	t.Cleanup(w.s.Stop)
	w.start(nodes[0], memkv.NewDiskImage())
	w.expect(36, "0:1a0 9:1a1 18:1b0 27:1b1")
	if w.lists != 2 {
		t.Errorf("listed all buckets %d times, want 2", w.lists)
	}
	w.expect(39, "37:1a0")
}

// TestRestartResumesFromCursor: a node that restarts between two pages resumes at the second.
func TestRestartResumesFromCursor(t *testing.T) {
	w := &town{t: t, s: sched.New(sched.Options{Seed: 1}), down: map[rt.NodeID]bool{}}
	t.Cleanup(w.s.Stop)
	image := memkv.NewDiskImage()
	env, _ := w.start(nodes[0], image)
	if err := w.s.RunUntil(2*time.Hour, func() bool { return len(w.log) == 1 }); err != nil {
		t.Fatal(err)
	}
	if err := w.s.Run(pagePause / 2); err != nil {
		t.Fatal(err)
	}
	w.s.After(0, env.Kill)
	w.start(nodes[0], image)
	w.expect(3, "0:1a0 0:1a1 0:1b0 0:1b1")
}

// The job rests after a page only while clients are active.
func TestYieldsToClients(t *testing.T) {
	const lag = 200 * time.Millisecond
	for clients, want := range map[bool]time.Duration{false: lag + pagePause, true: 4*lag + pagePause} {
		w := &town{t: t, s: sched.New(sched.Options{Seed: 1}), lag: lag}
		t.Cleanup(w.s.Stop)
		_, jobs := w.start(nodes[0], memkv.NewDiskImage())
		awaitPage := func(n int) time.Duration {
			if err := w.s.RunUntil(2*time.Hour, func() bool { return len(w.log) == n }); err != nil {
				t.Fatal(err)
			}
			return w.s.Now()
		}
		began := awaitPage(1)
		if clients {
			jobs.NoteClientRequest()
		}
		if got := awaitPage(2) - began; (got - want).Abs() > lag/2 {
			t.Errorf("clients=%v: %v between pages, want %v", clients, got, want)
		}
	}
}

// A node that runs for 25 minutes a day scans every bucket each day, but none in its first 15 minutes.
func TestPartTimeNode(t *testing.T) {
	w := &town{t: t, s: sched.New(sched.Options{Seed: 1}), lag: saveInterval}
	t.Cleanup(w.s.Stop)
	image := memkv.NewDiskImage()
	for day := range 3 {
		env, jobs := w.start(nodes[0], image)
		w.s.After(25*time.Minute, env.Kill)
		w.s.After(time.Minute, func() { env.Go("request", jobs.Find(JobName).Wake) })
		if err := w.s.Run(15*time.Minute - time.Second); err != nil || len(w.log) > 0 {
			t.Fatalf("day %d: scanned %v in the first 15 minutes; error %v", day, w.log, err)
		}
		w.expect(24*(day+1), fmt.Sprintf("%d:1a0 %[1]d:1a1 %[1]d:1b0 %[1]d:1b1", 24*day))
	}
}
