package cli

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/s3/tagging"
)

// A deleted key stays away although the source has rewritten it, and a new key in another cell of the sketch arrives.
func testImportKeepsDeletionOfRewrittenKey(c importCase, f *fakeSource) {
	for _, key := range []string{"deleted", "gone", "kept"} {
		f.versions = append(f.versions, fakeVersion{key: key, content: "1", day: 1, latest: true})
	}
	c.expectImport(0, "all found")
	for day := 2; day <= 3; day++ {
		f.update(func() {
			f.versions = nil
			for _, key := range []string{"deleted", "kept", "later"} {
				f.versions = append(f.versions, fakeVersion{key: key, content: "22", day: day, latest: true})
			}
		})
		c.expectDeletion("deleted", "")
		c.expectImport(1, "all but 1 key.*rewritten/deleted: absent here")
	}
	c.expectVersions("gone:1@1 kept:2@3 later:2@3")

	// A key that --prune has removed is no client's deletion.
	f.update(func() { f.versions = f.versions[1:] })
	c.expectImport(0, "removed: object gone", "--apply-rules", "--prune", "--yes")
	f.update(func() { f.versions = append(f.versions, fakeVersion{key: "gone", content: "1", day: 4, latest: true}) })
	c.expectImport(0, "all found", "--reopen")
}

// A directory is recognized at another path by a copy or, if all were deleted, by its names.
func testImportOfMovedDirectory(c importCase, _ *fakeSource) {
	writeFiles(c.T, c.dir, map[string]string{"first/a": "1", "first/b": "1", "unrelated/c": "1"})
	for _, file := range []string{"first/a", "first/b", "unrelated/c"} {
		date := fakeVersion{day: 1}.date()
		if err := os.Chtimes(filepath.Join(c.dir, file), date, date); err != nil {
			c.Fatal(err)
		}
	}
	c.mustRun("import", "first", "moved")
	from := "first"
	for _, key := range []string{"a", "b"} {
		c.expectDeletion(key, "")
		if err := os.Rename(filepath.Join(c.dir, from), filepath.Join(c.dir, from+key)); err != nil {
			c.Fatal(err)
		}
		from += key
		code, text := startGranary(c.T, c.dir, "import", from, "moved").awaitExit()
		if code != 1 || !strings.Contains(text, "moved/"+key+": absent here") {
			c.Errorf("%s: exit %d: %s", from, code, text)
		}
	}
	c.mustRun("import", "unrelated", "moved")
	c.expectVersions("c:1@1")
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
