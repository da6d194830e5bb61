package integration

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/s3/auth"
)

// A node keeps its clock correction when one of its two peers stops, until its own clock is set.
func TestClockCorrectionSurvivesPeerStop(t *testing.T) {
	w, _ := newBucket(t, 3)
	wrong := w.Machines[1]
	wrong.SetWallOffset(-2 * time.Hour)
	w.mustRun(t, 10*time.Second)
	w.Crash(w.Machines[2])
	for _, when := range []string{"wrong", "set again"} {
		w.mustRun(t, 3*time.Minute)
		if off := wrong.Node.Env().Wall().Sub(w.Env.Wall()); off.Abs() > time.Second {
			t.Errorf("with a clock that is %s, the node is off by %v", when, off)
		}
		wrong.SetWallOffset(0)
	}
}

// A presigned URL expires according to the cluster's median clock, even on a node whose clock is wrong.
func TestPresignedURLExpiresByMedianClock(t *testing.T) {
	w, c := newBucket(t, 3)
	c.must(200, 1, "PUT", "/photos/cat", []byte("meow"))
	w.Machines[1].SetWallOffset(-2 * time.Hour)
	w.Machines[2].SetWallOffset(2 * time.Hour)
	w.mustRun(t, 10*time.Second) // the clocks are compared
	signer := auth.Signer{
		Key:     auth.KeyID(c.key.ID),
		Secret:  auth.Secret(c.key.Secret),
		Region:  "sim",
		Service: "s3",
	}
	signed := w.Env.Wall()
	for _, phase := range []struct {
		after time.Duration
		want  int
	}{
		{after: time.Second, want: 200},
		{after: time.Minute, want: 403},
	} {
		w.mustRun(t, phase.after)
		for i, m := range w.Machines {
			query, err := signer.Presign(&auth.Request{Method: "GET", Path: "/photos/cat", Host: "sim"},
				signed, 30*time.Second)
			if err != nil {
				t.Fatal(err)
			}
			rec, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/photos/cat?"+query, http.NoBody)
			r.Host = "sim"
			c.ok(w.Do(time.Minute, func(ctx context.Context) error {
				return w.RunOn(ctx, m, func(_ context.Context, n *node.Node) error {
					n.S3().ServeHTTP(rec, r)
					return nil
				})
			}))
			if rec.Code != phase.want {
				t.Errorf("node %d, %v after the start: %d %s, want %d", i, phase.after, rec.Code, rec.Body, phase.want)
			}
		}
	}
}
