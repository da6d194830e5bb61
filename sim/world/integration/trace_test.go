package integration

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/api/tracing"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/wire"
	"granary/sim/world"
)

// slowLog collects the lines of the slow-request log.
type slowLog struct {
	t     *testing.T
	lines []string
}

// withSlowLog returns a cluster of the nodes a1, b1 and c1 that logs requests slower than two seconds.
func withSlowLog(t *testing.T) (*testWorld, *client, *slowLog) {
	t.Helper()
	log := &slowLog{t: t}
	o := world.DefaultOptions(1,
		netsim.UniformTopology("near", 3, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	o.SlowRequest = 2 * time.Second
	o.Sched.Log = func(l sched.LogLine) {
		if l.Msg == "slow request" {
			log.lines = append(log.lines, l.String())
		}
	}
	w, c := withBucket(t, o)
	w.mustRun(t, 5*time.Second)
	return w, c, log
}

// expectOne checks that exactly one line was logged since the last check, and that it contains the texts.
func (l *slowLog) expectOne(texts ...string) {
	l.t.Helper()
	missing := func(text string) bool { return !strings.Contains(l.lines[0], text) }
	if len(l.lines) != 1 || slices.ContainsFunc(texts, missing) {
		l.t.Errorf("want one line with %q, got:\n%s", texts, strings.Join(l.lines, "\n"))
	}
	l.lines = nil
}

func (l *slowLog) expectNone() {
	l.t.Helper()
	if len(l.lines) > 0 {
		l.t.Errorf("want no slow request, got:\n%s", strings.Join(l.lines, "\n"))
	}
}

// delayingReader is an empty reader that takes time.
type delayingReader struct {
	env *sched.Env
	d   time.Duration
}

func (r delayingReader) Read([]byte) (int, error) {
	if err := r.env.Sleep(r.env.Background(), r.d); err != nil {
		return 0, err
	}
	return 0, io.EOF
}

func TestSlowRequestLogNamesASlowClient(t *testing.T) {
	w, c, log := withSlowLog(t)
	s3 := w.S3Client(c.key, time.Minute)
	put := func(size int, wait time.Duration) (id string) {
		data := content(size)
		w.runAsClient(t, func(context.Context) error {
			resp, _, err := s3.Fetch(0, wire.Request{
				Method: "PUT",
				Target: "/photos/a",
				Length: int64(size),
				Body: io.MultiReader(bytes.NewReader(data[:size/2]), delayingReader{w.Env, wait},
					bytes.NewReader(data[size/2:])),
			})
			if err == nil && resp.Status == http.StatusOK {
				id = resp.Header.Get("X-Amz-Request-Id")
			}
			return err
		})
		return id
	}
	for _, size := range []int{100, 6 << 20} { // the larger body may take six seconds, but must not stall
		log.expectOne("request_id="+put(size, 5*time.Second)+" ", "operation=PutObject", "cause=client_body",
			"waiting for the client to send")
	}

	s3.Client.Link.Up = 2 << 20
	began := w.Sched.Now()
	if put(6<<20, 0); w.Sched.Now()-began < 2500*time.Millisecond {
		t.Fatal("the upload was too short to test that a fast transfer is not slow")
	}
	log.expectNone()

	w.runAsClient(t, func(ctx context.Context) error {
		resp, err := s3.Do(0, wire.Request{Method: "GET", Target: "/photos/a"})
		if err != nil {
			return err
		}
		defer resp.Close()
		_, err = io.Copy(io.Discard, io.MultiReader(delayingReader{w.Env, 5 * time.Second}, resp.Body))
		return err
	})
	w.mustRun(t, time.Second)
	log.expectOne("operation=GetObject", "cause=client_read")
}

func TestSlowRequestLogNamesASlowReplica(t *testing.T) {
	w, c, log := withSlowLog(t)
	// A quorum does not wait for one slow replica.
	w.Machines[1].SyncDelay = 40 * time.Second
	c.expect(200, "PUT", "/photos/a", content(100))
	log.expectNone()

	// Now it needs c1, although b1 is even slower.
	w.Machines[2].SyncDelay = 3 * time.Second
	c.expect(200, "PUT", "/photos/b", content(100))
	log.expectOne("operation=PutObject", "cause=commit", "slowest_replica=c1 (zone c)")

	c.expect(200, "PUT", "/photos/c", content(200_000))
	log.expectOne("operation=PutObject", "blocks:", "slowest_replica=c1 (zone c)")

	w.mustRun(t, 10*time.Second) // until c1 has committed the earlier writes
	items := k2vClient(w, 0, c.key)
	items.Bucket = "photos"
	w.runAsClient(t, func(ctx context.Context) error {
		_, err := items.Insert(ctx, "pk", "sk", "", k2v.Value("value"))
		return err
	})
	log.expectOne("api=k2v", "cause=commit", "slowest_replica=c1 (zone c)")
}

func TestLongPollIsNotSlow(t *testing.T) {
	w, c, log := withSlowLog(t)
	items, began := k2vClient(w, 0, c.key), w.Sched.Now()
	items.Bucket = "photos"
	w.runAsClient(t, func(ctx context.Context) error {
		token, err := items.Insert(ctx, "pk", "sk", "", k2v.Value("value"))
		_, _ = items.Poll(ctx, "pk", "sk", token, 5*time.Second) // reports that nothing has changed
		return err
	})
	if took := w.Sched.Now() - began; took < 5*time.Second {
		t.Fatalf("the poll took only %v", took)
	}
	log.expectNone()
}

// TestTraceFollowsTheCluster checks that the trace has each matching request of each node once, and reports every
// node of which requests may be missing.
func TestTraceFollowsTheCluster(t *testing.T) {
	w, c, _ := withSlowLog(t)
	cursor := ""
	next := func(wantRequests, wantGaps string) {
		t.Helper()
		batch := answerOf[tracing.TraceBatch](c, "GET",
			"/v1/trace?bucket=photos&prefix=in/&key=of+the+world&cursor="+url.QueryEscape(cursor), "")
		var requests, gaps []string
		for _, r := range batch.Requests {
			requests = append(requests, fmt.Sprint(r.Node, " ", r.Object))
			if r.RequestID == "" || r.PhasesMillis["commit"] < 2 || r.DurationMillis < 2 || r.SlowestReplica == "" {
				t.Errorf("a write between zones is traced as %+v", r)
			}
		}
		for _, g := range batch.Gaps {
			gaps = append(gaps, fmt.Sprintf("%s failed=%v interrupted=%v", g.Node, g.Error != "", g.Interrupted))
		}
		if strings.Join(requests, ", ") != wantRequests || strings.Join(gaps, ", ") != wantGaps {
			t.Errorf("got %q and the gaps %q, want %q and %q", requests, gaps, wantRequests, wantGaps)
		}
		cursor = batch.Cursor
	}
	c.expect(200, "PUT", "/photos/in/early", nil)
	next("", "")
	for i, key := range []string{"in/a", "in/b", "in/c"} {
		c.from(2-i).expect(200, "PUT", "/photos/"+key, nil)
		c.from(i).expect(200, "PUT", "/photos/out", nil)
	}
	next("c1 in/a, b1 in/b, a1 in/c", "")
	next("", "")

	w.Kill(w.Machines[2])
	c.expect(200, "PUT", "/photos/in/d", nil)
	next("a1 in/d", "c1 (zone c) failed=true interrupted=false")
	w.Boot(w.Machines[2])
	w.mustRun(t, 10*time.Second)
	next("", "c1 (zone c) failed=false interrupted=true")

	for _, query := range []string{"cursor=x", "status=teapot", "min_duration=-1s", "bucket=%ff"} {
		var out any
		if code, text := sendAdminRequest(t, w, 0, "GET", "/v1/trace?"+query, "", &out); code != http.StatusBadRequest {
			t.Errorf("%s: %d %s", query, code, text)
		}
	}
}
