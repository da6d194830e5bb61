package s3_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// TestBodies sends content in every mode of Signature Version 4.
func TestBodies(t *testing.T) {
	data := strings.Repeat("0123456789", 3000)
	sum := "x-amz-checksum-crc32:" + checksum(auth.CRC32, data)
	for name, a := range map[string]ask{
		"hashed":                {},
		"unsigned":              {noSum: true},
		"signed chunks":         {chunks: auth.SignedChunks},
		"signed chunks trailer": {chunks: auth.SignedChunksTrailer, trailer: sum},
		"unsigned trailer":      {chunks: auth.UnsignedTrailer, trailer: sum},
		"no trailer":            {chunks: auth.UnsignedTrailer},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			a.method = "PUT"
			a.target = "/bucket/a%2Fb//c"
			a.body = data
			resp, _ := w.must(200, a)
			if got := resp.Header.Get("Etag"); got != `"`+md5Of(data)+`"` {
				t.Errorf("ETag %s", got)
			}
			if got := resp.Header.Get("X-Amz-Checksum-Crc32"); (got != "") != (a.trailer != "") {
				t.Errorf("checksum %q", got)
			}
			_, body := w.must(200, ask{method: "GET", target: "/bucket/a/b//c"})
			if body != data {
				t.Errorf("%d bytes came back, want %d", len(body), len(data))
			}
			if n := w.env.counts["s3_received_bytes_total operation PutObject"]; n != float64(len(data)) {
				t.Errorf("counted %v bytes", n)
			}
		})
	}
}

// TestCreateExistingBucket checks that an owner can create an existing bucket again only in us-east-1.
func TestCreateExistingBucket(t *testing.T) {
	w := newWorld(t)
	w.refused(409, "BucketAlreadyOwnedByYou", ask{method: "PUT", target: "/bucket"})
	w.config.Region = "us-east-1"
	w.restart()
	w.must(200, ask{method: "PUT", target: "/bucket"})
	w.updateKey(guestKey, func(k *identity.Key) { k.CreateBuckets = true })
	asGuest := ask{method: "PUT", target: "/bucket", key: guestKey}
	w.refused(409, "BucketAlreadyExists", asGuest)

	// The bucket counts as the guest's own if an operator has given it access, but not if only the owner has.
	const allow = `{"Statement":{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::bucket/*"`
	w.must(204, ask{method: "PUT", target: "/bucket?policy", body: allow + `,"Principal":{"AWS":"` + guestKey + `"}}}`})
	w.refused(409, "BucketAlreadyExists", asGuest)
	w.updateKey(guestKey, func(k *identity.Key) { k.Policy = allow + "}}" })
	w.refused(409, "BucketAlreadyOwnedByYou", asGuest)
}

// TestVirtualHostedStyle checks that the bucket name is taken from the host name.
func TestVirtualHostedStyle(t *testing.T) {
	w := newWorld(t)
	w.must(200, ask{method: "PUT", target: "/a/b", body: "x", host: "bucket.s3.example.org:3900"})
	w.must(200, ask{method: "GET", target: "/bucket/a/b", host: "s3.example.org"})
	w.must(200, ask{method: "GET", target: "/bucket/a/b", host: "10.0.0.1:3900"})
	w.must(200, ask{method: "GET", target: "/bucket/a/b", host: "[::1]:3900"})
	_, body := w.must(200, ask{method: "GET", target: "/?list-type=2", host: "BUCKET.S3.example.org"})
	if !strings.Contains(body, "<Key>a/b</Key>") {
		t.Error(body)
	}
	w.refused(404, "NoSuchBucket", ask{method: "GET", target: "/a", host: "other.s3.example.org"})
	w.refused(400, "InvalidBucketName", ask{method: "GET", target: "/a", host: "x.s3.example.org"})
}

// TestPresigned checks URLs that carry their signature, and headers among their parameters.
func TestPresigned(t *testing.T) {
	w := newWorld(t)
	s := auth.Signer{Key: adminKey, Secret: "admin-secret", Region: region, Service: "s3"}
	send := func(method, path, query, body string) *http.Response {
		r := httptest.NewRequest(method, "http://s3.example.org/", strings.NewReader(body))
		ar := &auth.Request{
			Method: method,
			Path:   path,
			Query:  query,
			Host:   r.Host,
			Header: map[string][]string{},
		}
		q, err := s.Presign(ar, w.env.wall, time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		r.RequestURI = path + "?" + q
		return w.serve(r)
	}
	if resp := send("PUT", "/bucket/a", "x-amz-meta-color=red&x-amz-storage-class=STANDARD&x-id=PutObject",
		"x"); resp.StatusCode != 200 {
		t.Fatal(text(resp))
	}
	if resp := send("GET", "/bucket/a", "", ""); resp.StatusCode != 200 ||
		!sentAsIs(resp.Header, "x-amz-meta-color") {
		t.Errorf("%d %v", resp.StatusCode, resp.Header)
	}
	if resp := send("PUT", "/bucket/a", "x-amz-server-side-encryption=AES256", "x"); resp.StatusCode != 501 {
		t.Errorf("a header among the parameters got around the table: %d", resp.StatusCode)
	}
	// The AWS SDK for JavaScript 3 puts the checksum of an empty body into the URL.
	if resp := send("PUT", "/bucket/a",
		"x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32", "x"); resp.StatusCode != 200 {
		t.Errorf("a checksum among the parameters bound the body: %d %s", resp.StatusCode, text(resp))
	}
	w.env.wall = w.env.wall.Add(2 * time.Hour)
	late := w.request(ask{method: "GET", target: "/bucket/a", key: "-"})
	late.RequestURI = "/bucket/a?" + presign(t, s, epoch)
	if resp := w.serve(late); resp.StatusCode != 403 || errorCode(text(resp)) != "AccessDenied" {
		t.Errorf("expired: %d", resp.StatusCode)
	}
}

// TestPresignedV2 checks URLs as boto3 signs them by default in us-east-1.
func TestPresignedV2(t *testing.T) {
	w := newWorld(t)
	w.env.wall = time.Now()
	send := func(method, target, body string) *http.Response {
		r := httptest.NewRequest(method, target, strings.NewReader(body))
		r.Header.Del("Content-Type")
		virtual := strings.HasPrefix(target, "http://bucket.")
		r = signer.PreSignV2(*r, adminKey, "admin-secret", 60, virtual)
		r.Header.Del("Expires")
		r.RequestURI = r.URL.RequestURI()
		return w.serve(r)
	}
	const path, host = "http://s3.example.org/bucket/a%20b", "http://bucket.s3.example.org/a%20b"
	for _, c := range []struct {
		method, target, body string
		status               int
		want                 string
	}{
		{method: "PUT", target: path, body: "hello", status: 200},
		{method: "GET", target: path, status: 200, want: "hello"},
		{method: "GET", target: host, status: 200, want: "hello"},
		{
			method: "GET",
			target: path + "?response-content-type=text%2Fplain&x-id=GetObject",
			status: 200,
			want:   "hello",
		},
		{method: "GET", target: path + "?max-parts=1", status: 403, want: "AccessDenied"},
		{method: "GET", target: "http://s3.example.org/bucket?prefix=a", status: 403, want: "AccessDenied"},
	} {
		resp := send(c.method, c.target, c.body)
		if got := text(resp); resp.StatusCode != c.status || (got != c.want && errorCode(got) != c.want) {
			t.Errorf("%s %s: %d %s", c.method, c.target, resp.StatusCode, got)
		}
	}
}

// TestPresignedURLCannotDisableReadThrough checks that an owner may write with read-through off, but the
// holder of the owner's presigned URL may not.
func TestPresignedURLCannotDisableReadThrough(t *testing.T) {
	w := newWorld(t)
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
		return w.buckets.SetImportSource(ctx, b, &bucket.ImportSource{
			Endpoint: "http://old.example.org",
			Bucket:   "old",
			Region:   region,
			Key:      "key",
			Secret:   "secret",
		})
	})
	a := ask{method: "PUT", target: "/bucket/a", headers: []string{"X-Granary-Read-Through: off"}}
	if resp := w.do(a); resp.StatusCode != 200 {
		t.Errorf("the owner: %s", text(resp))
	}
	s := auth.Signer{Key: adminKey, Secret: "admin-secret", Region: region, Service: "s3"}
	q, err := s.Presign(&auth.Request{Method: a.method, Path: a.target, Host: "s3.example.org"}, w.env.wall, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	a.target, a.key = a.target+"?"+q, "-"
	w.refused(403, "AccessDenied", a)
}

func presign(t *testing.T, s auth.Signer, at time.Time) string {
	q, err := s.Presign(&auth.Request{
		Method: "GET",
		Path:   "/bucket/a",
		Host:   "s3.example.org",
		Header: map[string][]string{},
	}, at, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return q
}

// TestStatusWaitsForFirstBlock checks that the status is sent only after the first block is read, and that a
// later read failure resets the connection.
func TestStatusWaitsForFirstBlock(t *testing.T) {
	w := newWorld(t)
	w.put("a", strings.Repeat("x", 3*bufferSize))
	w.objects.failAll = true
	w.refused(503, "ServiceUnavailable", ask{method: "GET", target: "/bucket/a"})
	w.objects.failAll, w.objects.failAt = false, 2*bufferSize
	resp := w.do(ask{method: "GET", target: "/bucket/a"})
	if resp.StatusCode != -1 {
		t.Errorf("a cut-off answer ended with %d as if it were whole", resp.StatusCode)
	}
	if last := w.env.lines[len(w.env.lines)-1]; !strings.HasPrefix(last, "warn") ||
		!strings.Contains(last, "cut_off true") {
		t.Error(last)
	}
	w.must(206, ask{method: "GET", target: "/bucket/a", headers: []string{"Range: bytes=0-99"}})
	want := []object.GetOptions{{}, {}, {}}
	if len(w.objects.gets) != len(want) {
		t.Errorf("gets: %v", w.objects.gets)
	}
}

// TestClientGone checks that a client disconnect is not reported as a server error.
func TestClientGone(t *testing.T) {
	w := newWorld(t)
	w.put("a", strings.Repeat("x", 3*bufferSize))
	for _, c := range []struct {
		when  string
		cause func()
	}{
		{when: "before the answer", cause: func() { w.objects.failAll = true }},
		{when: "in the middle of it", cause: func() { w.objects.failAll, w.objects.failAt = false, 2*bufferSize }},
	} {
		c.cause()
		gone, leave := w.env.WithCancel(w.env.Background())
		w.objects.beforeFail = leave
		resp := w.serve(w.request(ask{method: "GET", target: "/bucket/a"}).WithContext(gone))
		last := w.env.lines[len(w.env.lines)-1]
		if resp.StatusCode != -1 || !strings.HasPrefix(last, "info") ||
			!strings.Contains(last, "status 499") {
			t.Errorf("a client that leaves %s: %d, %s", c.when, resp.StatusCode, last)
		}
	}
	if n := w.env.counts["s3_requests_total operation GetObject status 499"]; n != 2 {
		t.Errorf("%v requests are counted as given up: %v", n, w.env.counts)
	}
}

// TestGetOptions checks that the range to be read is passed to the store in advance.
func TestGetOptions(t *testing.T) {
	for value, want := range map[string]int64{
		"bytes=5-":  5,
		"bytes=-3":  -3,
		"bytes=7-8": 7,
		"bytes=-0":  0,
		"bytes=x":   0,
	} {
		w := newWorld(t)
		w.put("a", "0123456789")
		w.do(ask{method: "GET", target: "/bucket/a", headers: []string{"Range: " + value}})
		if got := w.objects.gets[0].Offset; got != want {
			t.Errorf("%s: offset %d, want %d", value, got, want)
		}
	}
}

// TestCopyConditions checks that a copy's conditions are those of its source, and that any failure is 412.
func TestCopyConditions(t *testing.T) {
	w := newWorld(t)
	w.put("src", "x")
	etag := md5Of("x")
	for header, want := range map[string]int{
		"X-Amz-Copy-Source-If-Match: " + etag:                                                       200,
		"X-Amz-Copy-Source-If-None-Match: " + etag:                                                  412,
		"X-Amz-Copy-Source-If-Match: other":                                                         412,
		"X-Amz-Copy-Source-If-Modified-Since: " + epoch.Format(http.TimeFormat):                     412,
		"X-Amz-Copy-Source-If-Unmodified-Since: " + epoch.Add(-2*time.Hour).Format(http.TimeFormat): 412,
	} {
		resp := w.do(ask{
			method:  "PUT",
			target:  "/bucket/dst",
			headers: []string{"X-Amz-Copy-Source: bucket/src", header},
		})
		if resp.StatusCode != want {
			t.Errorf("%s: %d, want %d", header, resp.StatusCode, want)
		}
	}
}

// TestFailedCondition checks that the error names the condition of a write that did not hold.
func TestFailedCondition(t *testing.T) {
	w := newWorld(t)
	w.put("a", "x")
	for _, header := range []string{"If-None-Match: *", "If-Match: other"} {
		body := w.refused(412, "PreconditionFailed",
			ask{method: "PUT", target: "/bucket/a", headers: []string{header}})
		name, _, _ := strings.Cut(header, ":")
		if want := "<Condition>" + name + "</Condition>"; !strings.Contains(body, want) {
			t.Errorf("%s is not in %s", want, body)
		}
	}
}

// TestCopyUnreadable checks that a copy from a temporarily unreadable source fails with a server error, which
// clients retry.
func TestCopyUnreadable(t *testing.T) {
	w := newWorld(t)
	w.put("src", "x")
	w.createUpload("dst")
	w.objects.failAll = true
	copied := []string{"X-Amz-Copy-Source: bucket/src", "X-Amz-Checksum-Algorithm: SHA256"}
	w.refused(503, "ServiceUnavailable", ask{method: "PUT", target: "/bucket/dst", headers: copied})
	w.refused(503, "ServiceUnavailable", ask{
		method:  "PUT",
		headers: copied[:1],
		target:  "/bucket/dst?partNumber=1&" + lastUpload,
	})
}

// TestCopyRange checks that the range of a part copy must lie within the source.
func TestCopyRange(t *testing.T) {
	w := newWorld(t)
	w.put("src", "0123456789")
	w.createUpload("dst")
	target := "/bucket/dst?partNumber=1&" + lastUpload
	copyRange := func(value string) ask {
		return ask{
			method: "PUT",
			target: target,
			headers: []string{"X-Amz-Copy-Source: bucket/src",
				"X-Amz-Copy-Source-Range: " + value},
		}
	}
	_, body := w.must(200, copyRange("bytes=3-9"))
	if !strings.Contains(body, md5Of("3456789")) {
		t.Error(body)
	}
	w.refused(400, "InvalidArgument", copyRange("bytes=3-10"))
	w.refused(400, "InvalidRequest", copyRange("bytes=10-11"))
	w.refused(400, "InvalidArgument", copyRange("bytes=-3"))
	w.refused(400, "EntityTooLarge", copyRange("bytes=0-5368709120"))
}

// TestIfRange checks that a range applies only if If-Range matches the object.
func TestIfRange(t *testing.T) {
	w := newWorld(t)
	w.put("a", "0123456789")
	for value, want := range map[string]int{
		`"` + md5Of("0123456789") + `"`:               206,
		`"other"`:                                     200,
		epoch.Format(http.TimeFormat):                 206,
		epoch.Add(-time.Hour).Format(http.TimeFormat): 200,
	} {
		w.must(want, ask{
			method:  "GET",
			target:  "/bucket/a",
			headers: []string{"Range: bytes=1-2", "If-Range: " + value},
		})
	}
}

// TestSuccessIsNotLogged checks that successful requests are counted but not logged.
func TestSuccessIsNotLogged(t *testing.T) {
	w := newWorld(t)
	resp, _ := w.must(200, ask{method: "PUT", target: "/bucket/a", body: "x"})
	if len(w.env.lines) != 0 {
		t.Error(w.env.lines)
	}
	if w.env.counts["s3_requests_total operation PutObject status 200"] != 1 {
		t.Error(w.env.counts)
	}
	if len(resp.Header.Get("X-Amz-Request-Id")) != 16 {
		t.Error(resp.Header)
	}
}

// TestPanic checks that a panic in a lower layer becomes an error response.
func TestPanic(t *testing.T) {
	w := newWorld(t)
	body := late{before: func() { panic(rt.InjectedPanic("in the store's read")) }}
	w.refused(500, "InternalError", ask{method: "PUT", target: "/bucket/a", body: "x", wire: body})
}

// sentAsIs reports whether a field was set under exactly that name, whose case is part of the answer.
func sentAsIs(h http.Header, name string) bool { return h[name] != nil }

// TestPartsWithoutChecksum uploads parts without a checksum to an upload that was created for one of the
// whole object.
func TestPartsWithoutChecksum(t *testing.T) {
	w := newWorld(t)
	for _, a := range []auth.Algorithm{auth.CRC32, auth.CRC32C, auth.CRC64NVME} {
		_, created := w.must(200, ask{
			method: "POST",
			target: "/bucket/k?uploads",
			headers: []string{
				"X-Amz-Checksum-Algorithm: " + a.String(), "X-Amz-Checksum-Type: FULL_OBJECT"},
		})
		target := "/bucket/k?uploadId=" + uploadElement.FindStringSubmatch(created)[1]
		parts, whole := "", ""
		for i, data := range []string{strings.Repeat("x", object.PartSizeMin), "the end"} {
			number := strconv.Itoa(i + 1)
			resp, _ := w.must(200, ask{method: "PUT", target: target + "&partNumber=" + number, body: data})
			if got := resp.Header.Get(a.HeaderName()); got != checksum(a, data) {
				t.Errorf("%v of part %s: %s", a, number, got)
			}
			parts += "<Part><PartNumber>" + number + "</PartNumber><ETag>" + md5Of(data) +
				"</ETag></Part>"
			whole += data
		}
		_, body := w.must(200, ask{
			method: "POST",
			target: target,
			body:   "<CompleteMultipartUpload>" + parts + "</CompleteMultipartUpload>",
		})
		if want := "<Checksum" + a.String() + ">" + checksum(a, whole); !strings.Contains(body, want) {
			t.Errorf("no %s in %s", want, body)
		}
	}
}

// TestEveryChecksum sends, checks and returns each algorithm's checksum.
func TestEveryChecksum(t *testing.T) {
	w := newWorld(t)
	for a := range auth.Algorithms {
		w.must(200, ask{
			method:  "PUT",
			target:  "/bucket/k",
			body:    "x",
			headers: []string{a.HeaderName() + ": " + checksum(a, "x")},
		})
		resp, _ := w.must(200, ask{
			method:  "GET",
			target:  "/bucket/k",
			headers: []string{"X-Amz-Checksum-Mode: ENABLED"},
		})
		if got := resp.Header.Get(a.HeaderName()); got != checksum(a, "x") {
			t.Errorf("%v: %q came back", a, got)
		}
		w.refused(400, "BadDigest", ask{
			method:  "PUT",
			target:  "/bucket/k",
			body:    "y",
			headers: []string{a.HeaderName() + ": " + checksum(a, "x")},
		})
	}
}
