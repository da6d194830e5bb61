package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/s3/tagging"
)

func (c importCase) mustRun(args ...string) {
	c.Helper()
	if code, text := startGranary(c.T, c.dir, args...).awaitExit(); code != 0 {
		c.Fatalf("%q: exit %d: %s", args, code, text)
	}
}

// expectDeletion deletes a key, and checks the error code, which is empty for success.
func (c importCase) expectDeletion(key, code string) {
	c.Helper()
	err := c.to.Delete(c.Context(), key, "")
	if e, ok := errors.AsType[*s3client.Error](err); (err != nil) != (code != "") || (ok && e.Code != code) {
		c.Fatalf("deletion of %s: %v; want %q", key, err, code)
	}
}

// Clients can neither see nor change the tags of an import, and cannot delete objects while it runs.
func testImportState(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "a", content: "1", day: 1, latest: true, unreadable: true},
		{key: "b", content: "1", day: 2, latest: true}, {key: "c", content: "1", day: 3, latest: true}}
	c.expectImport(1, "refuses deletions until.*granary bucket end-import state")
	c.expectSetting("tagging", "")

	_, err := c.to.PutSubresource(c.Context(), "tagging",
		[]byte("<Tagging><TagSet><Tag><Key>team</Key><Value>web</Value></Tag></TagSet></Tagging>"))
	if err != nil {
		c.Fatal(err)
	}
	c.expectSetting("tagging", "<TagSet><Tag><Key>team</Key><Value>web</Value></Tag></TagSet>")
	c.expectDeletion("b", "InvalidBucketState")
	batch := startGranary(c.T, c.dir, "bucket", "delete", "state", "--with-contents", "--yes")
	if code, text := batch.awaitExit(); code == 0 || !strings.Contains(text, "end-import") {
		c.Errorf("a purge: exit %d: %s", code, text)
	}

	isInStatus := func() bool {
		_, text := startGranary(c.T, c.dir, "status", "--details").awaitExit()
		return strings.Contains(text, "granary bucket end-import state")
	}
	if !isInStatus() {
		c.Error("the status does not mention the import")
	}
	c.mustRun("bucket", "end-import", "state")
	if isInStatus() {
		c.Error("the status mentions an import that has ended")
	}
	c.expectDeletion("b", "")
	f.update(func() { f.versions[0].unreadable = false })
	c.expectImport(1, "state/b: missing.*has ended.*--reopen.*it was incomplete")
	c.expectVersions("c:1@3")

	// Nothing tells the key that was never copied from the deleted one.
	c.expectImport(1, "state/b: absent here", "--reopen")
	f.update(func() { f.versions = append(f.versions, fakeVersion{key: "d", content: "1", day: 4, latest: true}) })
	c.expectImport(1, "all but 2 keys")
	c.expectVersions("c:1@3 d:1@4")
	c.expectImport(0, "all found", "--copy-absent")
	c.expectDeletion("b", "")
	c.expectImport(1, "state/b: read-through would serve this key", "--read-through")
	c.expectVersions("a:1@1 c:1@3 d:1@4")
}

// A key that the source does not list stays deleted like any other.
func testImportDeletedUnlisted(c importCase, f *fakeSource) {
	f.server, f.versions = "MinIO", hiddenObjects
	writeFiles(c.T, c.dir, map[string]string{"hidden-keys": "docs/a\n"})
	c.expectImport(0, "all found", "--keys", "hidden-keys", "--apply-rules")
	c.expectDeletion("docs/a", "")
	c.expectImport(1, "docs/a: absent here", "--keys", "hidden-keys", "--reopen")
	c.expectVersions("docs:1@1")
}

// A client's write is kept although the source's date is later and has passed. A copy is replaced even without a date.
func testImportFromClockAhead(c importCase, f *fakeSource) {
	tomorrow := int(time.Since(fakeVersion{}.date()).Hours()/24) + 2
	f.versions = []fakeVersion{{key: "client", content: "1", day: 1, latest: true},
		{key: "copy", content: "1", day: 1, latest: true}}
	c.expectImport(0, "all found", "--skip", "dates")
	if _, err := c.to.Put(c.Context(), "client", nil, strings.NewReader("333"), 3); err != nil {
		c.Fatal(err)
	}
	f.update(func() {
		for n := range f.versions {
			f.versions[n].content, f.versions[n].day = "22", tomorrow
		}
	})
	c.expectImport(1, "ahead/client: differs in the destination, where no import from this source", "--skip", "dates")
	c.expectVersions("client:3 copy:2")
}

// An import from the bucket's own replica waits until that has received all deletions, and then takes its newer writes.
func TestFailbackAwaitsDeletions(t *testing.T) {
	here, ctx := t.TempDir(), t.Context()
	primary, _ := startDevStore(t, here, "photos")
	replica, _ := startDevStore(t, t.TempDir(), "photos-copy")
	target, err := url.Parse(replica.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	mayDelete, copied := make(chan struct{}), make(chan string, 10)
	pass := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Host = r.In.Host
	}}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isChange := r.URL.RawQuery == "" && (r.Method == http.MethodPut || r.Method == http.MethodDelete)
		if strings.HasSuffix(r.URL.Path, "/withdrawn") {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		if isChange && r.Method == http.MethodDelete {
			select {
			case <-mayDelete:
			case <-ctx.Done():
			}
		}
		pass.ServeHTTP(w, r)
		if isChange {
			copied <- r.URL.Path
		}
	}))
	t.Cleanup(proxy.Close)
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	put := func(b *s3client.Bucket, key, text string, h http.Header) error {
		_, err := b.Put(ctx, key, h, strings.NewReader(text), int64(len(text)))
		return err
	}
	run := func(args ...string) (int, string) {
		return startGranaryWithInput(t, here, replica.Secret+"\n", append(args, "--key", replica.Key)...).awaitExit()
	}

	check(primary.CreateBucket(ctx), replica.CreateBucket(ctx), put(primary, "deleted", "1", nil),
		put(primary, "replaced", "22", nil))
	code, text := run("bucket", "replicate", "photos", proxy.URL, "--bucket", "photos-copy", "--deletions")
	if code != 0 {
		t.Fatalf("exit %d: %s", code, text)
	}
	<-copied
	<-copied
	later := http.Header{s3client.HeaderModified: {time.Now().Add(time.Minute).UTC().Format(http.TimeFormat)}}
	check(put(replica, "replaced", "333", later), primary.Delete(ctx, "deleted", ""))

	code, text = run("import", replica.Endpoint, "photos-copy:photos")
	if code != 1 || !strings.Contains(text, "has not received all deletions") {
		t.Errorf("with a backlog: exit %d: %s", code, text)
	}
	close(mayDelete)
	<-copied
	for code != 0 && strings.Contains(text, "has not received all deletions") { // until it is acknowledged
		code, text = run("import", replica.Endpoint, "photos-copy:photos")
	}
	page, err := primary.List(ctx, "", "")
	if code != 0 || err != nil || len(page.Versions) != 1 || page.Versions[0].Size != 3 {
		t.Errorf("exit %d: %s\nThe bucket has %+v, %v; want only the replica's write", code, text, page.Versions, err)
	}

	// A client's object that the replica lacks is named, but may be the only copy.
	check(put(primary, "withdrawn", "1", nil))
	code, text = run("import", replica.Endpoint, "photos-copy:photos", "--apply-rules", "--prune", "--yes")
	if code != 1 || !strings.Contains(text, "left the source: object withdrawn (--prune keeps it: the replica") {
		t.Errorf("with an object that only the bucket has: exit %d: %s", code, text)
	}
}

// A finished import neither publishes the bucket again nor serves what clients have deleted.
func testImportFinished(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "a", content: "1", day: 1, latest: true}}
	f.settings = map[string]string{"policy": `{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",
		"Resource":"arn:aws:s3:::old/*"}]}`}
	c.expectImport(0, "read-through is disabled", "--read-through", "--apply-rules")
	c.mustRun("bucket", "policy", "finished", "--delete")
	c.expectImport(1, "not imported: policy: .*has ended", "--read-through", "--apply-rules")
	c.expectDeletion("a", "")
	c.expectImport(1, "finished/a: absent here", "--read-through", "--apply-rules")
	c.expectSetting("policy", "")
	if _, _, err := c.to.Head(c.Context(), "a", ""); !s3client.IsNotFound(err) {
		c.Errorf("the deleted object: %v", err)
	}
}

// Rules, which may depend on tags, wait until the copies have the source's present tags.
func testImportChangedTags(c importCase, f *fakeSource) {
	const tag = "<Tag><Key>temporary</Key><Value>yes</Value></Tag>"
	f.versions = []fakeVersion{{key: "a", content: "1", day: 1, latest: true, tags: tag}}
	f.settings = map[string]string{"lifecycle": "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter>" + tag +
		"</Filter><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>"}
	c.expectImport(1, "confirm with --apply-rules")
	f.update(func() { f.versions[0].tags = "" })
	c.expectImport(1, "retagged/a: other tags.*--sync-tags", "--apply-rules")
	c.expectSetting("lifecycle", "")
	c.expectImport(0, "all found", "--apply-rules", "--sync-tags")
	c.expectSetting("lifecycle", "temporary")
}

// A repetition applies the settings that are new in the source, but none that the owner has removed here.
func testImportRemovedSettings(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "a", content: "1", day: 1, latest: true}}
	f.settings = map[string]string{"cors": "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod>" +
		"<AllowedOrigin>*</AllowedOrigin></CORSRule></CORSConfiguration>"}
	c.expectImport(0, "all found")
	c.mustRun("bucket", "cors", "removed", "--delete")
	f.update(func() {
		f.settings["tagging"] = "<Tagging><TagSet><Tag><Key>team</Key><Value>web</Value></Tag></TagSet></Tagging>"
	})
	c.expectImport(1, "not imported: cors: it has been removed here")
	c.expectSetting("cors", "")
	c.expectSetting("tagging", "team")
	c.expectImport(0, "all found", "--replace")
	c.expectSetting("cors", "AllowedOrigin")
}

// The last import names the objects that have left the source, and --prune removes only its own unchanged copies.
func testImportPrune(c importCase, f *fakeSource) {
	for _, key := range []string{"gone", "hidden", "kept", "rewritten", "tagged"} {
		f.versions = append(f.versions, fakeVersion{key: key, content: "1", day: 2, latest: true})
	}
	f.versions[0].tags = "<Tag><Key>z</Key><Value>1</Value></Tag><Tag><Key>a b</Key><Value>2</Value></Tag>"
	c.expectImport(0, "all found")
	writeFiles(c.T, c.dir, map[string]string{"prune/other": "1"})
	c.mustRun("import", "prune", "prune")
	_, putErr := c.to.Put(c.Context(), "rewritten", nil, strings.NewReader("1"), 1)
	dated := http.Header{s3client.HeaderModified: {"Mon, 01 Jan 2001 00:00:00 GMT"}}
	_, restoreErr := c.to.Put(c.Context(), "restored", dated, strings.NewReader("1"), 1)
	tagErr := c.to.SetTags(c.Context(), "tagged", "", tagging.Set{{Key: "k", Value: "v"}})
	if err := errors.Join(putErr, restoreErr, tagErr); err != nil {
		c.Fatal(err)
	}
	const others = "hidden:1@2 kept:1@2 other:1 restored:1@1 rewritten:1 tagged:1@2"
	prune := []string{"--apply-rules", "--prune", "--yes"}

	all := slices.Clone(f.versions)
	f.update(func() { f.versions = nil })
	c.expectImport(1, "object gone .*the source is empty", prune...)

	all[1].unlisted = true
	renamed := fakeVersion{key: "renamed", content: "1", day: 3, latest: true, unreadable: true}
	f.update(func() { f.versions = []fakeVersion{all[1], all[2], renamed} })
	c.expectImport(1, "object gone .*could not be copied", prune...)

	// A rename that keeps the date passes for a key that a client has deleted, and so is not copied.
	renamed.day, renamed.unreadable = 2, false
	f.update(func() { f.versions = []fakeVersion{all[1], all[2], renamed} })
	c.expectImport(1, "object gone .*could not be copied", prune...)

	f.update(func() { f.versions = all[1:3] })
	const named = "left the source: object gone\nprune: left the source: object restored \\(--prune keeps it[^\n]*\n" +
		"prune: left the source: object tagged \\(--prune keeps it"
	c.expectImport(0, named)
	c.expectImport(1, named+".*not imported: departed", "--apply-rules")
	c.expectImport(1, `1\. prune: remove the object "gone"\n\nnothing is removed`, "--apply-rules", "--prune")
	c.expectImport(2, "requires --apply-rules", "--prune")

	// Another store may have a bucket of the same name.
	elsewhere := c
	elsewhere.url = strings.Replace(c.url, "127.0.0.1", "localhost", 1)
	elsewhere.expectImport(1, "object gone .*no record", prune...)
	c.expectVersions("gone:1@2 " + others)

	c.expectImport(1, "removed: object gone.*still here: 2", prune...)
	c.expectImport(0, "all found", "--apply-rules", "--skip", "departed")

	// After the move, the old store is emptied.
	all[1].unlisted = false
	f.update(func() { f.versions = all[1:2] })
	c.expectImport(1, "object kept .*has ended", prune...)
	c.expectVersions(others)
}

// A suspended source without version IDs needs no versioning in the destination.
func testImportAvoidsSuspension(c importCase, f *fakeSource) {
	f.settings = map[string]string{"versioning": versioningSuspended}
	f.versions = []fakeVersion{{key: "k", id: "null", content: "1", day: 1, latest: true}}
	c.expectImport(0, "all found.*stays off here")
	if status, err := c.to.VersioningStatus(c.Context()); status != "" || err != nil {
		c.Errorf("versioning is %q, %v; want it off", status, err)
	}
}

// TestImportFromGaragePrunesAccess checks that the last import names the keys and grants that have left Garage, and
// that --prune removes only those that an import has written.
func TestImportFromGaragePrunesAccess(t *testing.T) {
	c := startGarageCase(t)
	g := c.garage
	photos := g.bucket(garageApp, "photos")
	g.admin["ListBuckets"], _ = json.Marshal([]*fakeGarageBucket{photos})
	g.setItem(photos, "p", "gone", "v")
	g.setItem(photos, "p", "kept", "v")
	c.expectImport(0, "")
	c.run("granary key create me")
	c.run("granary bucket allow photos --key me --read")

	// Garage revokes the grant of one key, and deletes another.
	info := "GetBucketInfo?id=" + photos.ID
	g.admin[info] = bytes.ReplaceAll(g.admin[info], []byte(garageKeyID(garageReader)),
		[]byte(garageKeyID(garageExpired)))
	var keys []struct {
		ID string `json:"id"`
	}
	if err := json.Unmarshal(g.admin["ListKeys"], &keys); err != nil {
		t.Fatal(err)
	}
	for n, k := range slices.Backward(keys) {
		if k.ID == garageKeyID(garageUnused) {
			keys = slices.Delete(keys, n, n+1)
		}
	}
	g.admin["ListKeys"], _ = json.Marshal(keys)
	delete(photos.items["p"], "gone")

	// The list alone is no evidence.
	c.expectImport(1, "--apply-rules", `left the source: grant GK0+4 \(reader\): read\n`, `still here: 3\.`,
		`grant \w+ \(me\): read \(--prune keeps it`, `K2V item "p" "gone" \(--prune keeps it`)
	delete(g.admin, "GetKeyInfo?showSecretKey=true&id="+garageKeyID(garageUnused))
	c.expectImport(1, "--apply-rules", `left the source: key GK0+6 \(unused\)\n`, `still here: 4\.`)
	c.expectBuckets("photos app [app:rwo me:r reader:r] {1000000 100}")

	c.expectImport(0, "--apply-rules --prune --yes --skip departed", "removed: grant GK0+4", "removed: key GK0+6")
	c.expectBuckets("photos app [app:rwo me:r] {1000000 100}")
	list := c.run("granary key list")
	if strings.Contains(list, garageKeyID(garageUnused)) || !strings.Contains(list, garageKeyID(garageReader)) {
		t.Errorf("want the key reader, but not unused:\n%s", list)
	}
}
