package cli

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	s3client "granary/core/s3/client"
)

const versioningSuspended = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>"

// describeHistories lists a bucket's versions as key:size, newest first. A delete marker has the size x, and a null
// version ends with an asterisk.
func describeHistories(t *testing.T, b *s3client.Bucket) string {
	t.Helper()
	page, err := b.ListVersions(t.Context(), "", "", "")
	if err != nil {
		t.Fatal(err)
	}
	var entries []string
	for _, v := range page.Versions {
		entry := fmt.Sprintf("%s:%d", v.Key, v.Size)
		if v.IsDeleteMarker() {
			entry = v.Key + ":x"
		}
		if v.VersionId == "null" {
			entry += "*"
		}
		entries = append(entries, entry)
	}
	return strings.Join(entries, " ")
}

func (c importCase) expectHistories(want string) {
	c.Helper()
	if got := describeHistories(c.T, &c.to); got != want {
		c.Errorf("versions %q, want %q", got, want)
	}
}

// TestImportOfSuspendedBucket checks that the current null versions of a suspended source stay null, also if the import
// is killed while it copies older versions, and that a repetition does not enable versioning without need.
func TestImportOfSuspendedBucket(t *testing.T) {
	here, ctx := t.TempDir(), t.Context()
	from, _ := startDevStore(t, t.TempDir(), "old")
	to, _ := startDevStore(t, here, "new")
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	put := func(b *s3client.Bucket, key string, size int) error {
		_, err := b.Put(ctx, key, nil, strings.NewReader(strings.Repeat("x", size)), int64(size))
		return err
	}
	c := importCase{t, here, from.Endpoint, *to}
	start := func(endpoint string) *process {
		return startGranaryWithInput(t, here, from.Secret+"\n", "import", endpoint, "old:new", "--key", from.Key)
	}
	expectComplete := func(p *process, want string) {
		t.Helper()
		if code, text := p.awaitExit(); code != 0 || strings.Contains(text, "note:") {
			t.Fatalf("exit %d: %s", code, text)
		}
		c.expectSetting("versioning", "Suspended")
		c.expectHistories(want)
		if source := describeHistories(t, from); source != want {
			t.Errorf("the source has the versions %q, want %q", source, want)
		}
	}

	must(from.CreateBucket(ctx), from.SetVersioning(ctx, s3client.VersioningEnabled),
		put(from, "both", 1), put(from, "gone", 1), put(from, "kept", 1),
		from.SetVersioning(ctx, s3client.VersioningSuspended),
		put(from, "both", 2), from.Delete(ctx, "gone", ""), put(from, "plain", 2))

	// The older versions come first, so no null version has been given an ID when the import is killed.
	proxy, reached, _ := newBlockingProxy(t, from.Endpoint, "bytes=0-0")
	killed := start(proxy)
	<-reached
	c.expectSetting("versioning", "Enabled")
	killed.cmd.Process.Kill()
	killed.awaitExit()
	expectComplete(start(from.Endpoint), "both:2* both:1 gone:x* gone:1 kept:1 plain:2*")

	must(put(from, "both", 3), put(from, "gone", 3), from.Delete(ctx, "plain", ""))
	proxy, reached, free := newBlockingProxy(t, from.Endpoint, "bytes=0-2")
	repeated := start(proxy)
	<-reached
	c.expectSetting("versioning", "Suspended")
	close(free)
	expectComplete(repeated, "both:3* both:1 gone:3* gone:1 kept:1 plain:x*")

	// The two stores would date these writes differently if a new second began between them.
	date := time.Now().UTC().Format(http.TimeFormat)
	for _, b := range []*s3client.Bucket{from, to} {
		must(b.Delete(ctx, "both", ""))
		for _, key := range []string{"gone", "kept"} {
			_, err := b.Put(ctx, key, http.Header{s3client.HeaderModified: {date}}, strings.NewReader("xxxx"), 4)
			must(err)
		}
	}
	c.expectHistories(describeHistories(t, from))

	// A lost null version is replaced by its new copy.
	must(put(from, "large", 4<<20+100_000))
	want := describeHistories(t, from)
	expectComplete(start(from.Endpoint), want)
	loseShortestBlock(t, here, nil)
	expectComplete(start(from.Endpoint), want)
}

// A version that --latest has copied as null gets a copy with an ID, because the source keeps it after the next write.
// Keys that the source does not list get the right kind of version too.
func testImportSuspendedAfterLatest(c importCase, f *fakeSource) {
	f.settings = map[string]string{"versioning": versioningSuspended}
	f.versions = []fakeVersion{
		{key: "k", id: "1", content: "1", day: 1, latest: true},
		{key: "n", id: "null", content: "1", day: 1, latest: true},
		{key: "u/id", id: "1", content: "1", day: 1, latest: true, unlisted: true},
		{key: "u/null", content: "1", day: 1, latest: true, unlisted: true},
	}
	c.expectImport(0, "read-through is disabled", "--latest", "--read-through")
	c.expectHistories("k:1* n:1*")

	f.update(func() {
		f.versions[0].latest = false
		f.versions = append([]fakeVersion{{key: "k", id: "null", content: "22", day: 2, latest: true}}, f.versions...)
	})
	writeFiles(c.T, c.dir, map[string]string{"hidden": "u/id\nu/null\n"})
	c.expectImport(0, "all found", "--keys", "hidden", "--reopen")
	c.expectHistories("k:2* k:1 n:1* u/id:1 u/null:1*")
	c.expectSetting("versioning", "Suspended")
}

// The null versions of a source with versioning enabled are imported under new IDs. If versioning is suspended there
// later, the receipt of the next import counts those objects in a note.
func testImportNullVersionsWithIDs(c importCase, f *fakeSource) {
	f.settings = map[string]string{"versioning": versioningEnabled}
	f.versions = []fakeVersion{{key: "k", id: "null", content: "1", day: 1, latest: true}}
	f.afterGet = func() { c.expectSetting("versioning", "Enabled") }
	c.expectImport(0, "all found")
	c.expectHistories("k:1")

	f.update(func() { f.settings["versioning"] = versioningSuspended })
	c.expectImport(0, "note: objects that an earlier import has given version IDs.*source: 1")
	c.expectHistories("k:1")
}

// A destination that cannot be suspended still receives all objects.
func testImportSuspensionRefused(c importCase, f *fakeSource) {
	f.settings = map[string]string{"versioning": versioningSuspended}
	f.versions = []fakeVersion{{key: "k", id: "null", content: "1", day: 1, latest: true}}
	err := errors.Join(c.to.CreateBucket(c.Context()), c.to.SetVersioning(c.Context(), s3client.VersioningEnabled))
	if err == nil {
		_, err = c.to.PutSubresource(c.Context(), "object-lock", []byte("<ObjectLockConfiguration>"+
			"<ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"))
	}
	if err != nil {
		c.Fatal(err)
	}
	c.expectImport(1, "all found.*not imported: versioning: .*Object Lock")
	c.expectHistories("k:1")
}

func testImportVersioningOptions(c importCase, f *fakeSource) {
	setOptions := func(options string) {
		f.update(func() {
			f.settings = map[string]string{
				"versioning": strings.Replace(versioningEnabled, "</Status>", "</Status>"+options, 1)}
		})
	}
	setOptions("<MfaDelete>Disabled</MfaDelete><ExcludeFolders>false</ExcludeFolders>")
	c.expectImport(0, "imported settings: versioning\n")

	const prefix = "<ExcludedPrefixes><Prefix>tmp/</Prefix></ExcludedPrefixes>"
	setOptions("<MfaDelete>Enabled</MfaDelete>" + prefix + prefix + "<ExcludeFolders>true</ExcludeFolders>")
	c.expectImport(1, "not imported: versioning-options: granary lacks MfaDelete, ExcludedPrefixes, ExcludeFolders:"+
		".*--skip versioning-options")
	c.expectImport(0, "imported settings: versioning\n", "--skip", "versioning-options")
}
