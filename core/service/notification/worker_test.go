package notification

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/bucketworker"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
	"granary/netsim"
	simnet "granary/sim/net"
	"granary/sim/outside"
	"granary/sim/sched"
)

// testCluster has two nodes and the changes of two buckets, each with a webhook. The first node that is up tells it.
type testCluster struct {
	t       *testing.T
	s       *sched.Sched
	network *simnet.Net
	nodes   []*sched.Env
	workers []*Worker
	addrs   map[rt.NodeID]string
	down    []bool
	feed    map[bucket.BucketID][]changefeed.Change
	pageMax int
	many    int64 // more changes that wait than feed has
	hooks   map[string]*receiver
	marked  []object.Key // of the provisional changes that were marked as published

	readTime time.Duration // of each page of a feed
}

// receiver is a webhook.
type receiver struct {
	status int // that it answers; 0: 204
	broken int // how many answers are lost
	// handle, if set, returns the status for an event; 0 accepts it.
	handle func(ctx context.Context, event string) int
	got    []string
	last   map[string]string // sequencers by key
}

var photos, docs = bucket.BucketID{1}, bucket.BucketID{2}

func newTestCluster(t *testing.T, mutants ...string) *testCluster {
	w := &testCluster{
		t:       t,
		s:       sched.New(sched.Options{Seed: 1, Mutants: mutants}),
		addrs:   map[rt.NodeID]string{},
		pageMax: 3,
		feed:    map[bucket.BucketID][]changefeed.Change{},
		down:    make([]bool, 2),
		hooks:   map[string]*receiver{"photos": {}, "docs": {}},
	}
	t.Cleanup(w.s.Stop)
	topology := netsim.UniformTopology("flat", 2, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	model, err := netsim.NewModel(topology)
	if err == nil {
		w.network, err = simnet.New(w.s, model, simnet.DefaultOptions())
	}
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range topology.Nodes {
		id := rpc.Identity{}
		copy(id.Seed[:], n.Name)
		w.nodes, w.workers = append(w.nodes, w.s.NewEnv(simnet.NodeIDOf(id), n.Name)), append(w.workers, nil)
		w.start(i, n.Name, id)
	}
	w.run(time.Second)
	return w
}

func (tc *testCluster) start(i int, name string, id rpc.Identity) {
	env := tc.nodes[i]
	tr, err := tc.network.NewTransport(env, name, id)
	if err != nil {
		tc.t.Fatal(err)
	}
	tc.addrs[env.Self()] = tr.Addr()
	tr.Admit(func(rt.NodeID) bool { return true })
	env.Go("boot", func() {
		cfg := rpc.DefaultConfig()
		cfg.Clock = hlc.New(env, 0, func(context.Context, hlc.Stamp) error { return nil })
		ep := rpc.New(env, tr, cfg)
		ep.SetHooks(rpc.Hooks{Route: func(p rt.NodeID) (rpc.Route, bool) {
			return rpc.Route{Addr: tc.addrs[p]}, true
		}})
		servers := outside.Servers{"photos": tc.hooks["photos"], "docs": tc.hooks["docs"]}
		tc.workers[i] = New(Config{
			Env:           env,
			Changes:       tc,
			Buckets:       tc,
			Topology:      tc,
			Watcher:       tc,
			Endpoint:      ep,
			Outbound:      servers.Client(env),
			Jobs:          job.NewRegistry(env),
			Region:        "north",
			ConfirmedDate: env.Wall,
			IsPaused:      func() bool { return false },
		})
		ep.Start()
		tc.workers[i].Start(rt.NewGroup(env, env.Background()))
	})
}

func (tc *testCluster) run(d time.Duration) {
	tc.t.Helper()
	if err := tc.s.Run(d); err != nil {
		tc.t.Fatal(err)
	}
}

func (tc *testCluster) FirstInSyncReplica(layout.Prefix) (rt.NodeID, bool) {
	i := slices.Index(tc.down, false)
	return tc.nodes[i].Self(), true
}

func (tc *testCluster) ByName(_ context.Context, name string) (bucket.Bucket, error) {
	all, err := tc.BucketsWithFeeds()
	return all[slices.IndexFunc(all, func(b bucket.Bucket) bool { return b.Name == name })], err
}

func (tc *testCluster) BucketsWithFeeds() ([]bucket.Bucket, error) {
	hook := func(name string) []bucket.NotificationRule {
		return []bucket.NotificationRule{{
			Feed:   bucket.Notifier,
			URL:    "http://" + name + "/hook",
			Secret: "secret",
			Events: []string{"ObjectCreated:*", "ObjectRemoved:*"},
			Suffix: ".jpg",
		}}
	}
	return []bucket.Bucket{{ID: docs, Name: "docs", PrivateWebhooks: hook("docs")}, {Name: "empty"},
		{ID: photos, Name: "photos", PrivateWebhooks: hook("photos")}}, nil
}

func (tc *testCluster) WebhookFor(context.Context, string, string) (bucket.Webhook, error) {
	return bucket.Webhook{}, bucket.ErrNoSuchWebhook
}

func (tc *testCluster) ConsumersOf(bucket.BucketID) (bucket.ChangeConsumers, error) {
	return bucket.Notifier, nil
}

func (tc *testCluster) SyncNotificationFeeds(context.Context, bucket.Bucket) error { return nil }

// change appends a change to the feed of a bucket.
func (tc *testCluster) change(b bucket.BucketID, kind model.ChangeKind, key string) {
	n := len(tc.feed[b]) + 1
	order := binary.BigEndian.AppendUint64(make([]byte, 0, 24), uint64(n))
	tc.feed[b] = append(tc.feed[b], changefeed.Change{
		Key:      object.Key(key),
		Kind:     kind,
		At:       tc.nodes[1].Wall(),
		Position: append(order, make([]byte, 16)...),
		Sequence: order,
	})
	tc.signal(b)
}

func (tc *testCluster) signal(b bucket.BucketID) {
	for i, env := range tc.nodes {
		env.Go("signal", func() { tc.workers[i].activateBucket(b) })
	}
}

func (tc *testCluster) OnSignal(func(bucket.BucketID)) {}

func (tc *testCluster) Epoch() (bucketworker.Epoch, error) {
	return bucketworker.Epoch{Topology: uint64(1 + slices.Index(tc.down, false))}, nil
}

func (tc *testCluster) ListChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers, from []byte) (
	page []changefeed.Change, next []byte, err error) {
	if tc.readTime > 0 {
		tc.nodes[0].Sleep(ctx, tc.readTime)
	}
	for _, one := range tc.feed[b] {
		if one.Kind == 0 || string(one.Position) <= string(from) {
			continue
		}
		if len(page) == tc.pageMax {
			return page, page[len(page)-1].Position, nil
		}
		page = append(page, one)
	}
	return page, nil, nil
}

func (tc *testCluster) AckChanges(_ context.Context, b bucket.BucketID, c bucket.ChangeConsumers,
	page []changefeed.Change) error {
	for _, one := range page {
		tc.feed[b][binary.BigEndian.Uint64(one.Position)-1].Kind = 0
	}
	return nil
}

func (tc *testCluster) MarkPublished(_ context.Context, _ bucket.BucketID, _ bucket.ChangeConsumers,
	page []changefeed.Change) error {
	for _, one := range page {
		if one.Provisional {
			tc.marked = append(tc.marked, one.Key)
		}
	}
	return nil
}

func (tc *testCluster) ChangeBacklog(_ context.Context, b bucket.BucketID,
	c bucket.ChangeConsumers) (n int64, err error) {
	for _, one := range tc.feed[b] {
		if one.Kind != 0 {
			n++
		}
	}
	if n > 0 {
		n += tc.many
	}
	return n, nil
}

// ServeHTTP notes the events of a message, whose signature must be right.
func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if r.status != 0 {
		w.WriteHeader(r.status)
		return
	}
	body, _ := io.ReadAll(req.Body)
	var m struct{ Records []eventRecord }
	err := json.Unmarshal(body, &m)
	if err != nil || len(m.Records) != 1 || req.Header.Get(SignatureHeader) != signBody("secret", body) {
		r.got = append(r.got, fmt.Sprint("bad message: ", err))
	}
	for _, one := range m.Records {
		o := one.S3.Object
		event := o.Key + " " + strings.TrimPrefix(one.Name, "Object")
		if r.handle != nil {
			if status := r.handle(req.Context(), event); status != 0 {
				w.WriteHeader(status)
				return
			}
		}
		r.got = append(r.got, event)
		if r.last == nil {
			r.last = map[string]string{}
		}
		r.last[o.Key] = max(r.last[o.Key], o.Sequencer)
	}
	if r.broken > 0 {
		r.broken--
		panic(http.ErrAbortHandler)
	}
	w.WriteHeader(http.StatusNoContent)
}

// expect compares what a webhook has accepted since the last call. Only the order within each key matters.
func (tc *testCluster) expect(name string, want ...string) {
	tc.t.Helper()
	byKey := func(a, b string) int { return strings.Compare(strings.Fields(a)[0], strings.Fields(b)[0]) }
	slices.SortStableFunc(tc.hooks[name].got, byKey)
	slices.SortStableFunc(want, byKey)
	if got := tc.hooks[name].got; !slices.Equal(got, want) {
		tc.t.Errorf("%s was told %q, want %q", name, got, want)
	}
	tc.hooks[name].got = nil
}

// TestDeliversInOrder: a webhook receives the changes that match its filter in order, and receives them again
// if its response is lost.
func TestDeliversInOrder(t *testing.T) {
	w := newTestCluster(t)
	w.change(photos, model.Created, "a.jpg")
	w.change(photos, model.Created, "a.txt")
	w.change(photos, model.MetadataChanged, "a.jpg")
	w.change(photos, model.Deleted, "a.jpg")
	w.change(photos, model.CreatedMultipart, "b c/ü.jpg")
	w.hooks["photos"].broken = 1
	w.run(10 * time.Second)
	w.expect("photos", "a.jpg Created:Put", "a.jpg Created:Put", "a.jpg Removed:Delete",
		"b+c/%C3%BC.jpg Created:CompleteMultipartUpload")
	if n, _ := w.ChangeBacklog(t.Context(), photos, bucket.Notifier); n != 0 {
		t.Errorf("%d changes wait", n)
	}
}

// truncatingClient returns responses whose bodies break off.
type truncatingClient func(*http.Request) (*http.Response, error)

func (do truncatingClient) Do(r *http.Request) (*http.Response, error) {
	resp, err := do(r)
	if err == nil {
		resp.Body.Close()
		resp.Body = io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))
	}
	return resp, err
}

func TestStatusAloneAcknowledgesEvent(t *testing.T) {
	w := newTestCluster(t)
	w.workers[0].Outbound = truncatingClient(w.workers[0].Outbound.Do)
	w.change(photos, model.Created, "a.jpg")
	w.change(photos, model.Deleted, "a.jpg")
	w.run(time.Minute)
	w.expect("photos", "a.jpg Created:Put", "a.jpg Removed:Delete")
}

// TestLateChangeIsDelivered: a change that appears behind already delivered changes is still delivered.
func TestLateChangeIsDelivered(t *testing.T) {
	w := newTestCluster(t)
	w.change(photos, model.Created, "a.jpg")
	w.change(photos, model.Created, "b.jpg")
	w.feed[photos][0].Kind = 0
	w.run(2 * pollInterval)
	w.feed[photos][0].Kind = model.Created
	w.signal(photos)
	w.run(2 * rewindInterval)
	w.expect("photos", "b.jpg Created:Put", "a.jpg Created:Put")
}

// TestRetriedWriteIsHeldBack: the first attempt of a write is not published if its retry follows within
// retryHoldback, wherever the attempt falls between two polls. The retry is marked as published, and sent.
func TestRetriedWriteIsHeldBack(t *testing.T) {
	w := newTestCluster(t)
	w.run(discoverInterval)
	for range 4 {
		w.change(photos, model.Created, "first.jpg")
		first := len(w.feed[photos]) - 1
		w.feed[photos][first].Provisional = true
		w.run(retryHoldback - time.Millisecond)
		w.change(photos, model.Created, "retry.jpg")
		w.feed[photos][first].Kind, w.feed[photos][first+1].Provisional = 0, true
		w.run(4*pollInterval + pollInterval/4)
		w.expect("photos", "retry.jpg Created:Put")
	}
	if want := slices.Repeat([]object.Key{"retry.jpg"}, 4); !slices.Equal(w.marked, want) {
		t.Errorf("marked as published: %q, want %q", w.marked, want)
	}
}

// TestRedeliversAfterCrash: a node crashes after the webhook accepted a message but before acknowledging the
// changes. Its successor delivers them again.
func TestRedeliversAfterCrash(t *testing.T) {
	w := newTestCluster(t)
	for _, key := range []string{"a.jpg", "b.jpg", "c.jpg", "d.jpg"} {
		w.change(photos, model.Created, key)
	}
	got := func() bool { return len(w.hooks["photos"].got) == 3 }
	if err := w.s.RunUntil(time.Minute, got); err != nil {
		t.Fatal(err)
	}
	w.s.After(0, func() {
		w.down[0] = true
		w.nodes[0].Kill()
	})
	w.run(time.Minute)
	w.expect("photos", "a.jpg Created:Put", "b.jpg Created:Put", "c.jpg Created:Put", "a.jpg Created:Put",
		"b.jpg Created:Put", "c.jpg Created:Put", "d.jpg Created:Put")
}

// TestFailingWebhookIsIsolated: a failing webhook does not delay other webhooks. After recovering, it
// receives its backlog except for changes older than a week. Any node can report its status.
func TestFailingWebhookIsIsolated(t *testing.T) {
	w := newTestCluster(t)
	state := func() (s DeliveryStatus) {
		t.Helper()
		done := false
		w.nodes[1].Go("ask", func() {
			var err error
			if s, err = w.workers[1].Status(w.nodes[1].Background(), photos, bucket.Notifier); err != nil {
				t.Error(err)
			}
			done = true
		})
		if err := w.s.RunUntil(time.Minute, func() bool { return done }); err != nil {
			t.Fatal(err)
		}
		return s
	}
	w.hooks["photos"].status = http.StatusMovedPermanently
	w.change(photos, model.Created, "a.jpg")
	began := w.nodes[1].Wall().Add(time.Hour - BacklogAgeMax)
	w.feed[photos][0].At = began
	w.change(photos, model.Created, "b.jpg")
	w.run(10 * time.Minute)
	w.change(docs, model.Created, "c.jpg")
	w.run(2 * pollInterval)
	w.expect("docs", "c.jpg Created:Put")
	want := DeliveryStatus{
		Backlog: 2,
		Oldest:  began,
		Error:   `webhook returned status 301 Moved Permanently (key "a.jpg")`,
	}
	if got := state(); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	withoutKey := `a private webhook of bucket "photos": webhook returned status 301 Moved Permanently`
	if e := w.workers[0].job.State().Error; e != withoutKey {
		t.Errorf("the job says %q", e)
	}
	w.run(time.Hour)
	w.hooks["photos"].status = 0
	w.run(deliveryBackoff.Max * 2)
	w.expect("photos", "b.jpg Created:Put")
	if got := state(); got != (DeliveryStatus{Dropped: 1}) {
		t.Errorf("%+v", got)
	}
}

// TestBacklogLimitDropsOldest: when the backlog exceeds BacklogMax, the oldest changes are dropped.
func TestBacklogLimitDropsOldest(t *testing.T) {
	w := newTestCluster(t)
	w.many = BacklogMax - 1
	for _, key := range []string{"a.jpg", "b.jpg", "c.jpg", "d.jpg", "e.jpg"} {
		w.change(photos, model.Created, key)
	}
	w.run(2 * pollInterval)
	w.expect("photos", "e.jpg Created:Put")
}

// createObjects adds the creations of n keys to the feed of photos, and returns their events.
func (tc *testCluster) createObjects(prefix string, n int) (events []string) {
	for i := range n {
		key := fmt.Sprint(prefix, i, ".jpg")
		tc.change(photos, model.Created, key)
		events = append(events, key+" Created:Put")
	}
	return events
}

// TestSlowReceiver: a receiver that needs a second per event gets each event of a burst once, a few at a time.
func TestSlowReceiver(t *testing.T) {
	w := newTestCluster(t)
	w.pageMax = 1000
	running, peak := 0, 0
	w.hooks["photos"].handle = func(ctx context.Context, _ string) int {
		running++
		peak = max(peak, running)
		w.nodes[0].Sleep(ctx, time.Second)
		running--
		return 0
	}
	want := w.createObjects("k", 200)
	w.run(time.Minute)
	w.expect("photos", want...)
	if peak != concurrentKeys {
		t.Errorf("%d concurrent messages, want %d", peak, concurrentKeys)
	}
}

// TestRefusedEventsDelayNoOtherKey: other keys are delivered and retried behind any number of refused events, even if
// these look like an outage. The refused events arrive once the receiver accepts them.
func TestRefusedEventsDelayNoOtherKey(t *testing.T) {
	for _, c := range []struct{ status, refused, pageMax int }{{400, 1, 1}, {500, 150, 100}, {503, 10, 100}} {
		w := newTestCluster(t)
		w.pageMax = c.pageMax
		busy := true
		w.hooks["photos"].handle = func(_ context.Context, event string) int {
			if strings.HasPrefix(event, "bad") || (busy && strings.HasPrefix(event, "busy")) {
				return c.status
			}
			return 0
		}
		bad := w.createObjects("bad", c.refused)
		for range 2 {
			good := w.createObjects("good", 5)
			w.run(10 * time.Second)
			w.expect("photos", good...)
			w.run(bucketworker.LagThreshold)
		}
		request := &statusRequest{Bucket: photos, Feed: bucket.Notifier}
		if s, _ := w.workers[0].handleStatus(t.Context(), rt.NodeID{}, request); !strings.Contains(s.Error, "bad0.") {
			t.Errorf("%+v: the status reports %q", c, s.Error)
		}
		if report, _ := w.workers[0].handleLags(t.Context(), rt.NodeID{}, nil); len(report.Lags) != 1 {
			t.Errorf("%+v: the lags are %v", c, report.Lags)
		}

		retried := w.createObjects("busy", 1)
		w.run(10 * time.Second)
		busy = false
		w.run(4 * deliveryBackoff.Max)
		w.expect("photos", retried...)
		w.hooks["photos"].handle = nil
		w.run(2 * deliveryBackoff.Max)
		w.expect("photos", bad...)
	}
}

// TestRefusedEventHoldsItsKey: later events of a key wait for a refused one, in the same batch and in later ones.
func TestRefusedEventHoldsItsKey(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("notify: later events overtake a refused one") {
		w := newTestCluster(t, mutant)
		want := []string{"a.jpg Created:Put", "a.jpg Removed:Delete", "a.jpg Removed:DeleteMarkerCreated"}
		w.hooks["photos"].handle = func(_ context.Context, event string) int {
			return map[string]int{want[0]: http.StatusBadRequest}[event]
		}
		w.change(photos, model.Created, "a.jpg")
		w.change(photos, model.Deleted, "a.jpg")
		w.run(time.Minute)
		w.change(photos, model.MarkerCreated, "a.jpg")
		w.run(time.Minute)
		w.hooks["photos"].handle = nil
		w.run(2 * deliveryBackoff.Max)
		if got := w.hooks["photos"].got; slices.Equal(got, want) != (mutant == "") {
			t.Errorf("mutant %q: got %q", mutant, got)
		}
	}
}

// TestOutageBacksOff: a receiver that is down is not sent its whole backlog, and gets all of it afterwards.
func TestOutageBacksOff(t *testing.T) {
	w := newTestCluster(t)
	w.pageMax = 1000
	messages := 0
	w.hooks["photos"].handle = func(context.Context, string) int {
		messages++
		return http.StatusServiceUnavailable
	}
	want := w.createObjects("k", 500)
	w.run(10 * time.Minute)
	if messages > len(want)/2 {
		t.Errorf("%d messages during the outage", messages)
	}
	w.hooks["photos"].handle = nil
	w.run(2 * deliveryBackoff.Max)
	w.expect("photos", want...)
}

// TestRecentFailureIsRetriedFirst: a key that fails twice does not wait for a scan of the old refused events.
func TestRecentFailureIsRetriedFirst(t *testing.T) {
	w := newTestCluster(t)
	w.pageMax = 10
	failures := 0
	w.hooks["photos"].handle = func(_ context.Context, event string) int {
		if event == "a.jpg Created:Put" && failures < 2 {
			failures++
		} else if !strings.HasPrefix(event, "bad") {
			return 0
		}
		return http.StatusBadRequest
	}
	w.createObjects("bad", 500)
	w.run(20 * time.Minute)
	w.change(photos, model.Created, "a.jpg")
	w.createObjects("bad", 3*w.pageMax)
	w.change(photos, model.Deleted, "a.jpg")
	w.run(refusalBackoff.Max + time.Minute)
	w.expect("photos", "a.jpg Created:Put", "a.jpg Removed:Delete")
	w.change(photos, model.Created, "a.jpg")
	w.run(2 * pollInterval)
	w.expect("photos", "a.jpg Created:Put")
}

// TestRefusalsBackOff: retries slow down if a receiver refuses everything with a status that suggests no outage.
func TestRefusalsBackOff(t *testing.T) {
	w := newTestCluster(t)
	w.pageMax = 1000
	messages := 0
	w.hooks["photos"].handle = func(context.Context, string) int {
		messages++
		return http.StatusUnauthorized
	}
	want := w.createObjects("k", 1000)
	w.run(10 * time.Minute)
	if messages > 2*len(want) {
		t.Errorf("%d messages during the outage", messages)
	}
	w.hooks["photos"].handle = nil
	w.run(2 * refusalBackoff.Max)
	w.expect("photos", want...)
}

// TestSerialReceiver: a slow receiver that handles one message at a time, even an abandoned one, gets few duplicates.
func TestSerialReceiver(t *testing.T) {
	w := newTestCluster(t)
	w.pageMax = 1000
	messages, idleAt := 0, time.Duration(0)
	w.hooks["photos"].handle = func(ctx context.Context, _ string) int {
		messages++
		now := w.nodes[0].Now()
		idleAt = max(idleAt, now) + 4*time.Second
		if w.nodes[0].Sleep(ctx, idleAt-now) != nil {
			return http.StatusGatewayTimeout
		}
		return 0
	}
	w.createObjects("k", 100)
	w.run(10 * time.Minute)
	if n, _ := w.ChangeBacklog(t.Context(), photos, bucket.Notifier); n != 0 || messages > 115 {
		t.Errorf("%d changes wait after %d messages", n, messages)
	}
}

// TestSlowFeed: a page that takes longer to read than a scan's share of the poll is not read again for each batch.
// Found by -seed 9400005 -collect -versions -background -tiny-limits.
func TestSlowFeed(t *testing.T) {
	w := newTestCluster(t)
	w.pageMax = 1000
	w.readTime = 2 * scanTimeMax
	want := w.createObjects("k", 5*batchChangesMax)
	w.run(2 * w.readTime)
	w.expect("photos", want...)
}
