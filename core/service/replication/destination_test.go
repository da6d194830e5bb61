package replication

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/sim/sched"
)

// lockedDestination answers probes like a bucket with versioning and object lock, and counts them.
type lockedDestination struct {
	requests int
	unrouted int // the number of the request that a proxy answers with status 404, or 0
}

func (d *lockedDestination) Do(r *http.Request) (*http.Response, error) {
	d.requests++
	if d.requests == d.unrouted {
		return &http.Response{StatusCode: http.StatusNotFound, Body: http.NoBody}, nil
	}
	if r.Method == http.MethodHead { // the probe with an invalid date
		return &http.Response{StatusCode: http.StatusBadRequest, Body: http.NoBody}, nil
	}
	body := "<ListBucketResult/>"
	switch r.URL.RawQuery {
	case "versioning=":
		body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
	case "object-lock=":
		body = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
	}
	return &http.Response{
		StatusCode: http.StatusOK,
		Header:     http.Header{"Server": {"granary"}},
		Body:       io.NopCloser(strings.NewReader(body)),
	}, nil
}

// The result of a probe is used for an hour, so a proxy's 404 must not pass for a feature that the destination lacks.
func TestProbeDuringEveryOutage(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	w := &Worker{Config: Config{Env: env}}
	to := bucket.ReplicationTarget{Endpoint: "https://s3.example.org", Bucket: "backup"}
	env.Go("test", func() {
		for n, met := 1, true; met; n++ {
			remote := &lockedDestination{unrouted: n}
			d, err := w.probe(env.Background(), remote, to, sourceFeatures{versions: true, locks: true})
			met = remote.requests >= n
			if (err != nil && !met) || (err == nil && !(d.versions && d.locks && d.setsDates)) {
				t.Errorf("request %d fails: versions %v, locks %v, dates %v, error %v", n, d.versions, d.locks,
					d.setsDates, err)
			}
		}
	})
	if err := s.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
}

// TestCapabilitiesFollowSourceSettings checks that versions and locks are replicated as soon as the source
// bucket enables them, and that the destination is not probed again while the settings are unchanged.
func TestCapabilitiesFollowSourceSettings(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env, remote := s.NewEnv(rt.NodeID{1}, "a"), &lockedDestination{}
	none := func() (lost, removed []rt.NodeID) { return nil, nil }
	resumed := func(context.Context, bucket.ReplicationTarget) error { return nil }
	config := Config{Env: env, HTTP: remote, DepartedNodes: none, CheckResumed: resumed, Jobs: job.NewRegistry(env)}
	c := &bucketReplicator{w: &Worker{Config: config}, lock: env.NewLock()}
	b := bucket.Bucket{Replication: &bucket.ReplicationTarget{Endpoint: "https://s3.example.org", Bucket: "backup"}}
	type outcome struct{ probed, versions, locks bool }
	check := func(step string, want outcome) {
		remote.requests = 0
		if err := c.probeDestination(env.Background(), &b); err != nil {
			t.Errorf("%s: %v", step, err)
			return
		}
		got := outcome{probed: remote.requests > 0, versions: c.dest.versions, locks: c.dest.locks}
		if got != want {
			t.Errorf("%s: got %+v, want %+v", step, got, want)
		}
	}
	env.Go("test", func() {
		check("unversioned", outcome{probed: true, versions: false, locks: false})
		b.Versioning = bucket.Versioned
		check("versioning enabled", outcome{probed: true, versions: true, locks: false})
		b.ObjectLock = &bucket.ObjectLock{}
		check("object lock enabled", outcome{probed: true, versions: true, locks: true})
		check("unchanged", outcome{probed: false, versions: true, locks: true})
	})
	if err := s.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
}

// Keys that can never be sent count towards failedKeysMax too, so the status must say when they stop the other keys.
func TestStatusReportsTooManyFailedKeys(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	br := &bucketReplicator{
		w:      &Worker{Config: Config{Env: env}},
		lock:   env.NewLock(),
		failed: map[object.Key]*keyFailure{},
	}
	for i := range failedKeysMax {
		if br.mustKeyWait("plain") || br.localStatus().Error != "" {
			t.Fatalf("replication has stopped after %d failed keys", i)
		}
		br.recordResult(keyChanges{key: object.Key(strconv.Itoa(i))}, object.ErrEncrypted)
	}
	if got := br.localStatus().Error; !br.mustKeyWait("plain") || !strings.Contains(got, "no other keys") {
		t.Errorf("other keys wait: %t; the status reports %q", br.mustKeyWait("plain"), got)
	}
}
