package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/table/repair"
	"granary/sim/check"
	"granary/sim/internal/enumerate"
	"granary/sim/machine"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/wire"
	"granary/sim/world"
)

// conversionRun mixes the steps of a scenario with S3 requests of its own, because no subject changes its versioning.
// It has the replicas a, b and c, the spare d, and a bucket that is unversioned at first.
type conversionRun struct {
	*run
	ctx    context.Context
	s3     wire.S3Client
	onCall func(from string, to *world.Machine, method string) // if not nil, runs before the handler of each RPC
}

// readNullVersionAfter runs a script, lets the cluster settle, and returns the null version of the key "k", or "" if
// there is none.
func readNullVersionAfter(t *testing.T, seed uint64, mutant string, script func(*conversionRun)) (content string) {
	t.Helper()
	testtier.SkipSlow(t)
	r := &conversionRun{run: &run{
		Setup:  Setup{Replicas: 3, Subject: Object, State: Missing, Seed: seed},
		events: check.EventLog{},
		images: map[*world.Machine]machine.Backup{},
	}}
	options := r.worldOptions(Options{Mutants: []string{mutant}})
	options.Intercept = r.observeCall
	w, err := world.New(options)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r.w, r.noise = w, noise{sched: w.Sched, seed: seed, rand: rand.New(rand.NewPCG(seed, 0))}
	r.player = enumerate.NewPlayer(w.Cluster, nil, r.perform)
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	key, err := w.MakeBucket(bucketName)
	if err != nil {
		t.Fatal(err)
	}
	r.s3 = w.S3Client(key, time.Minute)

	err = w.Do(phaseTimeout, func(ctx context.Context) error {
		r.ctx = ctx
		r.play("wait 2s")
		script(r)
		if !r.await(ctx, 5*time.Minute, time.Second, w.LayoutSettled) {
			return errors.New("the layout has not settled")
		}
		w.ResumeAntiEntropy()
		r.play("wait 30s")
		content = r.send(http.MethodGet, "/k?versionId=null", "")
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func (r *conversionRun) observeCall(ctx context.Context, from rt.NodeID, to *world.Machine, method string,
	handle func(context.Context) error) error {
	for _, m := range r.w.Machines {
		if m.ID == from && r.onCall != nil {
			r.onCall(m.Name, to, method)
		}
	}
	return r.interceptCall(ctx, from, to, method, handle)
}

func (r *conversionRun) play(actions ...string) {
	for _, action := range actions {
		r.perform(r.ctx, action)
	}
}

// send sends a request through node a, and returns the body of the response, or "" if the object is not found.
func (r *conversionRun) send(method, target, body string) string {
	req := wire.Request{Method: method, Target: "/" + bucketName + target, Header: http.Header{}}
	if body != "" {
		req.Body, req.Length = strings.NewReader(body), int64(len(body))
	}
	resp, text, err := r.s3.Fetch(0, req)
	switch {
	case resp != nil && resp.Status == http.StatusNotFound && method == http.MethodGet:
		return ""
	case resp == nil || resp.Status/100 != 2:
		r.w.Sched.Fail(fmt.Errorf("%s %s: %s, error %v", method, target, text, err))
	}
	return string(text)
}

func (r *conversionRun) enableVersioning() {
	r.send(http.MethodPut, "?versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
	r.play("wait 2s")
}

func (r *conversionRun) pauseAntiEntropy() {
	for _, m := range r.w.Machines {
		m.Node.Jobs().Find(repair.AntiEntropyJob).Pause()
	}
}

// purgeAfterImage writes the key, takes an image of c, deletes and purges the key, and enables versioning.
func (r *conversionRun) purgeAfterImage() {
	r.send(http.MethodPut, "/k", "deleted")
	r.play("wait 1s", "image c")
	r.send(http.MethodDelete, "/k", "")
	r.play("wait purge")
	r.enableVersioning()
}

// b misses an object, and c misses the version that makes it the null version. Then a, the only replica with both, is
// drained. The seeds vary the order of the copies.
func TestLayoutChangeKeepsNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a copy discards the overwritten object") {
		lost := 0
		for seed := range uint64(4) {
			got := readNullVersionAfter(t, seed, mutant, func(r *conversionRun) {
				r.pauseAntiEntropy()
				r.play("lose 100% of requests of table.write a>b")
				r.send(http.MethodPut, "/k", "older")
				r.play("wait 100ms", "calm")
				r.enableVersioning()
				r.play("lose 100% of requests of table.write a>c")
				r.send(http.MethodPut, "/k", "new")
				r.play("wait 100ms", "calm", "drain a")
			})
			if got != "older" {
				lost++
			}
		}
		if (lost > 0) != (mutant != "") {
			t.Errorf("mutant %q: the object is lost with %d seeds", mutant, lost)
		}
	}
}

// c decides a conditional write, which versions 0.1 to 0.3 would acknowledge, and fails before the other replicas have
// learned of the decision.
func TestEnablingVersioningKeepsProposedObject(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: enabling leaves conditional writes pending") {
		got := readNullVersionAfter(t, 0, mutant, func(r *conversionRun) {
			proposals := 0
			r.onCall = func(from string, to *world.Machine, method string) {
				if from != "c" || to.Name == "c" || method != "table.paxos" {
					return
				}
				if proposals++; proposals == 3 {
					r.play("lose 100% of requests of table.paxos c>ab")
				}
			}
			resp, _, err := r.s3.Fetch(2, wire.Request{
				Method: http.MethodPut,
				Target: "/" + bucketName + "/k",
				Header: http.Header{"If-None-Match": {"*"}},
				Body:   strings.NewReader("first"),
				Length: 5,
			})
			if resp == nil || resp.Status != http.StatusServiceUnavailable {
				t.Errorf("the conditional write: %+v, error %v", resp, err)
			}
			r.play("wipe c")
			r.enableVersioning()
			r.send(http.MethodPut, "/k", "new")
		})
		if (got == "first") != (mutant == "") {
			t.Errorf("mutant %q: the null version is %q", mutant, got)
		}
	}
}

// c is restored from before an object was purged, and its copy brings a later version of the key.
func TestCopiedVersionRevivesNoObject(t *testing.T) {
	got := readNullVersionAfter(t, 0, "", func(r *conversionRun) {
		r.purgeAfterImage()
		r.send(http.MethodPut, "/k", "new")
		r.play("reload c")
		r.pauseAntiEntropy()
	})
	if got != "" {
		t.Errorf("the null version is %q", got)
	}
}

// c is restored from before an object was purged. A client writes the key between a comparison of c's copy and its
// pull.
func TestWriteDuringCopyRevivesNoObject(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("gc: a copy compares only once") {
		revived := 0
		for pull := 1; pull <= 2; pull++ {
			got := readNullVersionAfter(t, 0, mutant, func(r *conversionRun) {
				r.purgeAfterImage()
				r.play("reload c")
				r.writeKeyAtPull(pull)
			})
			if got != "" {
				revived++
			}
		}
		if (revived > 0) != (mutant != "") {
			t.Errorf("mutant %q: the object returns in %d runs", mutant, revived)
		}
	}
}

// writeKeyAtPull waits until c is in sync, and writes the key during the nth pull of its copy. Until then, c misses
// writes of other keys, so that it has rows to pull.
func (r *conversionRun) writeKeyAtPull(nth int) {
	copying, pulls := false, 0
	r.play("lose 100% of requests of table.write,table.offer ab>c")
	r.onCall = func(from string, to *world.Machine, method string) {
		copying = copying || (from == "c" && method == "table.resolve_pending")
		if !copying || from != "c" || method != "table.pull" {
			return
		}
		if pulls++; pulls == nth {
			r.play("calm")
			r.w.Env.Go("write", func() { r.send(http.MethodPut, "/k", "new") })
			_ = to.Env.Sleep(to.Env.Background(), 10*linkDelay) // the write overtakes the pull
		}
	}

	for i := 0; !r.w.Machines[2].InSync(); i++ {
		if copying && pulls < nth {
			r.w.Env.Go("write", func() { r.send(http.MethodPut, fmt.Sprint("/other", i), "x") })
		}
		r.sleep(r.ctx, 4*linkDelay)
	}
	r.onCall = nil
	if pulls < nth {
		r.w.Sched.Fail(fmt.Errorf("the copy had only %d pulls", pulls))
	}
}
