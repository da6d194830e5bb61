package integration

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/store/bucket"
	"granary/sim/sched"
)

// Corruption is announced although it is repaired at once, whether a scrub or a read finds it. The warning outlasts a
// restart, and ends with the first scrub that finds nothing.
func TestCorruptionRaisesAnAlert(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: corruption is not persisted") {
		c, _ := newAlertChecker(t, 5, mutant)
		m, hash := c.w.Machines[0], c.s3.store("a", 100_000)
		c.run(5 * time.Second)
		scrub := func() { c.call(0, "POST", "/v1/scrub", "") }
		m.Disk.FlipBit(hash, 999)
		c.s3.expect(200, "GET", "/photos/a", nil)
		c.expectTitles(time.Minute, "warning: disk corruption")
		if text := c.call(1, "GET", "/v1/status?brief", ""); !strings.Contains(text, "disk-corruption") {
			c.faultf("the status of another node: %s", text)
		}
		c.w.Crash(m)
		c.w.BootIfDown(m)
		c.expectTitles(time.Minute)

		m.Disk.FlipBit(hash, 999)
		scrub()
		c.expectTitles(time.Minute)
		scrub()
		c.expectTitles(time.Minute, "resolved: disk corruption")

		m.CorruptRow(rand.New(rand.NewPCG(1, 0)))
		scrub()
		c.expectTitles(time.Minute, "warning: metadata corruption")
		scrub()
		c.expectTitles(time.Minute, "resolved: metadata corruption")
		c.finish(mutant)
	}
}

// A token is announced two weeks before it expires, unless it was meant to be short-lived.
func TestExpiringTokenRaisesAnAlert(t *testing.T) {
	c, _ := newAlertChecker(t, 6, "")
	c.call(0, "POST", "/v1/tokens", `{"name":"brief","scope":"read","valid_seconds":60}`)
	c.call(0, "POST", "/v1/tokens", `{"name":"prometheus","scope":"read","valid_seconds":1209720}`) // 14 d 2 min
	c.expectTitles(2 * time.Minute)
	c.expectTitles(2*time.Minute, "warning: token expiry")
	c.call(0, "DELETE", "/v1/tokens/prometheus", "")
	c.expectTitles(2*time.Minute, "resolved: token expiry")
	c.finish("")
}

// Space that an offline node keeps from being freed is announced long before garbage collection first fails.
func TestUnreclaimableSpaceRaisesAnAlert(t *testing.T) {
	c, _ := newAlertChecker(t, 7, "")
	c.s3.store("a", 100_000)
	c.w.Crash(c.w.Machines[2])
	c.expectTitles(time.Minute, "warning: node offline")
	c.s3.expect(204, "DELETE", "/photos/a", nil)
	c.expectTitles(2*time.Minute, "warning: gc stalled")
	c.w.BootIfDown(c.w.Machines[2])
	c.expectAgreement(time.Minute)
	if c.finish(""); len(c.poll()) > 0 {
		t.Errorf("the warnings %v remain", c.poll())
	}
}

// The preview of a lifecycle rule deletes nothing, and predicts what the rule then deletes.
func TestLifecycleRulePreview(t *testing.T) {
	w, c := newBucket(t, 9)
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	w.mustRun(t, time.Second)
	for _, key := range []string{"a", "log/a", "log/a", "log/b", "z"} {
		c.expect(200, "PUT", "/photos/"+key, []byte("x"))
	}
	expectObjects := func(want int) {
		t.Helper()
		c.runLifecycle()
		w.mustRun(t, 5*time.Second)
		if list := c.do("GET", "/photos?list-type=2", nil).Body.String(); strings.Count(list, "<Key>") != want {
			t.Errorf("want %d objects: %s", want, list)
		}
	}
	const rule = `{"prefix":"log/","date":86400,"noncurrent_days":30}`
	e := answerOf[bucketapi.LifecycleRuleEffect](c, "POST", "/v1/buckets/photos/lifecycle/preview", rule)
	if e.Objects != 2 || e.Versions != 1 || e.Due != 2 || e.Truncated {
		t.Errorf("the effect is %+v", e)
	}
	expectObjects(4)
	answerOf[bucketapi.Bucket](c, "POST", "/v1/buckets/photos/lifecycle/rules", rule)
	expectObjects(2)
}
