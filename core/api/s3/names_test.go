package s3_test

import (
	"encoding/xml"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
)

// TestControlCharacters checks that a key with characters that XML 1.0 forbids is listed as in S3, and can be
// deleted by its listed name.
func TestControlCharacters(t *testing.T) {
	for _, written := range []string{"a&#x1;%&#x1F;", "a\x01%\x1f", "a&#1;%&#31;"} {
		w := newWorld(t)
		w.put("a\x01%\x1f", "x")
		w.put("b", "x")
		for query, want := range map[string]string{
			"":                   "<Key>a&#x1;%&#x1f;</Key>",
			"&encoding-type=url": "<Key>a%01%25%1F</Key>",
		} {
			for _, version := range []string{"1", "2"} {
				target := "/bucket?list-type=2" + query
				if version == "1" {
					target = "/bucket?max-keys=9" + query
				}
				if _, body := w.must(200, ask{method: "GET", target: target}); !strings.Contains(body, want) {
					t.Errorf("%s: no %s in %s", target, want, body)
				}
			}
		}
		w.must(200, ask{
			method: "POST",
			target: "/bucket?delete",
			body:   "<Delete><Object><Key>" + written + "</Key></Object></Delete>",
		})
		if _, body := w.must(200, ask{method: "GET", target: "/bucket"}); strings.Count(body, "<Key>") != 1 {
			t.Errorf("%q was not deleted: %s", written, body)
		}
	}
}

// TestCopySourcePlus checks that + means a space in x-amz-copy-source, but a literal + in a path.
func TestCopySourcePlus(t *testing.T) {
	w := newWorld(t)
	w.must(200, ask{method: "PUT", target: "/bucket/a%20b", body: "space"})
	w.must(200, ask{method: "PUT", target: "/bucket/a+b", body: "plus"})
	for source, want := range map[string]string{
		"bucket/a+b":     "space",
		"bucket%2Fa%20b": "space",
		"/bucket/a%2Bb":  "plus",
	} {
		w.must(200, ask{
			method:  "PUT",
			target:  "/bucket/c",
			headers: []string{"X-Amz-Copy-Source: " + source},
		})
		if _, got := w.must(200, ask{method: "GET", target: "/bucket/c"}); got != want {
			t.Errorf("%s copied %q, want %q", source, got, want)
		}
	}
}

// TestStorageClass checks that an object's storage class is stored and reported, and that a copy does not
// inherit it.
func TestStorageClass(t *testing.T) {
	w := newWorld(t)
	put := func(key, class string, more ...string) {
		if class != "" {
			more = append(more, "X-Amz-Storage-Class: "+class)
		}
		w.must(200, ask{method: "PUT", target: "/bucket/" + key, headers: more})
	}
	put("1", "")
	put("2", "STANDARD")
	put("3", "STANDARD_IA")
	put("4", "", "X-Amz-Copy-Source: bucket/3")
	put("5", "GLACIER", "X-Amz-Copy-Source: bucket/3")
	put("5", "DEEP_ARCHIVE", "X-Amz-Copy-Source: bucket/5")
	put("6", "GLACIER", "X-Amz-Copy-Source: bucket/3", "X-Amz-Metadata-Directive: REPLACE")
	_, list := w.must(200, ask{method: "GET", target: "/bucket"})
	for i, want := range []string{"STANDARD", "STANDARD", "STANDARD_IA", "STANDARD", "DEEP_ARCHIVE",
		"GLACIER"} {
		resp, _ := w.must(200, ask{method: "HEAD", target: fmt.Sprint("/bucket/", i+1)})
		got, restore := resp.Header.Get("X-Amz-Storage-Class"), resp.Header.Get("X-Amz-Restore")
		if got != strings.TrimSuffix(want, "STANDARD") || (restore != "") != (i > 3) {
			t.Errorf("object %d: class %q, want %s; restored: %q", i+1, got, want, restore)
		}
		_, entry, _ := strings.Cut(list, fmt.Sprintf("<Key>%d</Key>", i+1))
		if _, class, _ := strings.Cut(entry, "<StorageClass>"); !strings.HasPrefix(class, want+"<") {
			t.Errorf("object %d is not listed as %s: %s", i+1, want, entry)
		}
	}
	w.must(200, ask{
		method:  "POST",
		target:  "/bucket/u?uploads",
		headers: []string{"X-Amz-Storage-Class: ONEZONE_IA"},
	})
	if _, body := w.must(200, ask{method: "GET", target: "/bucket?uploads"}); !strings.Contains(body,
		"<StorageClass>ONEZONE_IA<") {
		t.Error(body)
	}
}

// An empty storage class counts as none wherever it is sent, but an empty option that guards data does not.
func TestEmptyStorageClass(t *testing.T) {
	w := newWorld(t)
	const empty = "X-Amz-Storage-Class: "
	w.must(200, ask{method: "PUT", target: "/bucket/a", headers: []string{empty}})
	w.must(200, ask{method: "POST", target: "/bucket/u?uploads", headers: []string{empty}})
	w.must(200, ask{method: "PUT", target: "/bucket/b", headers: []string{empty, "X-Amz-Copy-Source: bucket/a"}})
	w.must(200, w.presigned("PUT", "/bucket/c", url.Values{"x-amz-storage-class": {""}}, "x"))
	if resp := w.serve(w.form(formAsk{fields: []string{"key=up/a", "x-amz-storage-class="}})); resp.StatusCode != 204 {
		t.Errorf("form: status %d: %s", resp.StatusCode, text(resp))
	}
	if _, list := w.must(200, ask{method: "GET", target: "/bucket"}); strings.Count(list, ">STANDARD<") != 4 {
		t.Errorf("want four objects of the class STANDARD: %s", list)
	}

	// It is no change that would justify copying an object to itself.
	w.refused(400, "InvalidRequest",
		ask{method: "PUT", target: "/bucket/a", headers: []string{empty, "X-Amz-Copy-Source: bucket/a"}})

	for _, strict := range []ask{
		{method: "PUT", target: "/bucket/a", headers: []string{"If-Match: "}},
		{method: "PUT", target: "/bucket/a", headers: []string{"If-None-Match: "}},
		{method: "PUT", target: "/bucket/a", headers: []string{"X-Amz-Expected-Bucket-Owner: "}},
		{method: "DELETE", target: "/bucket/a?versionId="},
	} {
		if resp := w.do(strict); resp.StatusCode < 400 {
			t.Errorf("%+v: status %d", strict, resp.StatusCode)
		}
	}
}

// TestListAndHeadTimesMatch checks that listings and HEAD report the same modification time, which some tools
// compare. Only version listings add milliseconds.
func TestListAndHeadTimesMatch(t *testing.T) {
	w := newWorld(t)
	for range 3 {
		w.check(w.sim.Sched.Run(300 * time.Millisecond))
		w.put("a", "x")
		resp, _ := w.must(200, ask{method: "HEAD", target: "/bucket/a"})
		at, err := time.Parse(time.RFC1123, resp.Header.Get("Last-Modified"))
		if err != nil {
			t.Fatal(err)
		}
		want := "<LastModified>" + at.Format("2006-01-02T15:04:05.000Z") + "</LastModified>"
		if _, body := w.must(200, ask{method: "GET", target: "/bucket"}); !strings.Contains(body, want) {
			t.Errorf("no %s in %s", want, body)
		}

		_, body := w.must(200, ask{method: "GET", target: "/bucket?versions"})
		var listing struct {
			Version struct{ LastModified time.Time }
		}
		w.check(xml.Unmarshal([]byte(body), &listing))
		if exact := listing.Version.LastModified; exact.Equal(at) || !exact.Truncate(time.Second).Equal(at) {
			t.Errorf("the version has the time %v, want %v with milliseconds", exact, at)
		}
		get, date := ask{method: "GET", target: "/bucket/a"}, resp.Header.Get("Last-Modified")
		w.must(304, withHeader(get, "If-Modified-Since", date))
		w.must(200, withHeader(get, "If-Unmodified-Since", date))
	}
}
