package integration

import (
	"bytes"
	"fmt"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"granary/netsim"
	"granary/sim/sched"
)

// mutantScenario is a scenario that succeeds, unless the mutant breaks the step that it depends on.
type mutantScenario struct {
	mutant string
	kept   func(w *testWorld, c *client) bool
}

// check runs the scenario with the correct protocol, or with the mutant.
func (s mutantScenario) check(t *testing.T) {
	t.Helper()
	for _, mutant := range sched.MutantsToTest(s.mutant) {
		if kept := s.runWith(t, mutant); kept != (mutant == "") {
			t.Errorf("with mutant %q: the promise is kept: %v", mutant, kept)
		}
	}
}

func (s mutantScenario) runWith(t *testing.T, mutant string) bool {
	t.Helper()
	w, c := newBucket(t, 1, mutant)
	w.mustRun(t, 5*time.Second)
	return s.kept(w, c)
}

// ok fails the scenario when an operator's step fails.
func (c *client) ok(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// extraDelay is the additional delay of slow paths in the scenarios.
var extraDelay = netsim.Degradation{Delay: 500 * time.Millisecond}

// The scenarios, each with the mutant that breaks it. The client is in the zone of machine A; B and C are in
// other zones.
var (
	// A commit continues after its client has disconnected. A's clock is behind, so the write has to be
	// retried with a higher timestamp after that.
	commitOutlivesClient = mutantScenario{"table: a write ends with its client", func(w *testWorld, c *client) bool {
		model, a := w.Net.Model(), w.Machines[0]
		w.Machines[1].SetWallOffset(40 * time.Second)
		c.ok(model.Isolate(a.Name))
		c.from(1).expect(200, "PUT", "/photos/x", []byte("old"))
		c.ok(model.EndIsolation(a.Name))
		gone := c.from(0)
		gone.hangUp = 60 * time.Millisecond
		gone.do("PUT", "/photos/x", []byte("new"))
		w.mustRun(c.t, 20*time.Second)
		return c.from(2).expect(200, "GET", "/photos/x", nil).Body.String() == "new"
	}}
	// Replicas return tombstones to the coordinator. A missed the deletion of X, and lists the bucket
	// together with a replica that has the tombstone. A monotonic listing would read X again, and hide the defect.
	deletedStaysDeleted = mutantScenario{"listing: filters before merging", func(w *testWorld, c *client) bool {
		c.expect(200, "PUT", "/photos/x", []byte("meow"))
		for _, zone := range []string{w.Machines[1].Zone, w.Machines[2].Zone} {
			c.ok(w.Net.Model().Degrade(zone, w.Machines[0].Zone, extraDelay))
		}
		c.from(1).expect(204, "DELETE", "/photos/x", nil)
		list := c.from(0).do("GET", "/photos/?list-type=2", nil, "X-Granary-Consistency", "read-after-write")
		return list.Code == 200 && !bytes.Contains(list.Body.Bytes(), []byte("<Key>x</Key>"))
	}}
	// Every read of a block verifies it. Bits flip on A's disk.
	rotIsNoticed = mutantScenario{"block: not verified", func(w *testWorld, c *client) bool {
		body := bytes.Repeat([]byte("meow"), 50_000)
		c.expect(200, "PUT", "/photos/x", body)
		disk := w.Machines[0].Disk
		for i, h := range disk.Files() {
			disk.FlipBit(h, uint64(100+i))
		}
		return bytes.Equal(c.from(0).expect(200, "GET", "/photos/x", nil).Body.Bytes(), body)
	}}
	// Status 200 is sent only after the first block was read. No disk answers.
	noEarly200 = mutantScenario{"s3: 200 before the first block", func(w *testWorld, c *client) bool {
		c.expect(200, "PUT", "/photos/x", bytes.Repeat([]byte("meow"), 50_000))
		for _, m := range w.Machines {
			m.Disk.Dead = true
		}
		return c.do("GET", "/photos/x", nil).Code >= 500
	}}
	// Headers that would change what is stored are refused, not ignored.
	effectIsRefused = mutantScenario{"s3: headers with an effect are ignored", func(w *testWorld, c *client) bool {
		got := c.do("PUT", "/photos/x", []byte("meow"), "X-Amz-Write-Offset-Bytes", "0")
		return got.Code == 501 && c.do("GET", "/photos/x", nil).Code == 404
	}}
	// The memory for buffers has a limit. The other replicas are silent, so blocks stay in A's memory. Of 60
	// concurrent objects of a megabyte, A accepts 32. A first upload shows A that its uplink is fast, because the
	// window of an unmeasured uplink would be the tighter limit.
	memoryIsBounded = mutantScenario{"block: no limit for buffers", func(w *testWorld, c *client) bool {
		c.expect(200, "PUT", "/photos/first", content(48<<20))
		w.mustRun(c.t, time.Second)
		before := len(w.Machines[0].Disk.Files())
		for _, m := range w.Machines[1:] {
			m.SetPaused(true)
		}
		for i := range 60 {
			w.Env.Go("put", func() {
				rec := &answer{ResponseRecorder: httptest.NewRecorder(), env: w.Sched}
				u := &url.URL{Scheme: "http", Host: "sim", Path: fmt.Sprintf("/photos/%d", i)}
				err := c.ask(w.Env.Background(), rec, "PUT", u, bytes.Repeat([]byte{byte(i)}, 1<<20), nil)
				c.ok(err)
			})
		}
		w.mustRun(c.t, time.Second)
		taken := len(w.Machines[0].Disk.Files()) - before
		return 20 < taken && taken <= 32
	}}
	// If a replica's clock is ahead, a write costs one more round, once: later timestamps exceed all that
	// were seen.
	heardStampsAreExceeded = mutantScenario{"hlc: stamps of the wall clock", func(w *testWorld, c *client) bool {
		w.Machines[1].SetWallOffset(30 * time.Second)
		c.from(1).expect(200, "PUT", "/photos/x", []byte("old"))
		w.mustRun(c.t, 5*time.Second)
		c.from(0).expect(200, "PUT", "/photos/y", []byte("later"))
		modified := func(target string) time.Time {
			at, err := time.Parse(time.RFC1123, c.expect(200, "HEAD", target, nil).Header().Get("Last-Modified"))
			c.ok(err)
			return at
		}
		return !modified("/photos/y").Before(modified("/photos/x")) &&
			c.from(0).expect(200, "PUT", "/photos/x", []byte("new")).took < 150*time.Millisecond
	}}
	// A node finds a bucket that was just created at another node, before gossip brings it.
	newBucketIsThere = mutantScenario{"bucket: absence not confirmed", func(w *testWorld, c *client) bool {
		for _, zone := range []string{w.Machines[0].Zone, w.Machines[1].Zone} {
			c.ok(w.Net.Model().Degrade(zone, w.Machines[2].Zone, extraDelay))
		}
		c.from(0).expect(200, "PUT", "/films", nil)
		return c.from(2).do("HEAD", "/films", nil).Code == 200
	}}
)

func TestCommitContinuesAfterDisconnect(t *testing.T) { commitOutlivesClient.check(t) }
func TestTombstonesReachCoordinator(t *testing.T)     { deletedStaysDeleted.check(t) }
func TestBlocksAreVerifiedOnRead(t *testing.T)        { rotIsNoticed.check(t) }
func TestNoStatus200BeforeFirstBlock(t *testing.T)    { noEarly200.check(t) }
func TestUnsupportedHeadersAreRejected(t *testing.T)  { effectIsRefused.check(t) }
func TestUploadMemoryIsBounded(t *testing.T)          { memoryIsBounded.check(t) }
func TestTimestampsExceedObservedOnes(t *testing.T)   { heardStampsAreExceeded.check(t) }
func TestNewBucketIsVisibleOnAllNodes(t *testing.T)   { newBucketIsThere.check(t) }
