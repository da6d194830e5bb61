package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/s3/tagging"
)

// A deletion concerns the content that was copied. What the source has written since is no one's to drop.
func testImportCopiesRewrittenKey(c importCase, f *fakeSource) {
	for _, key := range []string{"rewritten", "unchanged"} {
		f.versions = append(f.versions, fakeVersion{key: key, content: "1", day: 1, latest: true})
	}
	c.expectImport(0, "all found")
	c.expectDeletion("rewritten", "")
	c.expectDeletion("unchanged", "")
	f.update(func() { f.versions[0].content, f.versions[0].day = "22", 2 })
	c.expectImport(1, "all but 1 key.*rewritten/unchanged: absent here")
	c.expectVersions("rewritten:2@2")
}

// A directory is recognized at another path by a copy, and takes over the state of no other source.
func testImportOfMovedDirectory(c importCase, _ *fakeSource) {
	writeFiles(c.T, c.dir, map[string]string{"first/a": "1", "first/b": "1", "unrelated/c": "1"})
	for _, file := range []string{"first/a", "first/b", "unrelated/c"} {
		date := fakeVersion{day: 1}.date()
		if err := os.Chtimes(filepath.Join(c.dir, file), date, date); err != nil {
			c.Fatal(err)
		}
	}
	c.mustRun("import", "first", "moved")
	writeFiles(c.T, c.dir, map[string]string{"later/z": "1"})
	laterDate := fakeVersion{day: 2}.date()
	if err := os.Chtimes(filepath.Join(c.dir, "later/z"), laterDate, laterDate); err != nil {
		c.Fatal(err)
	}
	c.mustRun("import", "later", "moved", "--apply-rules") // it has finished, with a later watermark
	c.expectDeletion("z", "")
	writeFiles(c.T, c.dir, map[string]string{"first/new": "1"})
	newDate := fakeVersion{day: 3}.date()
	if err := os.Chtimes(filepath.Join(c.dir, "first/new"), newDate, newDate); err != nil {
		c.Fatal(err)
	}
	c.expectDeletion("a", "")
	if err := os.Rename(filepath.Join(c.dir, "first"), filepath.Join(c.dir, "renamed")); err != nil {
		c.Fatal(err)
	}
	code, text := startGranary(c.T, c.dir, "import", "renamed", "moved").awaitExit()
	if code != 1 || !strings.Contains(text, "moved/a: absent here") {
		c.Errorf("exit %d: %s", code, text)
	}
	c.mustRun("import", "unrelated", "moved")
	c.expectVersions("b:1@1 c:1@1 new:1@3")
}

// A deletion holds even if no copy is left from the path that has imported the key.
func testImportOfDirectoryMovedTwice(c importCase, _ *fakeSource) {
	addFile := func(file string, day int) {
		writeFiles(c.T, c.dir, map[string]string{file: "1"})
		date := fakeVersion{day: day}.date()
		if err := os.Chtimes(filepath.Join(c.dir, file), date, date); err != nil {
			c.Fatal(err)
		}
	}
	addFile("twice-1/a", 1)
	c.mustRun("import", "twice-1", "twice")
	addFile("twice-2/a", 1)
	addFile("twice-2/b", 2)
	c.mustRun("import", "twice-2", "twice")
	c.expectDeletion("b", "")
	if err := os.Rename(filepath.Join(c.dir, "twice-2"), filepath.Join(c.dir, "twice-3")); err != nil {
		c.Fatal(err)
	}
	code, text := startGranary(c.T, c.dir, "import", "twice-3", "twice").awaitExit()
	if code != 1 || !strings.Contains(text, "twice/b: absent here") {
		c.Errorf("exit %d: %s", code, text)
	}
	c.expectVersions("a:1@1")
}

// A directory is recognized even if no copy is left, and if it has more files than its sample.
func testImportOfDirectoryWithoutCopies(c importCase, _ *fakeSource) {
	const files = 40
	for n := range files {
		file := fmt.Sprint("emptied0/", n)
		writeFiles(c.T, c.dir, map[string]string{file: "1"})
		date := fakeVersion{day: 1}.date()
		if err := os.Chtimes(filepath.Join(c.dir, file), date, date); err != nil {
			c.Fatal(err)
		}
	}
	c.mustRun("import", "emptied0", "emptied")
	for n := range files {
		c.expectDeletion(fmt.Sprint(n), "")
	}
	for n := range 2 {
		from, to := fmt.Sprint("emptied", n), fmt.Sprint("emptied", n+1)
		if err := os.Rename(filepath.Join(c.dir, from), filepath.Join(c.dir, to)); err != nil {
			c.Fatal(err)
		}
		code, text := startGranary(c.T, c.dir, "import", to, "emptied").awaitExit()
		if code != 1 || !strings.Contains(text, "emptied/0: absent here") {
			c.Errorf("%s: exit %d: %s", to, code, text)
		}
		c.expectVersions("")
	}
}

// A deletion holds at another path even if the first run was killed before it saved a watermark.
func testImportOfDirectoryMovedAfterKill(c importCase, _ *fakeSource) {
	for _, file := range []string{"before/a", "before/b"} {
		writeFiles(c.T, c.dir, map[string]string{file: "1"})
		date := fakeVersion{day: 1}.date()
		if err := os.Chtimes(filepath.Join(c.dir, file), date, date); err != nil {
			c.Fatal(err)
		}
	}
	c.mustRun("import", "before", "killed")

	// A killed run leaves its state instead of a watermark.
	asImporter := c.to
	asImporter.NoReadThrough = true
	doc, _, err := asImporter.GetSubresource(c.Context(), "tagging")
	watermark := regexp.MustCompile(`<Key>(granary-import-[0-9a-f]{8})</Key><Value>[^<]*`)
	if err != nil || !watermark.Match(doc) {
		c.Fatalf("tags %s, %v; want a watermark", doc, err)
	}
	doc = watermark.ReplaceAll(doc, []byte("<Key>${1}-state</Key><Value>running"))
	if _, err := asImporter.PutSubresource(c.Context(), "tagging", doc); err != nil {
		c.Fatal(err)
	}

	c.mustRun("bucket", "end-import", "killed")
	c.expectDeletion("a", "")
	if err := os.Rename(filepath.Join(c.dir, "before"), filepath.Join(c.dir, "after")); err != nil {
		c.Fatal(err)
	}
	code, text := startGranary(c.T, c.dir, "import", "after", "killed", "--reopen").awaitExit()
	if code != 1 || !strings.Contains(text, "killed/a: absent here") {
		c.Errorf("exit %d: %s", code, text)
	}
	c.expectVersions("b:1@1")
}

// A bucket has room for the tags of 20 finished imports.
func testImportOfTwentyDirectories(c importCase, _ *fakeSource) {
	for n := range 20 {
		name := fmt.Sprint("directory", n)
		writeFiles(c.T, c.dir, map[string]string{name + "/" + name: "1"})
		c.mustRun("import", name, "twenty", "--apply-rules")
	}
}

// The copies from another store's bucket of the same name have not left this source.
func testImportMergesNamesakes(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "first", content: "1", day: 1, latest: true}}
	c.expectImport(0, "all found")
	f.update(func() { f.versions = []fakeVersion{{key: "second", content: "1", day: 2, latest: true}} })
	server := httptest.NewServer(f)
	defer server.Close()
	c.url = server.URL
	c.expectImport(0, "all found")
	c.expectImport(0, "all found", "--apply-rules", "--prune", "--yes")
	c.expectVersions("first:1@1 second:1@2")

	// The watermark and the state that both share hide no missing key from the receipt.
	f.update(func() {
		f.versions = []fakeVersion{{key: "new", content: "1", day: 3, latest: true},
			{key: "old", content: "1", day: 1, latest: true}}
	})
	third := httptest.NewServer(f)
	defer third.Close()
	c.url = third.URL
	c.expectImport(1, "all but 2 keys")
	c.expectImport(1, "all but 1 key.*merged/old: absent here", "--reopen")
}

// An import is incomplete when one from another store's bucket of the same name allows deletions again.
func testImportOvertakenByNamesake(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "denied", content: "1", day: 1, latest: true, unreadable: true},
		{key: "late", content: "1", day: 5, latest: true}}
	c.expectImport(1, "overtaken/denied")
	namesake := &fakeSource{versions: []fakeVersion{{key: "other", content: "1", day: 2, latest: true}}}
	server := httptest.NewServer(namesake)
	defer server.Close()
	elsewhere := c
	elsewhere.url = server.URL
	elsewhere.expectImport(0, "all found")
	c.expectDeletion("late", "")
	c.expectImport(1, "only compares.*it was incomplete.*deleted or never copied")

	// The state that both share is running again, but not since before the deletion.
	namesake.update(func() {
		namesake.versions = append(namesake.versions,
			fakeVersion{key: "refused", content: "1", day: 3, latest: true, unreadable: true},
			fakeVersion{key: "second", content: "1", day: 4, latest: true})
	})
	elsewhere.expectImport(1, "refuses deletions until")
	c.expectImport(1, "only compares")
	c.expectImport(1, "overtaken/late: absent here", "--reopen")
	c.expectVersions("other:1@2 second:1@4")
}

// In a bucket with several sources, a store is recognized at a new address by the copies of its remaining objects.
func testImportNamesDepartureAtNewAddress(c importCase, f *fakeSource) {
	for _, key := range []string{"kept", "left"} {
		f.versions = append(f.versions, fakeVersion{key: key, content: "1", day: 1, latest: true})
	}
	c.expectImport(0, "all found")
	writeFiles(c.T, c.dir, map[string]string{"further/file": "1"})
	c.mustRun("import", "further", "readdressed")
	f.update(func() { f.versions = f.versions[:1] })
	server := httptest.NewServer(f)
	defer server.Close()
	c.url = server.URL
	c.expectImport(0, "left the source: object left")
}

// The copy by which a store is recognized need not be the oldest version.
func testImportAtNewAddressAfterExpiry(c importCase, f *fakeSource) {
	f.settings = map[string]string{"versioning": versioningEnabled}
	f.versions = []fakeVersion{{key: "kept", id: "2", content: "22", day: 2, latest: true},
		{key: "kept", id: "1", content: "1", day: 1}, {key: "left", id: "3", content: "1", day: 1, latest: true}}
	c.expectImport(0, "all found")
	writeFiles(c.T, c.dir, map[string]string{"beside/file": "1"})
	c.mustRun("import", "beside", "thinned")
	f.update(func() { f.versions = f.versions[:1] })
	server := httptest.NewServer(f)
	defer server.Close()
	c.url = server.URL
	c.expectImport(0, "left the source: object left")
}

// A copy is replaced neither from another store's bucket of the same name, nor after a client has tagged it.
func testImportKeepsCopyOfNamesake(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "k", content: "1", day: 1, latest: true}}
	c.expectImport(0, "all found")
	f.update(func() { f.versions[0].content, f.versions[0].day = "22", 2 })
	server := httptest.NewServer(f)
	defer server.Close()
	elsewhere := c
	elsewhere.url = server.URL
	elsewhere.expectImport(1, "namesake/k: differs in the destination")
	c.expectVersions("k:1@1")

	if err := c.to.SetTags(c.Context(), "k", "", tagging.Set{{Key: "keep", Value: "yes"}}); err != nil {
		c.Fatal(err)
	}
	c.expectImport(1, "namesake/k: differs in the destination")
	c.expectImport(0, "all found", "--sync-tags")
	c.expectVersions("k:2@2")
}

// An object with a kept date but no mark, as a restore leaves it, is replaced only by the bucket's sole source.
func testImportKeepsUnmarkedCopy(c importCase, f *fakeSource) {
	restore := func(day int) {
		h := http.Header{s3client.HeaderModified: {fakeVersion{day: day}.date().Format(http.TimeFormat)}}
		if _, err := c.to.Put(c.Context(), "k", h, strings.NewReader("1"), 1); err != nil {
			c.Fatal(err)
		}
	}
	f.versions = []fakeVersion{{key: "k", content: "1", day: 1, latest: true}}
	c.expectImport(0, "all found")
	restore(1)
	f.update(func() { f.versions[0].content, f.versions[0].day = "22", 2 })
	c.expectImport(0, "all found")

	restore(1)
	writeFiles(c.T, c.dir, map[string]string{"second/k": "333"})
	for range 2 {
		if code, text := startGranary(c.T, c.dir, "import", "second", "unmarked").awaitExit(); code != 1 {
			c.Errorf("exit %d: %s", code, text)
		}
	}
	c.expectImport(1, "unmarked/k: differs in the destination")
	c.expectVersions("k:1@1")

	// No tag tells of the source that has filled this bucket.
	c.to.Name = "restored"
	if err := c.to.CreateBucket(c.Context()); err != nil {
		c.Fatal(err)
	}
	restore(1)
	for range 2 {
		c.expectImport(1, "restored/k: differs in the destination")
	}
}

// The run that ends the move finds headers that have changed without a new date, unless a client has changed the copy.
func testImportChangedHeaders(c importCase, f *fakeSource) {
	f.versions = []fakeVersion{{key: "a", day: 1, latest: true, contentType: "text/old"},
		{key: "b", day: 1, latest: true, contentType: "text/old"}}
	c.expectImport(0, "all found")
	f.update(func() { f.versions[0].contentType, f.versions[1].contentType = "text/new", "text/new" })
	if err := c.to.SetTags(c.Context(), "b", "", tagging.Set{{Key: "keep", Value: "yes"}}); err != nil {
		c.Fatal(err)
	}
	c.expectImport(1, "all but 1 key.*retyped/b: differs", "--apply-rules", "--skip", "tags")
	for key, want := range map[string]string{"a": "text/new", "b": "text/old"} {
		if h, _, err := c.to.Head(c.Context(), key, ""); err != nil || h.Get("Content-Type") != want {
			c.Errorf("%s: %v, %v; want the type %s", key, h, err, want)
		}
	}
}

// A repetition keeps a denial that the owner has added to MinIO's policy.
func testImportKeepsAddedDenial(c importCase, f *fakeSource) {
	const allow = `{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::old/*"}`
	const deny = `{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::old/private/*"}`
	f.server, f.settings = "MinIO", map[string]string{"policy": `{"Statement":[` + allow + `]}`}
	c.expectImport(0, "imported settings: policy", "--apply-rules")
	edited := strings.ReplaceAll(`{"Statement":[`+allow+","+deny+`]}`, ":::old", ":::denial")
	if _, err := c.to.PutSubresource(c.Context(), "policy", []byte(edited)); err != nil {
		c.Fatal(err)
	}
	c.expectImport(1, "policy: the destination has a different one", "--apply-rules", "--reopen")
	c.expectSetting("policy", "denial/private")
}
