package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/statusapi"
	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/service/diagnosis"
	"granary/core/service/loss"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	items "granary/core/store/k2v"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// withReplicas returns a world with the bucket photos, in which each of n nodes has a replica of everything.
func withReplicas(t *testing.T, n int, mutants ...string) (*testWorld, *client) {
	t.Helper()
	return withBucket(t, optionsWithReplicas(n), mutants...)
}

func optionsWithReplicas(n int) world.Options {
	o := world.DefaultOptions(1,
		netsim.UniformTopology("near", n, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	o.Replicas = n
	o.ExtraDisks = 1
	o.PingInterval = 1500 * time.Millisecond
	o.GC = table.GCForRequestMax(table.RequestMax)
	return o
}

func forOneAndThreeReplicas(t *testing.T, test func(*testing.T, *testWorld, *client)) {
	for _, n := range []int{1, 3} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			w, c := withReplicas(t, n)
			test(t, w, c)
		})
	}
}

// toggleRows flips a bit of a table's rows whose keys contain name. A second call undoes the first, as if the operator
// had copied a file back.
func (c *client) toggleRows(machines []*world.Machine, id replica.TableID, name string) {
	c.t.Helper()
	c.w.mustRun(c.t, time.Second) // the last replica is written after the response
	for _, m := range machines {
		keys := slices.DeleteFunc(rowsOf(m, id), func(k []byte) bool { return !bytes.Contains(k, []byte(name)) })
		if len(keys) == 0 {
			c.t.Fatalf("%s has no row of table %d for %q", m.Name, id, name)
		}
		for _, key := range keys {
			m.KV.FlipValueBitFrom(key, chooseBit(77))
		}
	}
}

func (c *client) expectFailure(code, method, target string) {
	c.t.Helper()
	if a := c.do(method, target, nil); elementText(a, "Code") != code {
		c.t.Fatalf("%s %s: status %d, want %s: %s", method, target, a.Code, code, a.Body)
	}
}

func (c *client) expectBody(target, want string) {
	c.t.Helper()
	if got := c.expect(200, "GET", target, nil).Body.String(); got != want {
		c.t.Errorf("GET %s: %q, want %q", target, got, want)
	}
}

// putVersion writes an object whose content is body, and returns the target of the new version.
func (c *client) putVersion(key, body string) string {
	c.t.Helper()
	return "/photos/" + key + "?versionId=" + c.expect(200, "PUT", "/photos/"+key, []byte(body)).Header().
		Get("X-Amz-Version-Id")
}

// listLost returns all pages of the lost data, with one line for each entry, sorted.
func (c *client) listLost() (lines []string) {
	c.t.Helper()
	for cursor := ""; ; {
		page := answerOf[loss.Page](c, "GET", "/v1/lost?cursor="+url.QueryEscape(cursor), "")
		for _, e := range page.Entries {
			line := fmt.Sprintf("%s %s /%s/%s%s", e.State, e.Kind, e.Bucket, e.PartitionKey, e.Key)
			if e.Version != "" && e.Version != "null" {
				line += "?versionId=" + e.Version
			}
			lines = append(lines, line)
		}
		if cursor = page.Next; cursor == "" {
			slices.Sort(lines)
			return lines
		}
	}
}

func (c *client) expectLost(want ...string) {
	c.t.Helper()
	if diff := cmp.Diff(slices.Sorted(slices.Values(want)), c.listLost()); diff != "" {
		c.t.Fatalf("lost data (-want +got):\n%s", diff)
	}
}

// discardLost runs all steps of granary lost discard, and returns their sum.
func (c *client) discardLost() (sum loss.DiscardResult) {
	c.t.Helper()
	for cursor := ""; ; {
		step := answerOf[loss.DiscardResult](c, "POST", "/v1/lost/discard", `{"yes":true,"cursor":"`+cursor+`"}`)
		sum.Discarded, sum.Kept = sum.Discarded+step.Discarded, sum.Kept+step.Kept
		sum.ReadErrors += step.ReadErrors
		if cursor = step.Next; cursor == "" {
			return sum
		}
	}
}

func (c *client) warningKinds() (kinds []string) {
	c.t.Helper()
	for _, w := range answerOf[statusapi.Status](c, "GET", "/v1/status", "").Warnings {
		kinds = append(kinds, w.Kind)
	}
	return kinds
}

// expectRecovery checks that every node becomes healthy, with a store in which the offline check finds no fault.
func (c *client) expectRecovery() {
	c.t.Helper()
	c.w.mustRun(c.t, 3*time.Minute)
	if r := c.verify(`{"full":true}`); r.Verdict != "intact" {
		c.t.Errorf("verification: %+v", r)
	}
	c.w.mustRun(c.t, 5*time.Second)
	for i, m := range c.w.Machines {
		c.from(i).expectLost()
		if s := answerOf[statusapi.Status](c.from(i), "GET", "/v1/status", ""); s.Health.State != diagnosis.Healthy {
			c.t.Errorf("%s: %+v: %v", m.Name, s.Health, s.Warnings)
		}
		c.ok(c.w.Do(time.Minute, func(ctx context.Context) error {
			return c.w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
				return n.Tables().Store.KV().View(func(r kv.Reader) error {
					report, err := node.OfflineChecker{Env: n.Env(), KV: r}.Check(ctx)
					if err == nil && report.Faulty > 0 {
						err = fmt.Errorf("%s: %v", m.Name, report.Faults)
					}
					return err
				})
			})
		}))
	}
}

// Whatever all replicas have lost is listed, gives an error that says so, and can be overwritten or deleted by clients.
func TestClientsCleanUpAfterLoss(t *testing.T) {
	forOneAndThreeReplicas(t, func(t *testing.T, w *testWorld, c *client) {
		c.store("plain-row", 10)
		c.store("plain-content", 10)
		c.store("block-list", padding)
		h := c.store("block", padding)
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		older, current := c.putVersion("content", "older"), c.putVersion("content", "current")
		c.putVersion("rows", "survivor")
		c.insertItems("p/", "overwritten", "deleted", "kept")
		w.mustRun(t, 5*time.Second)
		both := c.putVersion("rows", "lost")

		all := w.Machines
		c.toggleRows(all, replica.Content, "content")
		c.toggleRows(all, replica.Content, "block-list")
		c.toggleRows(all, replica.K2VItem, "overwritten")
		c.toggleRows(all, replica.K2VItem, "deleted")
		for _, m := range all {
			for _, d := range m.Disks() {
				d.FlipBit(h, 1)
			}
		}
		c.expectLost("lost object "+older, "lost object "+current, "lost object /photos/plain-content",
			"lost object /photos/block-list", "lost object /photos/block", "lost item /photos/p/overwritten",
			"lost item /photos/p/deleted")
		w.mustRun(t, time.Minute) // the status includes the other replicas, which examine their rows later
		kinds := c.warningKinds()
		if !slices.Contains(kinds, "rows-lost") || slices.Contains(kinds, "rows-unreadable") {
			t.Errorf("warnings %q", kinds)
		}

		c.toggleRows(all, replica.Object, "plain-row")
		c.toggleRows(all, replica.Object, "rows")
		for _, m := range all { // the newest version has the first key
			m.KV.FlipValueBitFrom(rowsOf(m, replica.Version)[2], chooseBit(77))
		}
		c.expectFailure("BlockLost", "GET", "/photos/block")
		for _, target := range []string{older, both, "/photos/content", "/photos/block-list", "/photos/plain-row",
			"/photos?list-type=2"} {
			c.expectFailure("DataLost", "GET", target)
		}

		c.expect(200, "PUT", "/photos/plain-row", []byte("again"))
		for _, target := range []string{current, older, both, "/photos/plain-content?versionId=null",
			"/photos/block-list?versionId=null", "/photos/block?versionId=null"} {
			c.expect(204, "DELETE", target, nil)
		}
		c.expectBody("/photos/plain-row", "again")
		c.expectBody("/photos/rows", "survivor")
		c.expectFailure("NoSuchKey", "GET", "/photos/content")

		c.withItemStore(func(ctx context.Context, s *items.Store, b bucket.BucketID) error {
			key := func(sk string) items.Key { return items.Key{Bucket: b, PK: "p/", SK: sk} }
			if _, err := s.Read(ctx, key("overwritten")); !errors.Is(err, replica.ErrLost) {
				return fmt.Errorf("read of a lost item: %v", err)
			}
			if err := s.InsertBatch(ctx, []items.Write{{Key: key("deleted"), Value: items.Value{Deleted: true}},
				{Key: key("overwritten"), Value: items.Value{Bytes: []byte("new")}}}); err != nil {
				return err
			}
			item, err := s.Read(ctx, key("overwritten"))
			if err == nil && (len(item.Values) != 1 || string(item.Values[0].Bytes) != "new") {
				err = fmt.Errorf("the overwritten item is %+v", item)
			}
			return err
		})
		c.expectRecovery()
	})
}

// Requests that overwrite nothing, and the passing of time, leave lost rows as they are, so a file can be copied back.
func TestLostRowsAreKeptUntilReplaced(t *testing.T) {
	forOneAndThreeReplicas(t, func(t *testing.T, w *testWorld, c *client) {
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		c.putVersion("content", "1")
		c.putVersion("rows", "2")
		toggle := func() {
			c.toggleRows(w.Machines, replica.Content, "content")
			c.toggleRows(w.Machines, replica.Object, "rows")
			c.toggleRows(w.Machines, replica.Version, "rows")
		}
		toggle()
		c.listLost()
		c.expectFailure("DataLost", "DELETE", "/photos/rows?tagging")
		c.expectFailure("DataLost", "GET", "/photos/content")
		w.Crash(w.Machines[0])
		w.mustRun(t, time.Second)
		w.Boot(w.Machines[0])
		w.mustRun(t, 2*time.Minute)
		if kinds := c.warningKinds(); !slices.Contains(kinds, "rows-lost") {
			t.Errorf("warnings after a restart: %q", kinds)
		}

		toggle()
		c.expectBody("/photos/content", "1")
		c.expectBody("/photos/rows", "2")
		c.expectRecovery()
	})
}

// Nothing is lost while the member or the disk that may have the last copy is absent.
func TestNothingIsLostWhileAbsent(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("loss: an absent replica has no copy") {
		w, c := withReplicas(t, 3, mutant)
		c.expect(200, "PUT", "/photos/row", []byte("row"))
		c.insertItems("p/", "item")
		h := c.store("block", padding)
		present, absent := w.Machines[:2], w.Machines[2]
		c.toggleRows(present, replica.Object, "row")
		c.toggleRows(present, replica.K2VItem, "item")
		for _, m := range present {
			for _, d := range m.Disks() {
				d.FlipBit(h, 1)
			}
		}
		w.Crash(absent)
		w.mustRun(t, 30*time.Second)

		sum := c.discardLost()
		if kept := sum == (loss.DiscardResult{Kept: 2}); kept != (mutant == "") {
			t.Fatalf("mutant %q: %+v", mutant, sum)
		}
		if mutant != "" {
			continue
		}
		c.expectFailure("ServiceUnavailable", "GET", "/photos/row")
		c.expectFailure("ServiceUnavailable", "GET", "/photos/block")
		c.expectFailure("ServiceUnavailable", "DELETE", "/photos/row")
		c.expectLost("unavailable object /photos/row", "unavailable item /photos/p/item", "unavailable bucket /photos/")

		w.Boot(absent)
		w.mustRun(t, 3*time.Minute)
		c.expectLost()
		c.expectBody("/photos/row", "row")
		c.expectRecovery()
	}

	w, c := withReplicas(t, 1)
	h := c.store("block", padding)
	for _, d := range w.Machines[0].Disks() {
		d.Dead = d.Peek(h) != nil
	}
	for range 20 { // enough for the node to take the disk offline
		c.expectFailure("ServiceUnavailable", "GET", "/photos/block")
	}
	c.expectLost("unavailable object /photos/block")
}

// A lock holds if the version's content is lost, and also if the lock itself is. Only an operator on the local socket
// can discard it, and even then a lock survives if another row has a copy of it.
func TestLocksOutlastLoss(t *testing.T) {
	forOneAndThreeReplicas(t, func(t *testing.T, w *testWorld, c *client) {
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		c.ok(w.EnableObjectLock("photos"))
		hold := func(target, status string) {
			c.expect(200, "PUT", target+"&legal-hold", []byte("<LegalHold><Status>"+status+"</Status></LegalHold>"))
		}
		content := c.putVersion("content", "1")
		twin := c.putVersion("twin", "2")
		both := c.putVersion("both", "3")
		for _, target := range []string{content, twin, both} {
			hold(target, "ON")
		}
		c.toggleRows(w.Machines, replica.Content, "content")
		c.toggleRows(w.Machines, replica.Version, "twin")
		c.toggleRows(w.Machines, replica.Version, "both")
		c.toggleRows(w.Machines, replica.Object, "both")
		for _, target := range []string{content, twin, both} {
			c.expectFailure("AccessDenied", "DELETE", target)
		}

		// An admin token cannot discard the rows, and the replicas do not rely on the coordinator's check.
		m := w.Machines[0]
		c.ok(w.Do(time.Minute, func(ctx context.Context) error {
			return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
				_, secret, err := n.Identities().AdminTokens.Create(ctx,
					identity.AdminToken{Name: "admin", Scope: "admin"})
				api := n.Admin(admin.Config{ProcessInfo: w.ProcessInfoForTest(m), Ready: n.Ready})
				for _, request := range []string{`/v1/lost/discard {"yes":true}`, "/v1/lost/discard-version {}"} {
					path, body, _ := strings.Cut(request, " ")
					req := httptest.NewRequestWithContext(ctx, "POST", path, strings.NewReader(body))
					req.Header.Set("Authorization", "Bearer "+secret)
					rec := httptest.NewRecorder()
					api.WithTokenAuth().ServeHTTP(rec, req)
					if rec.Code != http.StatusConflict {
						t.Errorf("%s with a token: %d %s", path, rec.Code, rec.Body)
					}
				}
				return errors.Join(err, n.Tables().Repairer.DiscardIfReplaceable(ctx, rowsOf(m, replica.Version)[0]))
			})
		}))
		code, text := sendAdminRequest(t, w, 0, "POST", "/v1/lost/discard", "{}", nil)
		if code != http.StatusBadRequest {
			t.Errorf("discard without confirmation: %d %s", code, text)
		}
		if sum := c.discardLost(); sum.Discarded != 4 {
			t.Errorf("%+v, want 4 discarded rows", sum)
		}
		for i := 1; i < len(w.Machines); i++ {
			c.from(i).discardLost()
		}
		w.mustRun(t, time.Minute)

		c.expectFailure("NoSuchVersion", "GET", both)
		c.expectBody(twin, "2")
		c.expectFailure("DataLost", "GET", content)
		c.expectLost("lost object " + content)
		c.expectFailure("AccessDenied", "DELETE", twin)
		c.expectFailure("AccessDenied", "DELETE", content)
		hold(content, "OFF")
		c.expect(204, "DELETE", content, nil)
		c.expectRecovery()
	})
}

// The list is complete, and the cleanup ends, with more lost rows than a node remembers or a page holds.
func TestManyLostRows(t *testing.T) {
	const itemCount, objectCount = 4500, 600
	w, c := withReplicas(t, 1)
	for pk := range itemCount / 500 {
		sorts := make([]string, 500)
		for i := range sorts {
			sorts[i] = fmt.Sprint("item", i)
		}
		c.insertItems(fmt.Sprint(pk), sorts...)
	}
	for i := range objectCount {
		c.store(fmt.Sprint("object", i), 10)
	}
	c.toggleRows(w.Machines, replica.K2VItem, "item")
	c.toggleRows(w.Machines, replica.Content, "object")
	if n := len(slices.Compact(c.listLost())); n != itemCount+objectCount {
		t.Errorf("%d entries, want %d", n, itemCount+objectCount)
	}
	if n := w.Machines[0].Node.Tables().Repairer.CountLostRows(); n == 0 || n >= itemCount {
		t.Errorf("the node remembers %d rows", n)
	}
	if sum := c.discardLost(); sum.Discarded != itemCount+objectCount {
		t.Errorf("%+v", sum)
	}
	lines := c.listLost()
	if len(lines) != objectCount {
		t.Errorf("%d entries after discarding, want the %d objects", len(lines), objectCount)
	}
	for _, line := range lines {
		c.expect(204, "DELETE", strings.TrimPrefix(line, "lost object "), nil)
	}
	c.expectRecovery()
}

// A bucket whose row was discarded gets its objects back when it is created again.
func TestLostBucketRow(t *testing.T) {
	w, c := withReplicas(t, 1)
	c.expect(200, "PUT", "/photos/k", []byte("meow"))
	c.toggleRows(w.Machines, replica.Bucket, "photos")
	if sum := c.discardLost(); sum.Discarded != 1 {
		t.Errorf("%+v", sum)
	}
	c.do("PUT", "/photos", nil)
	c.expectBody("/photos/k", "meow")
	c.expectRecovery()
}

// Damage that a read has found and that was repaired leaves a warning, until a scrub finds none.
func TestRepairedRowLeavesWarning(t *testing.T) {
	w, c := withReplicas(t, 3)
	c.expect(200, "PUT", "/photos/k", []byte("meow"))
	c.toggleRows(w.Machines[:1], replica.Content, "k")
	c.expectBody("/photos/k", "meow")
	w.mustRun(t, time.Minute)
	w.Crash(w.Machines[0])
	w.mustRun(t, time.Second)
	w.Boot(w.Machines[0])
	w.mustRun(t, time.Minute)
	c.disableBackupReminder()
	if kinds := c.warningKinds(); !slices.Equal(kinds, []string{"metadata-corruption"}) {
		t.Errorf("warnings after the repair: %q", kinds)
	}
	answerOf[repairapi.ScrubStatus](c, "POST", "/v1/scrub", "")
	if w.mustRun(t, 10*time.Second); len(c.warningKinds()) > 0 {
		t.Errorf("warnings after a scrub: %q", c.warningKinds())
	}
}

// pausedBody is a part of a request body that calls pause before it continues with rest.
type pausedBody struct {
	pause func()
	rest  io.Reader
}

func (b *pausedBody) Read(p []byte) (int, error) {
	if pause := b.pause; pause != nil {
		b.pause = nil
		pause()
	}
	return b.rest.Read(p)
}

// Expedited garbage collection frees the blocks of an upload that failed just before. It keeps the parts of an open
// multipart upload, and an upload that is still running when its blocks are freed is not acknowledged.
func TestCollectNowFreesInterruptedUploads(t *testing.T) {
	w, c := withReplicas(t, 1)
	countBlocks := func() (n int) {
		for _, d := range w.Machines[0].Disks() {
			n += len(d.Files())
		}
		return n
	}
	part := c.uploadTargets()[1]
	etag := c.expect(200, "PUT", part, uniqueContent("part", padding)).Header().Get("ETag")

	cut := world.RandomUpload("/photos/cut", 4*block.SizeMax)
	cut.Body = io.MultiReader(io.LimitReader(cut.Body, 3*block.SizeMax), &pausedBody{
		rest:  iotest.ErrReader(errors.New("gone")),
		pause: func() { w.Env.Sleep(w.Env.Background(), 5*time.Second) },
	})
	if _, err := w.SendS3(0, c.key, cut); err == nil {
		t.Fatal("the upload was not interrupted")
	}
	if w.mustRun(t, 5*time.Second); countBlocks() < 3 {
		t.Fatalf("%d blocks before the collection", countBlocks())
	}
	c.expediteGC()
	if w.mustRun(t, 2*time.Minute); countBlocks() != 1 {
		t.Errorf("%d blocks after the collection, want only that of the part", countBlocks())
	}

	for _, target := range []string{"/photos/slow", strings.Replace(part, "partNumber=1", "partNumber=2", 1)} {
		c.expediteGC()
		slow := world.RandomUpload(target, 2*block.SizeMax+10)
		freed := false
		status := 0
		slow.Body = io.MultiReader(io.LimitReader(slow.Body, 2*block.SizeMax+5), &pausedBody{
			rest: slow.Body,
			pause: func() {
				w.Env.Sleep(w.Env.Background(), 12*time.Minute)
				freed = countBlocks() == 1
			},
		})
		c.ok(w.Do(time.Hour, func(context.Context) error {
			resp, _, err := w.S3Client(c.key, time.Hour).Fetch(0, slow)
			if err == nil {
				status = resp.Status
			}
			return err
		}))
		if !freed || status < http.StatusBadRequest {
			t.Errorf("%s: blocks freed: %v, status %d", target, freed, status)
		}
	}

	c.expectFailure("NoSuchKey", "GET", "/photos/slow")
	c.expect(200, "POST", strings.Replace(part, "partNumber=1&", "", 1), []byte("<CompleteMultipartUpload><Part>"+
		"<PartNumber>1</PartNumber><ETag>"+etag+"</ETag></Part></CompleteMultipartUpload>"))
	c.expectBody("/photos/k", string(uniqueContent("part", padding)))
}
