package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"granary/core/api/admin/route"
	k2v "granary/core/api/k2v/client"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/sim/sched"
	"granary/sim/wire"
	"granary/sim/world"
)

// smallCapacity is the capacity of each node in the tests of this file, in bytes.
const smallCapacity = 6 << 20

// withSmallDisks returns a world with little space, and with the garbage collection delays of production.
func withSmallDisks(t *testing.T, mutants ...string) (*testWorld, *client) {
	o := threeSites(1)
	o.Capacity = smallCapacity
	o.GC = table.GCForRequestMax(table.RequestMax)
	o.PingInterval = 1500 * time.Millisecond
	o.PauseAntiEntropy = true
	w, c := withBucket(t, o, mutants...)
	w.mustRun(t, 5*time.Second)
	return w, c
}

func (c *client) expectUpload(want int, req wire.Request) {
	c.t.Helper()
	if status, err := c.w.SendS3(c.at, c.key, req); status != want {
		c.t.Fatalf("%s: status %d, want %d: %v", req.Target, status, want, err)
	}
}

// awaitFreeSpace returns an error unless the used space falls to about live bytes within 15 minutes. The store must
// then accept an object of half its capacity.
func (c *client) awaitFreeSpace(live int64) error {
	c.t.Helper()
	for end := c.w.Sched.Now() + 15*time.Minute; c.w.UsedBytesMax() > live+smallCapacity/20; {
		if c.w.Sched.Now() >= end {
			return fmt.Errorf("%d bytes are in use for %d bytes of objects", c.w.UsedBytesMax(), live)
		}
		c.w.mustRun(c.t, 10*time.Second)
	}
	c.w.mustRun(c.t, 5*time.Second)
	c.store("half", smallCapacity/2)
	return nil
}

func (c *client) expediteGC() {
	answerOf[route.EmptyResponse](c, "POST", "/v1/gc", `{"yes":true}`)
}

// uploadTargets returns the targets of a PutObject and of an UploadPart request.
func (c *client) uploadTargets() []string {
	id := elementText(c.do("POST", "/photos/k?uploads", nil), "UploadId")
	return []string{"/photos/k", "/photos/k?partNumber=1&uploadId=" + id}
}

// An upload that cannot fit is refused before its body is requested, but a single full replica refuses nothing.
func TestUploadIsRefusedByItsLength(t *testing.T) {
	w, c := withSmallDisks(t)
	expectRefusals := func(size int64) {
		w.mustRun(t, 5*time.Second)
		for _, target := range c.uploadTargets() {
			req := world.RandomUpload(target, size)
			req.Body = iotest.ErrReader(errors.New("the node asked for the body"))
			c.expectUpload(507, req)
		}
	}
	expectRefusals(smallCapacity * 3 / 2)

	w.Machines[1].Disk.Capacity, w.Machines[2].Disk.Capacity = 1<<20, 1<<20
	expectRefusals(2 << 20)

	w.Machines[1].Disk.Capacity = 0
	w.mustRun(t, 5*time.Second)
	c.from(2).store("fits", 2<<20)
}

// Uploads that fail before their commit free their space without an operator, except for shared blocks.
func TestFailedUploadsFreeTheirSpace(t *testing.T) {
	_, c := withSmallDisks(t)
	live := uniqueContent("/photos/k", 1<<20) // also the first block of the interrupted PutObject
	c.expect(200, "PUT", "/photos/live", live)
	for _, target := range c.uploadTargets() {
		req := world.RandomUpload(target, 3<<20)
		req.Body = io.MultiReader(io.LimitReader(req.Body, 5<<19), delayingReader{c.w.Env, 2 * time.Second},
			iotest.ErrReader(io.ErrClosedPipe))
		c.expectUpload(0, req)
	}
	req := world.RandomUpload("/photos/wrong-digest", 3<<19)
	req.Header = http.Header{"Content-Md5": {"AAAAAAAAAAAAAAAAAAAAAA=="}}
	c.expectUpload(400, req)

	c.ok(c.awaitFreeSpace(1 << 20))
	if a := c.do("GET", "/photos/live", nil); a.Body.String() != string(live) {
		t.Errorf("the object that shared a block: status %d, %d bytes", a.Code, a.Body.Len())
	}
}

// Expedited garbage collection also frees the blocks that their coordinator could not release.
func TestReclaimFreesOrphans(t *testing.T) {
	w, c := withSmallDisks(t)
	w.ResumeAntiEntropy()
	c.store("live", 1<<20)

	req := world.RandomUpload("/photos/live", 2<<20)
	req.Header = http.Header{"If-None-Match": {"*"}}
	c.expectUpload(412, req)

	req = world.RandomUpload("/photos/killed", 3<<20)
	req.Body = io.MultiReader(io.LimitReader(req.Body, 5<<19), delayingReader{w.Env, 2 * time.Second}, req.Body)
	w.Sched.After(time.Second, func() { w.Kill(w.Machines[0]) })
	c.expectUpload(0, req)
	w.BootIfDown(w.Machines[0])
	w.mustRun(t, 15*time.Second)

	c.expediteGC()
	c.ok(c.awaitFreeSpace(1 << 20))
	c.expect(200, "GET", "/photos/live", nil)
}

// A GC round needs identical replicas. A full node must therefore catch up on small objects, or it stays full.
func TestFullReplicaTakesPartInGC(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("space: a full replica refuses anti-entropy") {
		w, c := withSmallDisks(t, mutant)
		c.whileDown(w.Machines[2], func() { c.store("small", 100) })
		c.store("large", smallCapacity)
		w.mustRun(t, 5*time.Second)
		c.expect(507, "PUT", "/photos/more", []byte("more"))
		w.ResumeAntiEntropy()

		c.expect(204, "DELETE", "/photos/large", nil)
		c.expediteGC()
		if err := c.awaitFreeSpace(0); (err != nil) != (mutant != "") {
			t.Errorf("mutant %q: %v", mutant, err)
		}
	}
}

// whileDown calls f while a machine is down.
func (c *client) whileDown(m *world.Machine, f func()) {
	c.w.Kill(m)
	f()
	c.w.mustRun(c.t, 15*time.Second)
	c.w.BootIfDown(m)
	c.w.mustRun(c.t, 15*time.Second)
}

func (c *client) deleteKeys(keys []string) *answer {
	return c.sendWithMD5("POST", "/photos?delete",
		"<Delete><Object><Key>"+strings.Join(keys, "</Key></Object><Object><Key>")+"</Key></Object></Delete>")
}

func longKeys(prefix string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("%s%0990d", prefix, i))
	}
	return keys
}

// exhaustTombstoneBudget deletes missing keys in ever smaller batches, until not even one more fits the budget.
func (c *client) exhaustTombstoneBudget() {
	for n := 1000; n > 0; n /= 2 {
		c.deleteKeys(longKeys(fmt.Sprint(n, "-"), n+1-n/1000))
	}
}

// Beyond the budget, no way of deleting something that never existed stores anything.
func TestDeletingNothingStoresNothing(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	items := k2vClient(w, 0, c.key)
	items.Bucket = "photos"
	var token k2v.CausalityToken
	w.runAsClient(t, func(ctx context.Context) (err error) {
		token, err = items.Insert(ctx, "pk", "sk", "", k2v.Value("value"))
		return err
	})
	c.exhaustTombstoneBudget()

	expectNoGrowth := func(name string, remove func(key string)) {
		w.mustRun(t, 3*time.Second)
		before := w.UsedBytesMax()
		for _, key := range longKeys(name, 20) {
			remove(key)
		}
		if w.mustRun(t, 3*time.Second); w.UsedBytesMax() > before+10_000 {
			t.Errorf("%s: 20 deletions stored %d bytes", name, w.UsedBytesMax()-before)
		}
	}
	expectNoGrowth("object", func(key string) { c.expect(204, "DELETE", "/photos/"+key, nil) })
	expectNoGrowth("batch", func(key string) {
		if a := c.deleteKeys([]string{key, key}); elementText(a, "Deleted") == "" {
			t.Fatalf("status %d: %s", a.Code, a.Body)
		}
	})
	expectNoGrowth("conditional", func(key string) { c.do("DELETE", "/photos/"+key, nil, "If-Match", "*") })
	expectNoGrowth("item", func(key string) {
		w.runAsClient(t, func(ctx context.Context) error {
			_, err := items.Insert(ctx, "pk", key, token, nil)
			return errors.Join(err, items.InsertBatch(ctx, []k2v.BatchWrite{{PK: key, SK: key}}))
		})
	})
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	version := c.do("PUT", "/photos/k", nil).Header().Get("X-Amz-Version-Id")
	expectNoGrowth("version", func(key string) { c.expect(204, "DELETE", "/photos/"+key+"?versionId="+version, nil) })
}

// Beyond the budget, an existing object is still deleted: in one round trip, or in two by a replica that missed it.
func TestDeletionBeyondTombstoneBudget(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("space: the nearest replica proves absence") {
		o := threeSites(1)
		o.PauseAntiEntropy = true
		w, c := withBucket(t, o, mutant)
		keys := longKeys("existing", 2)
		c.store(keys[0], 10)
		c.whileDown(w.Machines[0], func() { c.from(1).store(keys[1], 10) })
		c.exhaustTombstoneBudget()
		w.mustRun(t, time.Second)

		const roundTrip = 2 * time.Millisecond
		began := w.Sched.Now()
		c.expect(204, "DELETE", "/photos/"+keys[0], nil)
		if took := w.Sched.Now() - began; took >= 2*roundTrip {
			t.Errorf("the deletion took %v of virtual time, with a round trip of %v", took, roundTrip)
		}
		c.expect(404, "GET", "/photos/"+keys[0], nil)

		c.expect(204, "DELETE", "/photos/"+keys[1], nil)
		if a := c.do("GET", "/photos/"+keys[1], nil); (a.Code == 404) != (mutant == "") {
			t.Errorf("mutant %q: status %d after the deletion", mutant, a.Code)
		}
	}
}

// Writes without content cannot use up the reserve that a full store needs for deletions.
func TestFullStoreRefusesRowsWithoutContent(t *testing.T) {
	w, c := withSmallDisks(t)
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.store("large", smallCapacity*9/10)
	for c.do("PUT", "/photos/small", content(30<<10)).Code == 200 {
		w.mustRun(t, time.Second)
	}
	w.mustRun(t, 5*time.Second)

	c.expect(507, "PUT", "/photos/empty", nil)
	c.expect(507, "POST", "/photos/upload?uploads", nil)
	c.expectCode("copy", "InsufficientStorage", c.do("PUT", "/photos/copy", nil, "X-Amz-Copy-Source", "photos/large"))
	c.expect(507, "DELETE", "/photos/missing", nil)
	c.expect(204, "DELETE", "/photos/small", nil)
	c.expect(507, "DELETE", "/photos/small", nil)
}
