package cli

import (
	"crypto/md5"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	s3client "granary/core/s3/client"
	"granary/prod/textfile/textfiletest"
)

const versioningEnabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"

// fakeVersion is an entry in the listing of a fakeSource.
type fakeVersion struct {
	key, id, content string
	day              int  // of January 2001
	latest, unlisted bool // unlisted versions can only be read
	omitted          bool // the listing of versions has it only if its key is the prefix
	unreadable       bool // requests for its content are denied
	class, tags      string
	contentType      string
	retention, hold  string // content of the Retention and LegalHold documents
}

func (v fakeVersion) date() time.Time { return time.Date(2001, 1, v.day, 0, 0, 0, 0, time.UTC) }

// fakeSource is a store with one bucket of any name, which lists its versions in the given order. It reproduces
// the behavior of other stores that "make clients" observes.
type fakeSource struct {
	mu       sync.Mutex
	server   string
	versions []fakeVersion
	settings map[string]string // by sub-resource
	counted  int               // reported by MinIO's admin API; 0 denies the request
	phantom  string            // a key that only the plain listing has
	afterGet func()            // called once, after content was read
}

func (f *fakeSource) update(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fakeSource) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	w.Header().Set("Server", f.server)
	_, key, _ := strings.Cut(r.URL.Path[1:], "/")
	q, name := r.URL.Query(), strings.TrimSuffix(r.URL.RawQuery, "=")
	switch {
	case key == "admin/v3/datausageinfo" && f.counted == 0:
		w.WriteHeader(http.StatusForbidden)
	case key == "admin/v3/datausageinfo":
		fmt.Fprintf(w, `{"lastUpdate":"2002-01-01T00:00:00Z","bucketsUsageInfo":{"old":{"objectsCount":%d}}}`,
			f.counted)
	case key != "":
		f.serveObject(w, r, key)
	case q.Has("versions") || q.Has("list-type"):
		root := map[bool]string{true: "ListVersionsResult", false: "ListBucketResult"}[q.Has("versions")]
		io.WriteString(w, "<"+root+">")
		for _, v := range f.versions {
			if v.omitted && q.Has("versions") && q.Get("prefix") != v.key {
				continue
			}
			if !v.unlisted && (v.latest || q.Has("versions")) && v.key > q.Get("start-after") {
				fmt.Fprintf(w, "<Version><Key>%s</Key><VersionId>%s</VersionId><IsLatest>%v</IsLatest><Size>%d</Size>"+
					"<ETag>%x</ETag><LastModified>%s</LastModified><StorageClass>%s</StorageClass></Version>",
					v.key, v.id, v.latest, len(v.content), md5.Sum([]byte(v.content)),
					v.date().Format(time.RFC3339), v.class)
			}
		}
		if f.phantom != "" && !q.Has("versions") {
			fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", f.phantom)
		}
		io.WriteString(w, "</"+root+">")
	case f.settings[name] == "denied":
		w.WriteHeader(http.StatusForbidden)
	case f.settings[name] != "":
		io.WriteString(w, f.settings[name])
	default: // like SeaweedFS
		io.WriteString(w, "<ListBucketResult></ListBucketResult>")
	}
}

func (f *fakeSource) serveObject(w http.ResponseWriter, r *http.Request, key string) {
	q := r.URL.Query()
	n := slices.IndexFunc(f.versions, func(v fakeVersion) bool {
		return v.key == key && ((q.Has("versionId") && v.id == q.Get("versionId")) || (!q.Has("versionId") && v.latest))
	})
	if n < 0 {
		w.WriteHeader(http.StatusNotFound)
		io.WriteString(w, "<Error><Code>NoSuchKey</Code></Error>")
		return
	}
	switch v := f.versions[n]; {
	case v.unreadable, q.Has("tagging") && v.tags == "denied":
		w.WriteHeader(http.StatusForbidden)
	case q.Has("tagging"):
		io.WriteString(w, "<Tagging><TagSet>"+v.tags+"</TagSet></Tagging>")
	case (q.Has("retention") && v.retention == "") || (q.Has("legal-hold") && v.hold == ""):
		w.WriteHeader(http.StatusBadRequest) // like MinIO
		io.WriteString(w, "<Error><Code>NoSuchObjectLockConfiguration</Code></Error>")
	case q.Has("retention"):
		io.WriteString(w, "<Retention>"+v.retention+"</Retention>")
	case q.Has("legal-hold"):
		io.WriteString(w, "<LegalHold>"+v.hold+"</LegalHold>")
	case !v.latest && r.Header.Get("If-Match") != "": // SeaweedFS compares with the current version
		w.WriteHeader(http.StatusPreconditionFailed)
	default:
		w.Header().Set("Etag", fmt.Sprintf(`"%x"`, md5.Sum([]byte(v.content))))
		w.Header().Set("X-Amz-Version-Id", v.id)
		w.Header().Set("X-Amz-Storage-Class", v.class)
		if v.contentType != "" {
			w.Header().Set("Content-Type", v.contentType)
		}
		http.ServeContent(w, r, "", v.date(), strings.NewReader(v.content))
		if after := f.afterGet; after != nil && r.Method == http.MethodGet {
			f.afterGet = nil
			after()
		}
	}
}

// importCase is the import of a fakeSource's bucket "old" into a bucket of a real store.
type importCase struct {
	*testing.T
	dir, url string
	to       s3client.Bucket
}

func (c importCase) start(args ...string) *process {
	return startGranaryWithInput(c.T, c.dir, "secret\n",
		append([]string{"import", c.url, "old:" + c.to.Name, "--key", "key"}, args...)...)
}

// expectImport runs the import, and checks its exit code and that its output matches a pattern.
func (c importCase) expectImport(code int, pattern string, args ...string) {
	c.Helper()
	if got, text := c.start(args...).awaitExit(); got != code || !regexp.MustCompile("(?s)"+pattern).MatchString(text) {
		c.Fatalf("%q: exit %d: %s\nwant %d: %s", args, got, text, code, pattern)
	}
}

// expectVersions checks the destination's versions, as key:size@day from the newest to the oldest.
func (c importCase) expectVersions(want string) {
	c.Helper()
	page, err := c.to.ListVersions(c.Context(), "", "", "")
	var got []string
	for _, v := range page.Versions {
		if got = append(got, fmt.Sprintf("%s:%d", v.Key, v.Size)); v.LastModified.Year() == 2001 {
			got[len(got)-1] += fmt.Sprint("@", v.LastModified.Day())
		}
	}
	if text := strings.Join(got, " "); text != want || err != nil {
		c.Errorf("versions %q, %v; want %q", text, err, want)
	}
}

// expectSetting checks that a setting of the destination contains a text or, if that is empty, is absent.
func (c importCase) expectSetting(name, want string) {
	c.Helper()
	doc, _, err := c.to.GetSubresource(c.Context(), name)
	if !strings.Contains(string(doc), want) || s3client.IsNotFound(err) != (want == "") {
		c.Errorf("%s: %s, %v; want %q", name, doc, err, want)
	}
}

// TestImportFromOtherStores imports from sources that behave like MinIO and SeaweedFS, or that change.
func TestImportFromOtherStores(t *testing.T) {
	dir := t.TempDir()
	to, _ := startDevStore(t, dir, "")
	for name, test := range map[string]func(importCase, *fakeSource){
		"seaweedfs":     testImportDisorder,
		"minio":         testImportUnlisted,
		"ignored-grant": testImportIgnoredGrant,
		"revoked-grant": testImportRevokedGrant,
		"empty-source":  testImportOfEmptySource,
		"served":        testImportServedUnlisted,
		"overwritten":   testImportOverwritten,
		"settings":      testImportSettings,
		"locks":         testImportLocks,
		"lost":          testImportLostProperties,
		"older":         testImportOlderSource,
		"unversioned":   testImportKeepsVersioningOff,
		"deleted":       testImportKeepsDeletions,
		"omitted":       testImportOmittedVersions,
		"after-latest":  testImportSuspendedAfterLatest,
		"null-with-id":  testImportNullVersionsWithIDs,
		"not-suspended": testImportSuspensionRefused,
		"state":         testImportState,
		"rewritten":     testImportCopiesRewrittenKey,
		"merged":        testImportMergesNamesakes,
		"overtaken":     testImportOvertakenByNamesake,
		"twenty":        testImportOfTwentyDirectories,
		"moved":         testImportOfMovedDirectory,
		"twice":         testImportOfDirectoryMovedTwice,
		"readdressed":   testImportNamesDepartureAtNewAddress,
		"emptied":       testImportOfDirectoryWithoutCopies,
		"killed":        testImportOfDirectoryMovedAfterKill,
		"thinned":       testImportAtNewAddressAfterExpiry,
		"namesake":      testImportKeepsCopyOfNamesake,
		"unmarked":      testImportKeepsUnmarkedCopy,
		"retyped":       testImportChangedHeaders,
		"denial":        testImportKeepsAddedDenial,
		"hidden":        testImportDeletedUnlisted,
		"ahead":         testImportFromClockAhead,
		"finished":      testImportFinished,
		"retagged":      testImportChangedTags,
		"removed":       testImportRemovedSettings,
		"prune":         testImportPrune,
		"only-null":     testImportAvoidsSuspension,
		"options":       testImportVersioningOptions,
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeSource{}
			s := httptest.NewServer(f)
			defer s.Close()
			c := importCase{t, dir, s.URL, *to}
			c.to.Name = name
			test(c, f)
		})
	}
}

func testImportDisorder(c importCase, f *fakeSource) {
	f.settings = map[string]string{
		"versioning": "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>"}
	f.versions = []fakeVersion{{key: "p/a", id: "1", content: "22", day: 1, latest: true},
		{key: "p/a", id: "null", content: "1", day: 1},
		{key: "p.zip", id: "3", content: "333", day: 3}, {key: "p.zip", id: "2", content: "22", day: 2},
		{key: "p.zip", id: "1", content: "1", day: 1},
		{key: "p.zip", id: "null", content: "4444", day: 3, latest: true}}
	c.expectImport(0, "all found.*imported settings: versioning")
	c.expectSetting("versioning", "Suspended")
	f.update(func() { f.versions = slices.Delete(f.versions, 3, 4) })
	c.expectImport(0, "kept 1 version that the source does not have")
	c.expectVersions("p.zip:4@3 p.zip:3@3 p.zip:2@2 p.zip:1@1 p/a:2@1 p/a:1@1")
}

// The listing of versions omits one key altogether, and the current version of another.
func testImportOmittedVersions(c importCase, f *fakeSource) {
	f.settings = map[string]string{"versioning": versioningEnabled}
	f.versions = []fakeVersion{
		{key: "a", id: "2", content: "22", day: 2, latest: true, omitted: true},
		{key: "a", id: "1", content: "1", day: 1, omitted: true},
		{key: "b", id: "2", content: "22", day: 2, latest: true, omitted: true},
		{key: "b", id: "null", content: "1", day: 1},
	}
	c.expectImport(1, "omitted +4 .*looked up individually: 2.*omits from its listings.*--skip listing")
	c.expectVersions("a:2@2 a:1@1 b:2@2 b:1@1")

	f.update(func() { f.phantom = "c" })
	c.expectImport(0, "all found, by checksum +0.*not verified: keys that the source lists wrongly.*comparison: 1",
		"--skip", "listing")

	f.update(func() { f.versions[2].unlisted = true })
	c.expectImport(1, "omitted/b: the source's listing does not identify the current version")
}

var hiddenObjects = []fakeVersion{{key: "docs", content: "1", day: 1, latest: true},
	{key: "docs/a", content: "22", day: 2, latest: true, unlisted: true}}

func testImportUnlisted(c importCase, f *fakeSource) {
	f.server, f.versions = "MinIO", hiddenObjects
	c.expectImport(0, "not verified: whether the source has objects that it does not list.*marker.*admin:DataUsageInfo")
	f.update(func() { f.counted = 2 })
	c.expectImport(1, "MinIO counted 2 keys .* only 1 were found.*--skip count")
	writeFiles(c.T, c.dir, map[string]string{"keys": "docs/a \n"})
	c.expectImport(1, `none of the named keys .*\["docs/a "\].*--skip named-keys`, "--keys", "keys", "--skip", "count")
	c.expectImport(2, "/dev/zero: the file is too large", "--keys", "/dev/zero")
	for _, form := range slices.Backward(textfiletest.Forms("docs/a\ndocs\nnone\n")) {
		writeFiles(c.T, c.dir, map[string]string{"keys": string(form.Bytes)})
		c.expectImport(0, `in the source: 1, starting with \["none"\].*counted 2 keys .* 2 were found`,
			"--keys", "keys")
	}
	c.expectImport(0, `minio +2 +3 B +all found, by checksum +0`)
	c.expectVersions("docs:1@1 docs/a:2@2")
}

// MinIO applies a bucket policy only to anonymous requests, so a grant to a user must not come into force here.
func testImportIgnoredGrant(c importCase, f *fakeSource) {
	f.server = "MinIO"
	f.settings = map[string]string{"policy": `{"Statement":[{"Effect":"Allow","Principal":{"AWS":["anna"]},` +
		`"Action":["s3:ListBucket"],"Resource":["arn:aws:s3:::old"]}]}`}
	c.expectImport(0, "needs CORS rules.*leading slash.*named users are left out", "--apply-rules")
	c.expectSetting("policy", "")
	ineffective := f.settings
	f.update(func() { f.server = "nginx" })
	c.expectImport(1, "MinIO behind a proxy.*--apply-rules", "--reopen")

	// A policy for the local network would admit all clients of a local proxy.
	f.update(func() {
		f.server = "MinIO"
		f.settings = map[string]string{"policy": `{"Statement":[{"Effect":"Allow","Principal":"*","Action":` +
			`"s3:ListBucket","Resource":"arn:aws:s3:::old","Condition":{"IpAddress":{"aws:SourceIp":"10.0.0.0/8"}}}]}`}
	})
	c.expectImport(1, "trusted_proxies: review it")
	c.expectSetting("policy", "")
	c.expectImport(0, "source-ip", "--apply-rules")

	// That policy must not outlive its source unnoticed.
	f.update(func() { f.settings = ineffective })
	c.expectImport(1, "has a policy here", "--apply-rules", "--replace")
	f.update(func() { f.settings = nil })
	c.expectImport(0, "has a policy here")
}

// A named principal may be someone else here, so its grant needs a confirmation, also to return after its removal.
func testImportRevokedGrant(c importCase, f *fakeSource) {
	f.server = "AmazonS3"
	f.versions = []fakeVersion{{key: "a", content: "1", day: 1, latest: true}}
	f.settings = map[string]string{"policy": `{"Statement":[{"Effect":"Allow","Principal":{"AWS":["` + c.to.Key +
		`"]},"Action":["s3:ListBucket"],"Resource":["arn:aws:s3:::old"]}]}`}
	c.expectImport(1, `grants access to \["`+c.to.Key+`"\].*--apply-rules`)
	c.expectSetting("policy", "")
	c.expectImport(0, "imported settings: policy", "--apply-rules")
	c.expectImport(0, "imported settings: policy")

	if code, text := startGranary(c.T, c.dir, "bucket", "policy", c.to.Name, "--delete").awaitExit(); code != 0 {
		c.Fatalf("exit %d: %s", code, text)
	}
	c.expectImport(1, "has ended.*--reopen", "--apply-rules")
	c.expectSetting("policy", "")
	c.expectImport(1, "policy: it has been removed here", "--apply-rules", "--reopen")
	c.expectImport(0, "imported settings: policy", "--apply-rules", "--replace")
	c.expectSetting("policy", c.to.Key)
}

func testImportServedUnlisted(c importCase, f *fakeSource) {
	f.server = "MinIO"
	f.versions = hiddenObjects
	f.counted = 2
	c.expectImport(1, "read-through remains enabled", "--read-through")
	if _, _, err := c.to.Head(c.Context(), "docs/a", ""); err != nil {
		c.Fatal(err)
	}
	c.expectImport(0, "read-through is disabled", "--read-through")
	c.expectVersions("docs:1@1 docs/a:2@2")
}

func testImportOverwritten(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "k", content: "1", day: 1, latest: true}}
	f.afterGet = func() { f.versions[0].content = "22" }
	c.expectImport(1, "k: outdated in the destination") // only the comparison looks at the source again
	c.expectImport(0, "all found")
	f.update(func() { f.versions[0].content = "333" }) // within the same second
	c.expectImport(0, "all found")
	c.expectVersions("k:3@1")
	f.update(func() {
		f.versions = append(f.versions, fakeVersion{key: "new", content: "1", day: 2, latest: true})
		f.afterGet = func() { f.versions[1].content = "22" }
	})
	c.expectImport(0, "skipped on request: dates", "--skip", "dates")
	c.expectVersions("k:3@1 new:2")
	c.expectImport(1, "not imported: dates")
	c.expectImport(0, "all found", "--replace")
	c.expectVersions("k:3@1 new:2@2")
}

func testImportSettings(c importCase, f *fakeSource) {
	const rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>tmp/</Prefix></Filter>" +
		"<Expiration><Days>%d</Days></Expiration></Rule></LifecycleConfiguration>"
	f.versions = []fakeVersion{{key: "k", content: "1", day: 1, latest: true}}
	f.settings = map[string]string{
		"lifecycle": fmt.Sprintf(rules, 30),
		"website":   "denied",
		"notification": "<NotificationConfiguration><QueueConfiguration><Queue>q</Queue></QueueConfiguration>" +
			"</NotificationConfiguration>",
		"cors": "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin>" +
			"<MaxAgeSeconds>0</MaxAgeSeconds></CORSRule></CORSConfiguration>",
		"policy": `{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",
			"Resource":"arn:aws:s3:::old/*"}]}`,
	}
	c.expectImport(1, "imported settings: cors\n.*--skip notification,website\n.*--apply-rules.*lifecycle, policy")
	put := func(text string) {
		if _, err := c.to.Put(c.Context(), "k", nil, strings.NewReader(text), int64(len(text))); err != nil {
			c.Fatal(err)
		}
	}
	put("differs")
	confirm := []string{"--apply-rules", "--skip", "notification,website"}
	c.expectImport(1, "lifecycle: it is applied only when all objects match", confirm...)
	c.expectSetting("lifecycle", "")
	c.expectSetting("policy", "")
	c.expectImport(0, "imported settings: cors, lifecycle, policy", append(confirm, "--replace")...)
	c.expectSetting("lifecycle", "<Days>30<")
	c.expectSetting("policy", ":::settings/*")
	c.expectImport(0, "imported settings: cors, lifecycle, policy", confirm[1:]...)
	f.update(func() { f.settings["lifecycle"] = fmt.Sprintf(rules, 60) })
	c.expectImport(1, "its lifecycle rules would expire objects")
	c.expectImport(2, "must be one of dates", "--skip", "date")
}

func testImportLocks(c importCase, f *fakeSource) {
	until := time.Now().Add(time.Hour).UTC().Truncate(time.Second)
	retention := func(mode string, until time.Time) string {
		return "<Mode>" + mode + "</Mode><RetainUntilDate>" + until.Format(time.RFC3339) + "</RetainUntilDate>"
	}
	expectLock := func(key string, want s3client.VersionLock) {
		c.Helper()
		if got, err := c.to.ReadLock(c.Context(), key, ""); got != want || err != nil {
			c.Errorf("%s: %+v, %v; want %+v", key, got, err, want)
		}
	}
	f.settings = map[string]string{
		"versioning": versioningEnabled,
		"object-lock": "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>" +
			"<DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule>" +
			"</ObjectLockConfiguration>",
	}
	f.versions = []fakeVersion{{key: "a", id: "1", day: 1, latest: true, retention: retention("GOVERNANCE", until)},
		{key: "expired", id: "1", day: 1, latest: true, retention: retention("COMPLIANCE", time.Unix(1, 0).UTC())}}
	c.expectImport(0, "imported settings: versioning, default-retention")
	expectLock("a", s3client.VersionLock{Mode: "GOVERNANCE", RetainUntilDate: until})
	expectLock("expired", s3client.VersionLock{})
	f.update(func() { f.versions[0].retention = retention("GOVERNANCE", until.Add(-time.Minute)) })
	c.expectImport(0, "all found")
	expectLock("a", s3client.VersionLock{Mode: "GOVERNANCE", RetainUntilDate: until})
	until = until.Add(time.Hour)
	f.update(func() {
		f.versions[0].retention, f.versions[0].hold = retention("COMPLIANCE", until), "<Status>ON</Status>"
	})
	c.expectImport(0, "all found")
	expectLock("a", s3client.VersionLock{Mode: "COMPLIANCE", RetainUntilDate: until, LegalHold: true})
	c.expectVersions("a:0@1 expired:0@1")
	f.update(func() { f.versions[0].retention += "<EventHold>ON</EventHold>" })
	c.expectImport(1, "locks: some versions have event holds")
}

func testImportLostProperties(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "a", day: 1, latest: true, class: "GLACIER_IR", tags: "denied"},
		{key: "b", day: 1, latest: true, class: "WARM", tags: "denied"}}
	for range 2 { // the second run copies nothing, and must not forget
		c.expectImport(1, `storage-class: objects of the classes \["WARM"\].*--skip storage-class,tags`)
	}
	f.update(func() { f.versions[0].tags, f.versions[1].tags = "<Tag><Key>k</Key><Value>v</Value></Tag>", "" })
	c.expectImport(0, "not verified: the headers, metadata and tags", "--skip", "storage-class")
	c.expectImport(0, "all found", "--skip", "storage-class", "--sync-tags")
	h, _, err := c.to.Head(c.Context(), "a", "")
	if err != nil || h.Get("X-Amz-Storage-Class") != "GLACIER_IR" || h.Get("X-Amz-Tagging-Count") != "1" {
		c.Errorf("%v, %v", h, err)
	}
}

// testImportOlderSource checks that an outdated source, such as a replica, does not replace what another import wrote.
func testImportOlderSource(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "k", content: "22", day: 2, latest: true}}
	c.expectImport(0, "all found")
	f.update(func() { f.versions[0].content, f.versions[0].day = "1", 1 })
	c.expectImport(1, "older/k: newer in the destination, where an import or a restore has written it")
	c.expectImport(1, "read-through remains enabled", "--read-through")
	c.expectVersions("k:2@2")
	c.expectImport(0, "read-through is disabled", "--read-through", "--replace")
	c.expectVersions("k:1@1")
}

func testImportKeepsVersioningOff(c importCase, f *fakeSource) {
	f.settings = map[string]string{
		"versioning": versioningEnabled,
		"object-lock": "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>" +
			"</ObjectLockConfiguration>",
	}
	f.versions = []fakeVersion{{key: "k", id: "2", content: "22", day: 2, latest: true},
		{key: "k", id: "1", content: "1", day: 1}}
	if err := c.to.CreateBucket(c.Context()); err != nil {
		c.Fatal(err)
	}
	c.expectImport(1, "add --latest --skip locks, or enable versioning", "--skip", "settings")
	c.expectImport(1, "add --skip locks, or", "--skip", "settings", "--latest")
	c.expectImport(0, "all found", "--skip", "settings", "--latest", "--skip", "locks")
	c.expectVersions("k:2@2")
	if status, err := c.to.VersioningStatus(c.Context()); status != "" || err != nil {
		c.Errorf("versioning is %q, %v; want it off", status, err)
	}
}

// A repeated import copies the source's new objects, but not those that were deleted in the destination. Importing the
// source's bucket tags does not make it forget the earlier run.
func testImportKeepsDeletions(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "a", content: "1", day: 1, latest: true}}
	c.expectImport(0, "all found")
	if err := c.to.Delete(c.Context(), "a", ""); err != nil {
		c.Fatal(err)
	}
	f.update(func() {
		f.settings = map[string]string{
			"tagging": "<Tagging><TagSet><Tag><Key>team</Key><Value>web</Value></Tag></TagSet></Tagging>"}
	})
	c.expectImport(1, "deleted/a: absent here.*imported settings: bucket-tags")

	f.update(func() { f.versions = append(f.versions, fakeVersion{key: "b", content: "22", day: 2, latest: true}) })
	c.expectImport(1, "deleted/a: absent here.*delete it in the source too.*--copy-absent")
	both := f.versions
	f.update(func() { f.versions = both[1:] })
	c.expectImport(0, "all found", "--apply-rules")
	f.update(func() { f.versions = both })
	c.expectVersions("b:2@2")
	c.expectImport(0, "all found", "--copy-absent")
	c.expectVersions("a:1@1 b:2@2")
}

// An import that finds no objects still counts as one, so its repetition does not restore a removed policy.
func testImportOfEmptySource(c importCase, f *fakeSource) {
	f.server = "SeaweedFS"
	f.settings = map[string]string{"policy": `{"Statement":[{"Effect":"Deny","Principal":"*",` +
		`"Action":["s3:GetObjectAcl"],"Resource":["arn:aws:s3:::old/*"]}]}`}
	c.expectImport(0, "imported settings: policy")
	if code, text := startGranary(c.T, c.dir, "bucket", "policy", c.to.Name, "--delete").awaitExit(); code != 0 {
		c.Fatalf("exit %d: %s", code, text)
	}

	f.update(func() { f.versions = []fakeVersion{{key: "a", content: "1", day: 1, latest: true}} })
	c.expectImport(1, "policy: it has been removed here")
	c.expectSetting("policy", "")
	c.expectVersions("a:1@1")
}
