package integration

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/zeebo/blake3"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/statusapi"
	"granary/core/lib/erasure"
	"granary/core/service/diagnosis"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/netsim"
	"granary/sim/world"
)

// classObjectSize is the size of an object with one block that is large enough to be coded.
const classObjectSize = 160 << 10

// trimTime is enough for every node to trim its copies.
const trimTime = 25 * time.Minute

func newCodedWorld(t *testing.T, seed uint64, mutants ...string) (*testWorld, *client) {
	t.Helper()
	opts := threeSites(seed)
	opts.Code = "2+1"
	return withBucket(t, opts, mutants...)
}

// putWith writes or copies an object with the given headers.
func (c *client) putWith(target string, body []byte, header ...string) {
	c.t.Helper()
	if a := c.do("PUT", target, body, header...); a.Code != 200 {
		c.t.Fatalf("PUT %s: status %d: %s", target, a.Code, a.Body)
	}
}

// expectStored checks the content and the storage class of an object with one block, whose content derives from
// name, and the number of nodes that hold a fragment of it.
func (c *client) expectStored(target, name, class string, fragments int) {
	c.t.Helper()
	data := uniqueContent(name, classObjectSize)
	a := c.do("GET", "/photos/"+target, nil)
	if got := a.Header().Get("X-Amz-Storage-Class"); !bytes.Equal(a.Body.Bytes(), data) || got != class {
		c.t.Errorf("%s: status %d, %d bytes of class %q, want class %q", target, a.Code, a.Body.Len(), got, class)
	}
	got := 0
	for _, m := range c.w.Machines {
		held, _, err := m.Node.Blocks().Local.Index.Holding(blake3.Sum256(data))
		if c.ok(err); held.Data > 0 {
			got++
		}
	}
	if got != fragments {
		c.t.Errorf("%s: %d nodes hold a fragment, want %d", target, got, fragments)
	}
}

// uploadOnePart writes an object as a multipart upload. partHeader can name a copy source.
func (c *client) uploadOnePart(key, class string, body []byte, partHeader ...string) {
	c.t.Helper()
	a := c.do("POST", "/photos/"+key+"?uploads", nil, "X-Amz-Storage-Class", class)
	id := regexp.MustCompile(`<UploadId>(\w+)`).FindStringSubmatch(a.Body.String())[1]
	target := "/photos/" + key + "?uploadId=" + id
	a = c.do("PUT", target+"&partNumber=1", body, partHeader...)
	etag := regexp.MustCompile(`[0-9a-f]{32}`).FindString(a.Header().Get("Etag") + a.Body.String())
	c.expect(200, "POST", target, []byte("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"+etag+
		"</ETag></Part></CompleteMultipartUpload>"))
}

// TestStorageClassSelectsCoding checks that each kind of write codes its blocks if, and only if, the new object has
// a class other than STANDARD, and that operators see the code.
func TestStorageClassSelectsCoding(t *testing.T) {
	w, c := newCodedWorld(t, 1)
	const (
		class  = "X-Amz-Storage-Class"
		source = "X-Amz-Copy-Source"
		ia     = "STANDARD_IA"
	)
	put := func(key, class string) {
		c.putWith("/photos/"+key, uniqueContent(key, classObjectSize), "X-Amz-Storage-Class", class)
	}
	put("standard", "STANDARD")
	put("coded", ia)
	put("warmed", ia)
	c.putWith("/photos/warm-copy", nil, source, "/photos/warmed")
	put("warmed-by-part", ia)
	c.uploadOnePart("warm-part", "STANDARD", nil, source, "/photos/warmed-by-part")
	c.uploadOnePart("parts", "GLACIER", uniqueContent("parts", classObjectSize))
	answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/storage-class", `{"class":"ONEZONE_IA"}`)
	put("default", "STANDARD")
	c.putWith("/photos/cold-copy", nil, source, "/photos/standard", class, ia)
	w.mustRun(t, time.Minute)
	if s := answerOf[statusapi.Status](c, "GET", "/v1/status", ""); s.Coding == nil || s.Coding.TrimBlocks == 0 {
		t.Errorf("before the trims, status has %+v", s.Coding)
	}
	w.mustRun(t, trimTime)
	c.expectStored("standard", "standard", "", 0)
	c.expectStored("cold-copy", "standard", ia, 0) // the standard object shares the block
	c.expectStored("coded", "coded", ia, 3)
	c.expectStored("warm-copy", "warmed", "", 0)
	c.expectStored("warm-part", "warmed-by-part", "", 0)
	c.expectStored("parts", "parts", "GLACIER", 3)
	c.expectStored("default", "default", "ONEZONE_IA", 3)
	if a := c.do("GET", "/photos/coded", nil, "Range", "bytes=81000-83000"); !bytes.Equal(a.Body.Bytes(),
		uniqueContent("coded", classObjectSize)[81000:83001]) {
		t.Errorf("a range across two fragments: status %d", a.Code)
	}

	s := answerOf[statusapi.Status](c, "GET", "/v1/status", "")
	if s.Coding == nil || s.Coding.TrimBlocks != 0 || !strings.Contains(s.Coding.Durability, "one more fault") ||
		s.Space.CodedUsable != 2*s.Space.Usable {
		t.Errorf("status has %+v and %+v", s.Coding, s.Space)
	}
	r := c.verify(`{"full":true}`)
	c.expectReport(r, "intact, 6 with 3 in 3, 3 with 3 in 3")
	if r.Decoded == 0 || r.Classes[len(r.Classes)-1].Needed != 2 {
		t.Errorf("the report has %d decoded blocks, and %+v", r.Decoded, r.Classes)
	}
}

// TestTooFewFragments checks that clients and verifications report a block of which only one fragment is left, and that
// an operator can list it and mark it lost through any node.
func TestTooFewFragments(t *testing.T) {
	opts := threeSites(2)
	opts.Topology.Nodes = append(opts.Topology.Nodes, netsim.Node{Name: "gateway", Zone: opts.Topology.Nodes[0].Zone})
	opts.Code, opts.Gateways = "2+1", []string{"gateway"}
	w, c := withBucket(t, opts)
	c.startAdminAPIs()
	data := uniqueContent("a", classObjectSize)
	c.putWith("/photos/a", data, "X-Amz-Storage-Class", "STANDARD_IA")
	w.mustRun(t, trimTime)
	c.expectStored("a", "a", "STANDARD_IA", 3)
	for _, m := range w.Machines[1:3] {
		m.Disk.FlipBit(blake3.Sum256(data), 9)
	}
	if a := c.do("GET", "/photos/a", nil); a.Code != 500 || !strings.Contains(a.Body.String(), "BlockLost") {
		t.Errorf("status %d: %.500s", a.Code, a.Body)
	}
	if r := c.verify(`{"full":true}`); r.Verdict != "unreadable" {
		t.Errorf("the verdict is %s", r.Verdict)
	}
	w.mustRun(t, time.Minute)
	h := block.HashOf(data).String()
	expectListed := func(marked bool) {
		t.Helper()
		want := repairapi.LostBlocks{Blocks: []repairapi.LostBlock{{
			Block:      h,
			MarkedLost: marked,
			Objects:    []repairapi.LostObject{{Bucket: "photos", Key: "a"}},
		}}}
		for i, m := range w.Machines {
			if diff := cmp.Diff(want, answerOf[repairapi.LostBlocks](c.from(i), "GET", "/v1/blocks/lost",
				"")); diff != "" {
				t.Errorf("lost blocks on %s (-want +got):\n%s", m.Name, diff)
			}
		}
	}
	expectListed(false)
	unknown := block.HashOf(nil).String()
	done := answerOf[repairapi.MarkLostResult](c.from(3), "POST", "/v1/blocks/mark-lost",
		`{"blocks":["`+h+`","`+unknown+`"],"yes":true}`)
	if diff := cmp.Diff(repairapi.MarkLostResult{
		Marked:  []string{h},
		Refused: []repairapi.RefusedBlock{{Block: unknown, Reason: repair.ErrNoReference.Error()}},
	}, done); diff != "" {
		t.Errorf("marking through the gateway (-want +got):\n%s", diff)
	}
	w.mustRun(t, time.Second)
	expectListed(true)
	if a := c.do("GET", "/photos/a", nil); a.Code != 500 || !strings.Contains(a.Body.String(), "BlockLost") {
		t.Errorf("after the mark: status %d: %.500s", a.Code, a.Body)
	}
}

// lostKeys returns the keys that granary lost blocks lists, and checks that status agrees.
func (c *client) lostKeys() (keys []string) {
	c.t.Helper()
	for _, b := range answerOf[repairapi.LostBlocks](c, "GET", "/v1/blocks/lost", "").Blocks {
		keys = append(keys, b.Objects[0].Key)
	}
	for i, m := range c.w.Machines {
		s := answerOf[statusapi.Status](c.from(i), "GET", "/v1/status", "")
		if (s.Health.State == diagnosis.Healthy) != (keys == nil) {
			c.t.Errorf("%s is %+v, and the lost objects are %q", m.Name, s.Health, keys)
		}
	}
	return keys
}

// TestInterruptedUploadLosesNothing checks that the fragments of an upload that was never committed raise no alarm,
// whether the client or the coordinator stopped, and that a damaged object does so until it is deleted.
func TestInterruptedUploadLosesNothing(t *testing.T) {
	opts := world.DefaultOptions(8, netsim.UniformTopology("far", 3, 1, netsim.Path{Delay: 50 * time.Millisecond},
		netsim.Path{}))
	opts.Code, opts.BlockSize = "2+1", classObjectSize
	w, c := withBucket(t, opts)
	c.startAdminAPIs()
	put := func(key string) int {
		return c.do("PUT", "/photos/"+key, uniqueContent(key, 3*classObjectSize), "X-Amz-Storage-Class",
			"STANDARD_IA").Code
	}
	put("kept")
	c.hangUp = 10 * time.Millisecond
	put("abandoned")
	c.hangUp = 0
	w.Sched.After(10*time.Millisecond, func() { w.Crash(w.Machines[0]) })
	_ = w.Do(time.Second, func(ctx context.Context) error { // the request never ends
		return c.ask(ctx, &answer{ResponseRecorder: httptest.NewRecorder(), env: w.Sched}, "PUT",
			&url.URL{Path: "/photos/crashed"}, uniqueContent("crashed", 3*classObjectSize),
			[]string{"X-Amz-Storage-Class", "STANDARD_IA"})
	})
	w.Boot(w.Machines[0])
	w.mustRun(t, 5*time.Minute)
	c.startAdminAPIs()
	if w.Sched.RareStateCounts()["no object needed a block that cannot be restored"] == 0 {
		t.Error("the uploads left no block with too few fragments")
	}
	if keys := c.lostKeys(); keys != nil {
		t.Errorf("after interrupted uploads, %q are lost", keys)
	}

	for _, m := range w.Machines[1:] {
		m.Disk.FlipBit(block.HashOf(uniqueContent("kept", classObjectSize)), 9)
	}
	c.verify(`{"full":true}`)
	w.mustRun(t, time.Minute)
	if keys := c.lostKeys(); !slices.Equal(keys, []string{"kept"}) {
		t.Errorf("after the damage, %q are lost", keys)
	}
	c.expect(204, "DELETE", "/photos/kept", nil)
	w.mustRun(t, 3*time.Minute)
	c.verify(`{"full":true}`)
	w.mustRun(t, time.Second)
	if keys := c.lostKeys(); keys != nil {
		t.Errorf("after the deletion, %q are lost", keys)
	}
}

// TestVerifyFindsWrongFragment checks that a verification reports a parity fragment that has a valid checksum but does
// not belong to the block, and that the fragment is then replaced.
func TestVerifyFindsWrongFragment(t *testing.T) {
	w, c := newCodedWorld(t, 6)
	data := uniqueContent("a", classObjectSize)
	h := block.HashOf(data)
	c.putWith("/photos/a", data, "X-Amz-Storage-Class", "STANDARD_IA")
	w.mustRun(t, trimTime)
	wrong, err := erasure.Encode(nil, h, uniqueContent("other", classObjectSize), 2, 3)
	c.ok(err)
	for _, m := range w.Machines {
		if f, _ := erasure.Peek(m.Disk.Peek(h)); f.Position == 2 {
			copy(m.Disk.Peek(h), wrong[2])
		}
	}
	if r := c.verify(`{"full":true}`); r.Verdict != "degraded" || r.Inconsistent != 1 {
		t.Errorf("with a wrong fragment: %+v", r)
	}
	w.mustRun(t, time.Minute)
	c.expectReport(c.verify(`{"full":true}`), "intact, 1 with 3 in 3")
}

// TestTransferOutlastsRollingRestart checks that a slow upload or download succeeds although one replica is down when
// it starts, and another one stops before it ends.
func TestTransferOutlastsRollingRestart(t *testing.T) {
	data := uniqueContent("a", block.SizeMax+classObjectSize)
	for _, method := range []string{"PUT", "GET"} {
		w, c := newCodedWorld(t, 7)
		c.putWith("/photos/a", data, "X-Amz-Storage-Class", "STANDARD_IA")
		w.mustRun(t, time.Second)
		first, second := w.Machines[2], w.Machines[1]
		w.Kill(first)
		w.mustRun(t, time.Second)
		second.Disk.Timing.Seek = func(*rand.Rand) time.Duration { return time.Minute }
		w.Sched.After(time.Second, func() { w.Boot(first) })
		w.Sched.After(8*time.Second, func() { w.Kill(second) })
		var body []byte
		if method == "PUT" {
			body = uniqueContent("b", classObjectSize)
		}
		if a := c.do(method, "/photos/a", body); a.Code != 200 || (body == nil && !bytes.Equal(a.Body.Bytes(), data)) {
			t.Errorf("%s: status %d: %.400s", method, a.Code, a.Body)
		}
	}
}

// startAdminAPIs lets every node answer its peers. A simulated node has no admin API before its first request.
func (c *client) startAdminAPIs() {
	c.t.Helper()
	for i := range c.w.Machines {
		answerOf[[]monitorapi.Job](c.from(i), "GET", "/v1/jobs", "")
	}
}

// runLifecycle requests a scan of the bucket photos, and returns the machine that runs it.
func (c *client) runLifecycle() *world.Machine {
	c.t.Helper()
	c.startAdminAPIs()
	node := answerOf[peer.NodeRef](c, "POST", "/v1/buckets/photos/lifecycle/run", "")
	return c.w.Machines[slices.IndexFunc(c.w.Machines, func(m *world.Machine) bool { return m.ID.String() == node.ID })]
}

// TestTransition checks that a requested scan codes an object from before versioning, a noncurrent version and a
// locked version, sends an event for each, and changes nothing else that clients see.
func TestTransition(t *testing.T) {
	w, c := newCodedWorld(t, 3)
	c.store("null", classObjectSize)
	c.store("tiny", 100)
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetVersioning(ctx, b, bucket.Versioned)
	}))
	answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/object-lock",
		`{"mode":"compliance","days":9,"confirm":true}`)
	write := func(name string) string {
		data := uniqueContent(name, classObjectSize)
		sum := md5.Sum(data)
		return c.do("PUT", "/photos/k", data, "Content-Md5", base64.StdEncoding.EncodeToString(sum[:]),
			"X-Amz-Tagging", "a=b").Header().Get("X-Amz-Version-Id")
	}
	old, _ := write("old"), write("new")
	describe := func() string {
		h := c.do("HEAD", "/photos/k", nil).Header()
		return fmt.Sprint(h["Etag"], h["Last-Modified"], h["X-Amz-Version-Id"], h["X-Amz-Tagging-Count"],
			h["X-Amz-Object-Lock-Retain-Until-Date"])
	}
	before := describe()
	var events strings.Builder
	w.Outside["hook"] = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(&events, r.Body)
	})
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		rule := bucket.NotificationRule{URL: "http://hook/", Events: []string{bucket.EventTransition}}
		_, err := s.SetPrivateWebhook(ctx, b, rule, false)
		return err
	}))
	answerOf[bucketapi.Bucket](c, "POST", "/v1/buckets/photos/lifecycle/rules",
		`{"transitions":[{"class":"STANDARD_IA"}],"noncurrent_transitions":[{"class":"GLACIER"}]}`)
	w.mustRun(t, time.Second)
	due := func() int64 {
		return answerOf[bucketapi.LifecyclePreview](c, "GET", "/v1/buckets/photos/lifecycle/preview", "").Transitions
	}
	if n := due(); n != 3 {
		t.Errorf("%d versions are due, want 3", n)
	}
	c.runLifecycle()
	w.mustRun(t, 10*time.Second)
	if n := due(); n != 0 {
		t.Errorf("%d versions are still due", n)
	}
	w.mustRun(t, trimTime)
	c.expectStored("null", "null", "STANDARD_IA", 3)
	c.expectStored("k", "new", "STANDARD_IA", 3)
	c.expectStored("k?versionId="+old, "old", "GLACIER", 3)
	if after := describe(); after != before {
		t.Errorf("the object was %s, and is %s", before, after)
	}
	if n := strings.Count(events.String(), bucket.EventTransition); n != 3 {
		t.Errorf("%d transition events, want 3: %s", n, &events)
	}
	if list := c.do("GET", "/photos?list-type=2", nil).Body.String(); strings.Count(list, "STANDARD_IA") != 2 {
		t.Errorf("the listing is %s", list)
	}
	c.expect(403, "DELETE", "/photos/k?versionId="+old, nil)
}

// TestInterruptedTransition crashes the node that runs a transition at each of its steps, and checks that the next
// scan finishes the work.
func TestInterruptedTransition(t *testing.T) {
	w, c := newCodedWorld(t, 4)
	answerOf[bucketapi.Bucket](c, "POST", "/v1/buckets/photos/lifecycle/rules", `{"transitions":[{"class":"GLACIER"}]}`)
	const steps = 8
	for i := range steps {
		c.store(fmt.Sprint(i), classObjectSize)
		w.mustRun(t, time.Second)
		m := c.runLifecycle()
		w.mustRun(t, time.Duration(i)*2*time.Millisecond)
		w.Crash(m)
		w.mustRun(t, time.Second)
		w.Boot(m)
		w.mustRun(t, 20*time.Second)
		c.runLifecycle()
		w.mustRun(t, 5*time.Second)
	}
	w.mustRun(t, trimTime)
	for i := range steps {
		c.expectStored(fmt.Sprint(i), fmt.Sprint(i), "GLACIER", 3)
	}
}

// mayStopWhileFragmentIsDamaged damages the fragment of the last node, and returns the results of ok-to-stop for the
// first and the last node.
func mayStopWhileFragmentIsDamaged(t *testing.T, mutants ...string) (first, last bool) {
	w, c := newCodedWorld(t, 5, mutants...)
	data := uniqueContent("a", classObjectSize)
	c.putWith("/photos/a", data, "X-Amz-Storage-Class", "STANDARD_IA")
	w.mustRun(t, trimTime)
	w.Machines[2].Node.Jobs().Find(repair.ResyncJob).Pause()
	w.Machines[2].Disk.FlipBit(blake3.Sum256(data), 9)
	c.expectReport(c.verify(`{"full":true}`), "degraded, 1 with 2 in 2",
		"c1: 1 damaged, 0 missing, 0 unanswered", "a: 2")
	w.mustRun(t, 2*time.Second)
	return answerOf[diagnosis.StopCheck](c, "GET", "/v1/ok-to-stop", "").OKToStop,
		answerOf[diagnosis.StopCheck](c.from(2), "GET", "/v1/ok-to-stop", "").OKToStop
}

// TestStopCheckNeedsKReplicas checks that a node may not stop while it holds one of the last k fragments of a block.
func TestStopCheckNeedsKReplicas(t *testing.T) {
	if first, last := mayStopWhileFragmentIsDamaged(t); first || !last {
		t.Errorf("may stop: the node with a needed fragment %v, the node with the damaged one %v", first, last)
	}
}
