package s3_test

import (
	"archive/zip"
	"encoding/binary"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"

	"granary/core/api/audit"
	"granary/core/api/s3"
	"granary/core/lib/limit"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

func zipSelectionForm(names []string) string {
	var escaped []string
	for _, name := range names {
		escaped = append(escaped, url.PathEscape(name))
	}
	return "names=" + url.QueryEscape(strings.Join(escaped, ","))
}

// askZip returns the guest's request for the folder d/, or for a selection in it.
func askZip(names ...string) ask {
	a := ask{method: "GET", target: "/bucket?x-granary-zip&prefix=d/", key: guestKey}
	if len(names) > 0 {
		a.method, a.body = "POST", zipSelectionForm(names)
	}
	return a
}

func newZipWorld(t *testing.T) *world {
	w := newWorld(t)
	w.grant(bucket.Grant{Read: true})
	for key, data := range map[string]string{
		"d/":       "",
		"d/a":      "one",
		"d/b,\n%+": "two",
		"d/e/":     "",
		"d/s/c":    "three",
		"d/s/z":    "",
		"d2":       "outside",
	} {
		w.put(key, data)
	}
	t.Cleanup(func() {
		m := s3.ZipMemoryForTest(w.h)
		if n := m.Indexes.UnitsInUse() + m.Guests.UnitsInUse() + m.Prefetches.UnitsInUse(); n != 0 {
			t.Errorf("%d bytes are still reserved", n)
		}
	})
	return w
}

func TestZipContent(t *testing.T) {
	w := newZipWorld(t)
	for want, a := range map[string]ask{
		"d.zip a=one b,_%+=two e/= s/c=three s/z=": askZip(),
		"d.zip b,_%+=two s/c=three s/z=":           askZip("s/c", "b,\n%+", "s/"),
		"s.zip s/c=three s/z=":                     askZip("s/"),
	} {
		a.headers = []string{"Range: bytes=1-", "If-None-Match: *"}
		resp, body := w.must(200, a)
		r, err := zip.NewReader(strings.NewReader(body), int64(len(body)))
		if err != nil || resp.ContentLength != int64(len(body)) {
			t.Fatalf("%d of %d bytes: %v", len(body), resp.ContentLength, err)
		}
		got := strings.TrimPrefix(resp.Header.Get("Content-Disposition"), "attachment; filename=")
		for _, f := range r.File {
			content, err := f.Open()
			if err != nil {
				t.Fatal(err)
			}
			data, err := io.ReadAll(content)
			if err != nil || f.Modified.Unix() != epoch.Unix() {
				t.Errorf("%s of %v: %v", f.Name, f.Modified, err)
			}
			got += " " + f.Name + "=" + string(data)
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}

		a.headers = []string{"Accept: application/json"}
		files := len(r.File) - strings.Count(want, "/=")
		if _, summary := w.must(200, a); summary != fmt.Sprintf(`{"files":%d,"bytes":%d}`, files, len(body)) {
			t.Errorf("the summary of %q is %s", want, summary)
		}
	}
}

// TestZipHasFileDates checks both ways of sending a file: a small one is read ahead, and a large one is streamed.
func TestZipHasFileDates(t *testing.T) {
	w := newZipWorld(t)
	files := []struct {
		name, mtime string
		size        int
		want        int64
	}{
		{name: "empty", mtime: "1560600001", want: 1560600001},
		{name: "invalid", mtime: "yesterday", size: 1, want: epoch.Unix()},
		{name: "large", mtime: "1560600003.999", size: 600 << 10, want: 1560600003},
		{name: "small", mtime: "1560600005.5", size: 1, want: 1560600005},
	}
	for _, f := range files {
		w.put("d/dated/"+f.name, strings.Repeat("x", f.size), object.Header{Name: "x-amz-meta-mtime", Value: f.mtime})
	}
	_, body := w.must(200, askZip("dated/"))
	r, err := zip.NewReader(strings.NewReader(body), int64(len(body)))
	if err != nil || len(r.File) != len(files) {
		t.Fatalf("the archive is invalid or incomplete: %v", err)
	}
	for i, f := range r.File {
		// Extractors prefer the time in the local header, whose extra field ends with it.
		offset, err := f.DataOffset()
		if err != nil {
			t.Fatal(err)
		}
		local := int64(binary.LittleEndian.Uint32([]byte(body[offset-4 : offset])))
		if want := files[i].want; f.Modified.Unix() != want || local != want {
			t.Errorf("%s has the times %d and %d, want %d", f.Name, f.Modified.Unix(), local, want)
		}
	}
}

func TestZipRefusals(t *testing.T) {
	w := newZipWorld(t)
	w.refused(404, "NoSuchKey", askZip("a", "missing"))
	w.refused(404, "NoSuchKey", askZip("a", "missing/"))
	w.refused(404, "NoSuchKey", ask{method: "GET", target: "/bucket?x-granary-zip&prefix=d/e/"})
	w.refused(400, "InvalidArgument", ask{method: "GET", target: "/bucket?x-granary-zip&prefix=d"})
	w.refused(400, "InvalidRequest", askZip(slices.Repeat([]string{"a"}, zipNamesMax+1)...))

	guest := limit.Client{Credential: guestKey}
	s3.ZipMemoryForTest(w.h).Indexes.TryAcquireShare(guest, zipNodeIndexBytesMax/2)
	w.refused(503, "SlowDown", askZip())
	w.must(200, ask{method: "GET", target: askZip().target})
	s3.ZipMemoryForTest(w.h).Indexes.Release(guest, zipNodeIndexBytesMax/2)

	w.setPolicy(everything)
	w.refused(403, "AccessDenied", ask{method: "GET", target: askZip().target, key: "-"})
}

func TestZipGuestLeavesMemoryForOthers(t *testing.T) {
	w := newZipWorld(t)
	refused := false
	// Each download starts another while it holds its memory, until one is refused.
	w.config.Audit = func(e audit.Entry) {
		if e.Operation != "ListObjectsV2" || w.do(askZip()).StatusCode != 503 || refused {
			return
		}
		refused = true
		other := limit.Client{Address: "elsewhere", Credential: guestKey}
		if !s3.ZipMemoryForTest(w.h).ReserveIndex(other, zipIndexBytesMax) {
			t.Fatal("another guest of the link gets no memory")
		}
		s3.ZipMemoryForTest(w.h).ReleaseIndex(other, zipIndexBytesMax)
	}
	w.restart()
	if w.must(200, askZip()); !refused {
		t.Error("no download was refused")
	}
}

func TestZipObeysPolicies(t *testing.T) {
	w := newZipWorld(t)
	w.put("d/s/c", "three", object.Header{Name: object.HeaderTagging, Value: "private=yes"})
	denyIf := func(action, resource, condition string) string {
		deny := allowed("Deny", guestKey, action, resource)
		return strings.TrimSuffix(deny, "}") + `,"Condition":{` + condition + "}}"
	}
	for _, statement := range []string{
		allowed("Deny", guestKey, "s3:GetObject", "/d/s/c"),
		denyIf("s3:GetObject", "/*", `"StringEquals":{"s3:ExistingObjectTag/private":"yes"}`),
		denyIf("s3:GetObject", "/d/s/*", `"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}`),
		denyIf("s3:ListBucket", "", `"StringEquals":{"s3:prefix":"d/s/"}`),
		denyIf("s3:ListBucket", "", `"StringNotEquals":{"s3:delimiter":"/"}`),
	} {
		w.setPolicy(statement)
		file, folder := askZip("a"), askZip("a", "s/")
		file.target += "&delimiter=/" // it must not count for the recursive listing
		folder.target = file.target
		w.must(200, file)
		w.refused(403, "AccessDenied", folder)
	}
}

func TestZipURLCannotReplaceShareLink(t *testing.T) {
	w := newZipWorld(t)
	folder := w.presigned("GET", "/bucket", url.Values{"x-granary-zip": {""}}, "")
	file := w.presigned("GET", "/bucket/d/a", nil, "")
	w.env.wall = w.env.wall.Add(auth.SkewMax / 2)
	w.must(200, folder)
	w.env.wall = w.env.wall.Add(auth.SkewMax)
	w.refused(403, "AccessDenied", folder)
	w.must(200, file)
}

func TestZipAudit(t *testing.T) {
	w := newZipWorld(t)
	var got []string
	w.config.Audit = func(e audit.Entry) {
		got = append(got, fmt.Sprintf("%s %s %s %d %v", e.Operation, e.Object, e.Key, e.Status, e.Batch))
	}
	w.restart()
	w.must(200, askZip("a", "e/"))
	slices.Sort(got)
	if want := []string{"DownloadZip  GKGUEST 200 false", "GetObject d/a GKGUEST 200 true",
		"HeadObject d/a GKGUEST 200 true", "ListObjectsV2  GKGUEST 200 true"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A change after the listing aborts the connection, and the archive has no end.
func TestZipAborts(t *testing.T) {
	for name, change := range map[string]func(*world){
		"deleted":    func(w *world) { w.remove("d/s/z") },
		"longer":     func(w *world) { w.put("d/s/z", "more") },
		"emptied":    func(w *world) { w.put("d/s/c", "") },
		"unreadable": func(w *world) { w.objects.failAt = 4 },
		"denied":     func(w *world) { w.setPolicy(allowed("Deny", guestKey, "s3:GetObject", "/d/s/c")) },
		"revoked":    func(w *world) { w.deleteKey(guestKey) },
	} {
		w := newZipWorld(t)
		w.config.Audit = func(e audit.Entry) {
			if e.Operation == "ListObjectsV2" {
				change(w)
			}
		}
		w.restart()
		if resp := w.do(askZip()); resp.StatusCode != -1 || strings.Contains(text(resp), "PK\x05\x06") {
			t.Errorf("%s: the download ended with status %d", name, resp.StatusCode)
		}
	}
}
