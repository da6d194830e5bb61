package workload

import (
	"net/http"
	"testing"
	"time"

	"granary/core/rt"
	"granary/sim/check"
	"granary/sim/sched"
	"granary/sim/wire"
)

// TestSlowRead checks that the history records the result of a read during which other clients started many
// operations.
func TestSlowRead(t *testing.T) {
	sim := sched.New(sched.Options{Seed: 1})
	defer sim.Stop()
	node, h := sim.NewEnv(rt.NodeID{1}, "node"), &check.VersionHistory{}
	c := Config{
		Sched:  sim,
		Env:    sim.NewEnv(rt.NodeID{99}, "clients"),
		Bucket: testBucket,
		Region: testRegion,
		Key:    testKey,
		Secret: testSecret,
		Link:   wire.Link{Delay: time.Millisecond, Up: 10 << 20, Down: 10 << 20},
		Serve: func(int) (*sched.Env, http.Handler, bool) {
			return node, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				content := make([]byte, 100_000)
				objectContent{id: 7}.fillAt(content, 0)
				w.Header().Set(idHeader, "7")
				w.Header().Set("Content-Length", "100000")
				w.Write(content[:50_000])
				node.Sleep(r.Context(), time.Second)
				w.Write(content[50_000:])
			}), true
		},
	}
	done := false
	c.Env.Go("read", func() {
		r := &versionRunner{runner: newRunner(c), h: h}
		r.readVersion(&Op{Kind: GetVersion}, versionRef{"k", "v"})
		done = true
	})
	c.Env.Go("others", func() {
		c.Env.Sleep(rt.Forever, 500*time.Millisecond)
		for range 100 {
			h.Begin(check.VersionOp{Kind: check.List})
		}
	})
	if err := sim.RunUntil(time.Minute, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
	if op := h.Ops[0]; op.Outcome != check.OK || op.Value != 7 || op.Mismatch != "" {
		t.Errorf("%+v", op)
	}
}
