package s3_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/s3/internal/request"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// The tests in this file state what Amazon S3 answers where its documentation is silent or easy to misread.

func TestDatesInConditions(t *testing.T) {
	w := newWorld(t)
	w.put("k", "x", object.Header{Name: "Cache-Control", Value: "max-age=60"})
	w.env.wall = epoch.Add(time.Hour)
	for _, tt := range []struct {
		header     string
		read, copy int
	}{
		{header: "If-Modified-Since: Wed, 04 Mar 2026 05:30:00 GMT", read: 304, copy: 412},
		{header: "If-Modified-Since: Thu, 05 Mar 2026 05:30:00 GMT", read: 200, copy: 200}, // in the future
		{header: "If-Modified-Since: Wed, 4 Mar 2026 05:30:00 UTC", read: 304, copy: 412},
		{header: "If-Unmodified-Since: Wed, 04 Mar 2026 06:00:00 +0100", read: 412, copy: 412},
		{header: "If-Unmodified-Since: 2026-03-04T05:00:00Z", read: 412, copy: 412},
		{header: "If-Unmodified-Since: yesterday", read: 200, copy: 400},
	} {
		read := w.do(ask{method: "GET", target: "/bucket/k", headers: []string{tt.header}})
		copied := w.do(ask{
			method:  "PUT",
			target:  "/bucket/copy",
			headers: []string{"X-Amz-Copy-Source: bucket/k", "X-Amz-Copy-Source-" + tt.header},
		})
		if read.StatusCode != tt.read || copied.StatusCode != tt.copy {
			t.Errorf("%s: read %d and copy %d, want %d and %d", tt.header, read.StatusCode, copied.StatusCode, tt.read,
				tt.copy)
		}
		name, _, _ := strings.Cut(tt.header, ":")
		if body := text(copied); tt.copy == 412 && !strings.Contains(body, "<Condition>x-amz-copy-source-"+name+"<") {
			t.Errorf("%s: the error does not name the condition: %s", tt.header, body)
		}
		if tt.read == 304 && read.Header.Get("Cache-Control") != "max-age=60" {
			t.Errorf("%s: a 304 without Cache-Control: %v", tt.header, read.Header)
		}
	}
}

func TestCopyDoesNotInheritRedirect(t *testing.T) {
	w := newWorld(t)
	w.put("k", "x", object.Header{Name: "Content-Type", Value: "a/b"},
		object.Header{Name: request.HeaderRedirect, Value: "/old"})
	for _, tt := range []struct{ key, location string }{{key: "copy"}, {key: "copy", location: "/new"},
		{key: "k", location: "/in-place"}} {
		headers := []string{"X-Amz-Copy-Source: bucket/k"}
		if tt.location != "" {
			headers = append(headers, request.HeaderRedirect+": "+tt.location)
		}
		w.must(200, ask{method: "PUT", target: "/bucket/" + tt.key, headers: headers})
		resp, _ := w.must(200, ask{method: "HEAD", target: "/bucket/" + tt.key})
		if resp.Header.Get(request.HeaderRedirect) != tt.location || resp.Header.Get("Content-Type") != "a/b" {
			t.Errorf("%+v: %v", tt, resp.Header)
		}
	}
	w.refused(400, "InvalidRedirectLocation", ask{
		method:  "PUT",
		target:  "/bucket/copy",
		headers: []string{"X-Amz-Copy-Source: bucket/k", request.HeaderRedirect + ": nowhere"},
	})
}

func TestAbortHeaders(t *testing.T) {
	w := newWorld(t)
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
		return w.buckets.SetLifecycle(ctx, b, lifecycle.Rules{{ID: "slow", UploadDays: 9}, {ID: "fast", UploadDays: 2},
			{ID: "disabled", UploadDays: 1, Disabled: true}})
	})
	created, _ := w.must(200, ask{method: "POST", target: "/bucket/other?uploads"})
	_, complete := w.beginUpload()
	w.env.wall = epoch.Add(24 * time.Hour)
	listed, _ := w.must(200, ask{method: "GET", target: complete.target})
	for _, h := range []http.Header{created.Header, listed.Header} {
		if h.Get("X-Amz-Abort-Date") != "Sat, 07 Mar 2026 00:00:00 GMT" || h.Get("X-Amz-Abort-Rule-Id") != "fast" {
			t.Errorf("abort headers: %v", h)
		}
	}
}

// A full-object checksum comes with every response that has the whole content, and with no other.
func TestChecksumOfRange(t *testing.T) {
	w := newWorld(t)
	w.must(200, ask{method: "PUT", target: "/bucket/k", body: "hello"})
	for span, want := range map[string]string{"0-4": checksum(auth.CRC64NVME, "hello"), "0-3": ""} {
		resp, _ := w.must(206, ask{
			method:  "GET",
			target:  "/bucket/k",
			headers: []string{"Range: bytes=" + span, "X-Amz-Checksum-Mode: ENABLED"},
		})
		if got := resp.Header.Get("X-Amz-Checksum-Crc64nvme"); got != want {
			t.Errorf("bytes %s: checksum %q, want %q", span, got, want)
		}
	}
}

func TestChecksumTypeInListing(t *testing.T) {
	w := newWorld(t)
	w.must(200, ask{method: "PUT", target: "/bucket/k", body: "hello"})
	if _, body := w.must(200, ask{method: "GET", target: "/bucket?list-type=2"}); !strings.Contains(body,
		"<ChecksumAlgorithm>CRC64NVME</ChecksumAlgorithm><ChecksumType>FULL_OBJECT</ChecksumType>") {
		t.Error(body)
	}
}

func TestFilenameInEveryFormField(t *testing.T) {
	w := newWorld(t)
	resp := w.serve(w.form(formAsk{
		file:       "x",
		conditions: `,["eq","$x-amz-meta-name","a ü.txt"]`,
		fields: []string{"key=up/k", "x-amz-meta-name=${filename}",
			"Content-Disposition=attachment; filename=${filename}"},
	}))
	if resp.StatusCode != 204 {
		t.Fatal(text(resp))
	}
	resp, _ = w.must(200, ask{method: "HEAD", target: "/bucket/up/k"})
	if got := resp.Header.Get("Content-Disposition"); got != "attachment; filename=a ü.txt" {
		t.Errorf("Content-Disposition: %s", got)
	}
}

func TestLegalHoldThatWasNeverSet(t *testing.T) {
	w := newWorld(t)
	w.enableObjectLock()
	read := ask{method: "GET", target: "/bucket/k?legal-hold"}
	w.must(200, ask{method: "PUT", target: "/bucket/k", body: "x"})
	w.refused(404, "NoSuchObjectLockConfiguration", read)

	const off = "X-Amz-Object-Lock-Legal-Hold: OFF"
	expectOff := func(write ask) {
		t.Helper()
		w.must(200, write)
		if _, body := w.must(200, read); !strings.Contains(body, "<Status>OFF<") {
			t.Errorf("after %s: %s", write.target, body)
		}
	}
	expectOff(ask{method: "PUT", target: read.target, body: "<LegalHold><Status>OFF</Status></LegalHold>"})
	expectOff(ask{method: "PUT", target: "/bucket/k", body: "x", headers: []string{off}})
	part, complete := w.beginUpload(off)
	w.must(200, part)
	expectOff(complete)
}
