package integration

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/zeebo/blake3"

	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/node"
	"granary/core/service/diagnosis"
	"granary/core/service/rebalance"
	"granary/core/service/verify"
	"granary/core/store/block"
	blockrepair "granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/world"
)

// threeSites returns the options of the nodes a1, b1 and c1, in three zones near each other.
func threeSites(seed uint64) world.Options {
	return world.DefaultOptions(seed, netsim.UniformTopology("near", 3, 1, netsim.Path{Delay: time.Millisecond},
		netsim.Path{}))
}

// uniqueContent returns content that shares no block with that of another name.
func uniqueContent(name string, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8(blake3.Sum256([]byte(name))).Read(data)
	return data
}

// store writes an object, and returns the hash of its last block.
func (c *client) store(key string, size int) block.Hash {
	c.t.Helper()
	data := uniqueContent(key, size)
	c.expect(200, "PUT", "/photos/"+key, data)
	return blake3.Sum256(data[size/block.SizeMax*block.SizeMax:])
}

// answerOf returns the answer of the admin API at the client's machine.
func answerOf[T any](c *client, method, path, body string) (out T) {
	c.t.Helper()
	if code, text := sendAdminRequest(c.t, c.w, c.at, method, path, body, &out); code != http.StatusOK {
		c.t.Fatalf("%s %s: %d %s", method, path, code, text)
	}
	return out
}

// verify runs a verification, and returns its report.
func (c *client) verify(request string) *verify.Report {
	c.t.Helper()
	answerOf[verify.Report](c, "POST", "/v1/verify", request)
	return c.awaitVerification()
}

// awaitVerification waits for the end of verifications, and returns the latest report.
func (c *client) awaitVerification() *verify.Report {
	c.t.Helper()
	c.ok(c.w.pollUntil(time.Hour, func() bool {
		spot, full := c.w.Machines[c.at].Node.Verifier().LocalReports()
		return !spot.Running() && !full.Running()
	}))
	return answerOf[diagnosis.Integrity](c, "GET", "/v1/verify", "").Last
}

// expectReport compares a report with its verdict and counts, then its nodes, then its worst objects.
func (c *client) expectReport(r *verify.Report, want ...string) {
	c.t.Helper()
	got := []string{string(r.Verdict)}
	for _, class := range r.Classes {
		got[0] += fmt.Sprintf(", %d with %d in %d", class.Objects, class.Copies, class.Zones)
	}
	for _, n := range r.Nodes {
		got = append(got, fmt.Sprintf("%.2s: %d damaged, %d missing, %d unanswered", n.Node, n.Damaged,
			n.Missing, n.Unanswered))
		if n.ReadErrors > 0 {
			got[len(got)-1] += fmt.Sprintf(", %d with read errors", n.ReadErrors)
		}
	}
	for _, o := range r.Worst {
		got = append(got, fmt.Sprintf("%s: %d", o.Key, o.Copies))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		c.t.Errorf("report (-want +got):\n%s%q", diff, r.Errors)
	}
}

// Verification finds corruption that no node has noticed, reports the object and the node, and repairs it if
// an intact copy remains.
func TestVerifyFindsDamage(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	m := w.Machines
	c.store("a-small", 100)
	c.store("empty", 0)
	once := c.store("once", 2<<20+5)
	twice := c.store("twice", padding)
	all := c.store("thrice", padding)
	r := c.verify("")
	c.expectReport(r, "intact, 5 with 3 in 3")
	if want := int64(100 + 2<<20 + 5 + 2*padding); r.Bytes != want || !r.CoversAllData() {
		t.Errorf("%+v, want all %d bytes", r, want)
	}

	draws := []uint64{0, 300} // the first record from the key on, and the bit
	m[2].KV.FlipValueBitFrom(rowsOf(m[2], replica.Content)[0],
		func() (n uint64) { n, draws = draws[0], draws[1:]; return })
	m[1].Disk.FlipBit(once, 9)
	m[0].Disk.BreakSector(twice)
	m[1].Disk.FlipBit(twice, 77)
	for _, one := range m {
		one.Disk.FlipBit(all, 1)
		one.Node.Jobs().Find(blockrepair.ResyncJob).Pause()
	}
	c.expectReport(c.verify(`{"full":true}`),
		"unreadable, 1 with 3 in 3, 2 with 2 in 2, 1 with 1 in 1, 1 with 0 in 0",
		"a1: 1 damaged, 0 missing, 0 unanswered, 1 with read errors", "b1: 3 damaged, 0 missing, 0 unanswered",
		"c1: 2 damaged, 0 missing, 0 unanswered", "thrice: 0", "twice: 1", "a-small: 2", "once: 2")
	s := answerOf[statusapi.Status](c.from(2), "GET", "/v1/status", "")
	if s.Integrity.Degraded != 3 || !strings.Contains(fmt.Sprint(s.Warnings), "1 of the objects had") {
		t.Errorf("another node says %+v, and warns %q", s.Integrity, s.Warnings)
	}

	c.expect(204, "DELETE", "/photos/thrice", nil)
	for _, one := range m {
		one.Node.Jobs().Find(blockrepair.ResyncJob).Resume()
	}
	w.mustRun(t, 30*time.Second)
	c.expectReport(c.verify(""), "intact, 4 with 3 in 3")
}

// The warning about unreadable objects lasts until their bucket is verified again, whatever is verified in between.
func TestUnreadableWarningOutlastsOtherVerifications(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	_, err := w.MakeBucket("other")
	c.ok(err)
	h := c.store("a", padding)
	w.mustRun(t, time.Second)
	for _, m := range w.Machines {
		m.Disk.FlipBit(h, 1)
	}
	expect := func(request string, verdict verify.Verdict, warned bool) {
		t.Helper()
		r := c.verify(request)
		w.mustRun(t, time.Second)
		s := answerOf[statusapi.Status](c.from(2), "GET", "/v1/status", "")
		if r.Verdict != verdict || strings.Contains(s.Warnings.String(), "of bucket photos had no") != warned {
			t.Errorf("%s: verdict %s, want %s; warnings %q", request, r.Verdict, verdict, s.Warnings)
		}
	}
	expect(`{"bucket":"photos"}`, verify.Unreadable, true)
	expect(`{"bucket":"other"}`, verify.Intact, true)
	c.expect(204, "DELETE", "/photos/a", nil)
	expect(`{"bucket":"photos"}`, verify.Intact, false)
}

// Verification finds missed writes, which leave no local trace for a scrub to detect. An older version does
// not count as a copy.
func TestVerifyFindsMissedWrites(t *testing.T) {
	o := threeSites(2)
	o.PauseAntiEntropy = true
	w, c := withBucket(t, o)
	c.store("replaced", 10)
	w.mustRun(t, time.Second)
	w.Crash(w.Machines[2])
	w.mustRun(t, 20*time.Second)
	c.store("new", padding)
	c.store("replaced", 20)
	lacks := func(faults string) {
		t.Helper()
		c.expectReport(c.verify(`{"full":true}`), "degraded, 2 with 2 in 2", "c1: 0 damaged, "+faults,
			"new: 2", "replaced: 2")
	}
	lacks("0 missing, 3 unanswered")
	w.mustRun(t, 2*time.Minute)
	w.BootIfDown(w.Machines[2])
	w.mustRun(t, 20*time.Second)
	lacks("3 missing, 0 unanswered")
	w.ResumeAntiEntropy()
	w.mustRun(t, 3*time.Minute)
	c.expectReport(c.verify(""), "intact, 2 with 3 in 3")
}

// Verification reads noncurrent versions and every part of an object.
func TestVerifyVersionsAndParts(t *testing.T) {
	w, c := withBucket(t, threeSites(3))
	null := c.store("k", padding)
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.store("k", padding+1)
	c.expect(204, "DELETE", "/photos/k", nil)
	_, id, _ := strings.Cut(c.expect(200, "POST", "/photos/parts?uploads", nil).Body.String(), "<UploadId>")
	id, _, _ = strings.Cut(id, "<")
	list, last := "", uniqueContent("last", 7)
	for i, data := range [][]byte{uniqueContent("first", 5<<20+1), last} { // a block more than the size suggests
		a := c.expect(200, "PUT", fmt.Sprintf("/photos/parts?partNumber=%d&uploadId=%s", i+1, id), data)
		list += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", i+1, a.Header().Get("ETag"))
	}
	c.expect(200, "POST", "/photos/parts?uploadId="+id,
		[]byte("<CompleteMultipartUpload>"+list+"</CompleteMultipartUpload>"))
	w.mustRun(t, time.Second)
	w.Machines[1].Disk.FlipBit(null, 3)
	w.Machines[1].Disk.FlipBit(blake3.Sum256(last), 3)
	c.expectReport(c.verify(`{"bucket":"photos","full":true}`), "degraded, 1 with 3 in 3, 2 with 2 in 2",
		"b1: 2 damaged, 0 missing, 0 unanswered", "k: 2", "parts: 2")
}

// manySize is the size of the objects of manyObjects.
const manySize = 33 << 10

// manyObjects returns a world with 600 objects, which take several pages and rounds. At its first machine, a
// round takes 20 seconds.
func manyObjects(t *testing.T) (*testWorld, *client) {
	w, c := withBucket(t, threeSites(4))
	for i := range 600 {
		c.store(fmt.Sprintf("folder/%03d", i), manySize)
	}
	for _, job := range []string{verify.SpotJob, verify.FullJob} {
		w.Machines[0].Node.Jobs().Find(job).SetSpeedLimit(128 * manySize / 20)
	}
	return w, c
}

// A spot check respects its time limit, reports whether it covered only a sample, and can start at any
// object.
func TestSpotCheck(t *testing.T) {
	w, c := manyObjects(t)
	r := c.verify("")
	if !r.Sample || r.Objects == 0 || r.Objects >= 600 || r.Ended.Sub(r.Started) > time.Minute {
		t.Errorf("slowly: %+v", r)
	}
	if i := answerOf[diagnosis.Integrity](c, "GET", "/v1/verify", ""); i.Complete != nil {
		t.Errorf("a sample counts as complete: %s", i.Verified)
	}
	c.expectReport(c.from(1).verify(""), "intact, 600 with 3 in 3")
	c.ok(w.WithBucket("photos", func(_ context.Context, _ *bucket.Store, b bucket.Bucket) error {
		for _, rank := range []uint64{0, 1, 99, 100, 377, 599, 607} {
			key, err := w.Machines[0].Node.Inspector().KeyAtRank(b.ID, rank)
			if err != nil || string(key) != fmt.Sprintf("folder/%03d", rank%600) {
				t.Errorf("rank %d: %q, %v", rank, key, err)
			}
		}
		return nil
	}))
}

// A full verification counts each object exactly once despite concurrent changes, and reports if it could not
// list the bucket.
func TestFullVerification(t *testing.T) {
	w, c := manyObjects(t)
	begin := func() {
		answerOf[verify.Report](c, "POST", "/v1/verify", `{"full":true}`)
		w.mustRun(t, 30*time.Second)
	}
	begin()
	if code, text := sendAdminRequest(t, w, 0, "POST", "/v1/verify", `{"full":true}`, nil); code != 409 {
		t.Errorf("a second one: %d %s", code, text)
	}
	c.store("folder/400", manySize)
	c.expect(204, "DELETE", "/photos/folder/401", nil)
	c.expectReport(c.awaitVerification(), "intact, 598 with 3 in 3")

	begin()
	w.Crash(w.Machines[1])
	w.Crash(w.Machines[2])
	w.mustRun(t, 15*time.Minute)
	w.BootIfDown(w.Machines[1])
	w.BootIfDown(w.Machines[2])
	w.mustRun(t, 3*time.Minute)
	if r := c.awaitVerification(); r.Verdict != verify.Unknown || r.CoversAllData() {
		t.Errorf("without a quorum: %+v", r)
	}

	begin()
	answerOf[route.EmptyResponse](c, "DELETE", "/v1/verify", "")
	begin()
	w.mustRun(t, 30*time.Second)
	w.Crash(w.Machines[0])
	w.BootIfDown(w.Machines[0])
	w.mustRun(t, time.Second)
	if _, r := w.Machines[0].Node.Verifier().LocalReports(); !r.Running() || r.Objects == 0 {
		t.Fatalf("after a crash: %+v", r)
	}
	if unsound, err := w.CheckIntegrity(); err != nil || len(unsound) > 0 {
		t.Error(unsound, err)
	}
	r := c.awaitVerification()
	if c.expectReport(r, "intact, 599 with 3 in 3"); r.Bytes != 599*manySize {
		t.Errorf("%d bytes", r.Bytes)
	}
}

// A new replica that has not yet copied its data is not reported while the previous replica still has it.
func TestVerifyDuringMigration(t *testing.T) {
	w, c := spareWorld(t, 5)
	c.store("k", padding)
	m := w.Machines
	for _, one := range m {
		one.Node.Jobs().Find(repair.AntiEntropyJob).Pause()
	}
	m[4].Node.Jobs().Find(rebalance.JobName).Pause()
	c.ok(errors.Join(w.stage(m[0], m[0], -1), w.stage(m[0], m[4], 1<<40), w.apply(m[0])))
	c.expectReport(c.verify(""), "intact, 1 with 3 in 3")
	number := m[0].Node.Cluster().LayoutNumber()
	m[4].Node.Jobs().Find(rebalance.JobName).Resume()
	w.mustSettle(t, number-1)
	c.expectReport(c.verify(""), "intact, 1 with 3 in 2")
}

// A report is signed by its node, and cannot be changed.
func TestReportIsSigned(t *testing.T) {
	w, c := withBucket(t, threeSites(6))
	c.store("k", 1)
	raw, err := json.MarshalIndent(c.from(1).verify(""), "", " ")
	c.ok(err)
	if r, err := verify.ParseSignedReport(raw); err != nil || r.Signer() != w.Machines[1].ID {
		t.Errorf("%+v, %v", r, err)
	}
	changed := bytes.Replace(raw, []byte(`"zones": 3`), []byte(`"zones": 4`), 1)
	if _, err := verify.ParseSignedReport(changed); !errors.Is(err, verify.ErrSignature) {
		t.Errorf("changed: %v", err)
	}
}

// A failed write that reached one replica does not exempt the object from verification.
func TestVerifyAfterFailedWrite(t *testing.T) {
	o := threeSites(7)
	o.FeatureLevel = membership.LevelMin             // later, such a write fails before it is sent
	far := netsim.Path{Delay: 50 * time.Millisecond} // so that quorum reads do not see that write
	o.Topology.Links = []netsim.Link{{From: "c", To: "a", Path: far}}
	w, c := withBucket(t, o)
	c.shrink(w.Machines[0])
	c.shrink(w.Machines[1])
	c.store("k", 10)
	c.store("filler", 1_040_000)
	w.mustRun(t, 5*time.Second)
	for _, m := range w.Machines[:2] { // a1 sends the write only if it does not know that two replicas are full
		w.Machines[0].Node.Cluster().Disks().SetDiskState(m.ID, 0)
	}
	c.do("PUT", "/photos/k", []byte("only c1 has room"))
	c.expectReport(c.verify(`{"full":true}`), "degraded, 1 with 3 in 3, 1 with 2 in 2",
		"c1: 0 damaged, 1 missing, 0 unanswered", "k: 2")
}

// A replica that has the row of the latest version but not the object's row does not count as a copy.
func TestVerifyNeedsObjectRow(t *testing.T) {
	w, c := withBucket(t, threeSites(8))
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.store("k", 10)
	w.mustRun(t, time.Minute)
	m := w.Machines[2]
	key := rowsOf(m, replica.Object)[0]
	w.runAsClient(t, func(ctx context.Context) error {
		return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
			return n.Tables().Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
				rows(key).Records().Delete(key)
				return nil
			})
		})
	})
	c.expectReport(c.verify(`{"full":true}`), "degraded, 1 with 2 in 2",
		"c1: 0 damaged, 1 missing, 0 unanswered", "k: 2")
}

// Of the two nodes that have a block, only one gets a permit to stop, although the quorums allow both.
func TestStopPermitsKeepLastCopy(t *testing.T) {
	o := world.DefaultOptions(9,
		netsim.UniformTopology("near", 5, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	o.Replicas = 5
	w, c := withBucket(t, o)
	h := c.store("k", padding)
	w.mustRun(t, 5*time.Second)
	for _, m := range w.Machines[2:] {
		m.Node.Jobs().Find(blockrepair.ResyncJob).Pause()
		m.Disk.FlipBit(h, 1)
	}
	c.verify("")
	w.mustRun(t, 5*time.Second)
	for i, want := range []bool{true, false, true} {
		if s := answerOf[diagnosis.StopCheck](c.from(i), "POST", "/v1/stop-permits", ""); s.OKToStop != want {
			t.Errorf("node %d: %+v", i, s)
		}
	}
}

// A restart inside a large object repeats none of the saved batches, and keeps what they have found.
func TestVerificationResumesWithinObject(t *testing.T) {
	const (
		blockSize = 1 << 10
		batchSize = 128 << 10
		size      = 640 << 10
	)
	o := threeSites(1)
	o.BlockSize = blockSize
	w, c := withBucket(t, o)
	m := w.Machines[0]
	c.store("large", size)
	w.mustRun(t, 5*time.Second)
	w.Machines[1].Disk.FlipBit(blake3.Sum256(uniqueContent("large", blockSize)), 9)

	m.Node.Jobs().Find(verify.FullJob).SetSpeedLimit(batchSize / 20)
	answerOf[verify.Report](c, "POST", "/v1/verify", `{"full":true}`)
	w.mustRun(t, 50*time.Second)
	before := m.Node.Jobs().Find(verify.FullJob).State()
	if before.ETA < 20*time.Second || before.ETA > 80*time.Second {
		t.Errorf("halfway through 100 seconds: %+v", before)
	}

	w.Crash(m)
	w.BootIfDown(m)
	w.mustRun(t, time.Second)
	r := c.awaitVerification()
	c.expectReport(r, "degraded, 1 with 2 in 2", "b1: 1 damaged, 0 missing, 0 unanswered", "large: 2")
	if after := m.Node.Jobs().Find(verify.FullJob).State(); r.Bytes != size || before.Bytes+after.Bytes != size {
		t.Errorf("reported %d bytes, and read %d before the restart and %d after it", r.Bytes, before.Bytes,
			after.Bytes)
	}
}

// Below feature level 3, tagging a null version could displace a later conditional write, of which only a position in
// the object row remains. Verification names that key, and no other.
func TestVerifyReportsDisplacedWriteAfterUpgrade(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	c.ok(w.SetVersioning("photos", bucket.Suspended))
	for _, key := range []string{"displaced", "sound"} {
		c.store(key, 100)
		c.expect(200, "PUT", "/photos/"+key+"?tagging", []byte("<Tagging><TagSet></TagSet></Tagging>"))
	}
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.store("displaced", 200)
	c.ok(w.Sched.Run(time.Second))

	registry := &replica.Registry{}
	tables := model.RegisterTables(registry, bucket.RegisterTables(registry))
	c.ok(w.WithBucket("photos", func(ctx context.Context, _ *bucket.Store, b bucket.Bucket) error {
		m, pk := w.Machines[0], model.PartitionKeyOf(b.ID)
		null, _, errNull := tables.Versions.Get(replica.NewReader(m.KV.Reader(), pk), model.NullSortKey("displaced"))
		object, _, errObject := tables.Objects.Get(replica.NewReader(m.KV.Reader(), pk), []byte("displaced"))
		written := replica.Head{Stamp: null.Winner.Stamp, ID: null.Winner.ID}
		object.Lasted = written.Next(written.Stamp+1, [16]byte{9}).Position()
		row, err := tables.Objects.EncodeRow([]byte("displaced"), object)
		return errors.Join(errNull, errObject, err, m.Node.Tables().Apply(ctx, pk, []replica.Row{row}))
	}))
	c.ok(w.Sched.Run(15 * time.Minute)) // anti-entropy spreads the row

	r := c.verify("")
	c.expectReport(r, "intact, 3 with 3 in 3")
	if diff := cmp.Diff([]verify.ObjectName{{Bucket: "photos", Key: "displaced"}}, r.OutdatedKeys); diff != "" {
		t.Errorf("outdated keys (-want +got):\n%s", diff)
	}
}
