package s3_test

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"granary/core/api/s3"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/store/bucket"
)

// smallDocuments are the XML documents that have no target of their own, each with a request that takes it.
var smallDocuments = []struct {
	target, seed string
	status       int  // of the seed
	read         bool // GET answers with a document that PUT takes
}{
	{
		target: "/bucket?acl",
		seed: "<AccessControlPolicy><AccessControlList><Grant><Grantee><ID>" + adminKey +
			"</ID></Grantee><Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>",
		status: 200,
		read:   true,
	},
	{
		target: "/bucket/a?retention",
		seed: "<Retention><Mode>GOVERNANCE</Mode>" +
			"<RetainUntilDate>2030-01-01T00:00:00Z</RetainUntilDate></Retention>",
		status: 200,
	},
	{target: "/bucket/a?legal-hold", seed: "<LegalHold><Status>ON</Status></LegalHold>", status: 200},
	{
		target: "/bucket?object-lock",
		seed: "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>" +
			"<DefaultRetention><Mode>COMPLIANCE</Mode><Years>1</Years></DefaultRetention></Rule>" +
			"</ObjectLockConfiguration>",
		status: 200,
		read:   true,
	},
	{
		target: "/bucket?versioning",
		seed: "<VersioningConfiguration><Status>Enabled</Status>" +
			"<MfaDelete>Disabled</MfaDelete></VersioningConfiguration>",
		status: 200,
		read:   true,
	},
	{
		target: "/bucket?publicAccessBlock",
		seed: "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>" +
			"</PublicAccessBlockConfiguration>",
		status: 200,
		read:   true,
	},
	{
		target: "/bucket?requestPayment",
		seed: `<RequestPaymentConfiguration xmlns="x"> <Payer>BucketOwner</Payer>` +
			"<!-- c --></RequestPaymentConfiguration>",
		status: 200,
		read:   true,
	},
	{
		target: "/other",
		seed: "<CreateBucketConfiguration><LocationConstraint>" + region + "</LocationConstraint>" +
			"</CreateBucketConfiguration>",
		status: 200,
	},
}

// FuzzDocuments: a refusal is short, and blames the client. A setting that is read and put again stays the
// same. Most parsers are part of their operation, so it sends requests.
//
//fuzz:strangers
func FuzzDocuments(f *testing.F) {
	worlds := &reusedWorld{setUp: func(w *world) {
		w.enableObjectLock()
		w.put("a", "hello")
	}}
	f.Cleanup(worlds.discard)
	put := func(target, body string) func(*world) *http.Request {
		return func(w *world) *http.Request { return w.request(ask{method: "PUT", target: target, body: body}) }
	}
	x := strings.Repeat("x", 5000) // the fuzzer seldom makes a text that long
	long := strings.NewReplacer(adminKey, x, "READ", x, region, x, "2030", x, "Enabled<", x+"<", "true", x)
	for i, d := range smallDocuments {
		worlds.serve(f, put(d.target, d.seed), func(_ *world, resp *http.Response) {
			if resp.StatusCode != d.status {
				f.Fatalf("%s: %d %s", d.target, resp.StatusCode, text(resp))
			}
		})
		f.Add(uint8(i), d.seed)
		f.Add(uint8(i), long.Replace(d.seed))
	}
	f.Fuzz(func(t *testing.T, kind uint8, body string) {
		d := smallDocuments[int(kind)%len(smallDocuments)]
		var kept bucket.Bucket
		written := ""
		worlds.serve(t, put(d.target, body), func(w *world, resp *http.Response) {
			if said := text(resp); broke(resp) || len(said) > 4096 {
				t.Fatalf("%s with %q: %d %s", d.target, body, resp.StatusCode, said)
			}
			if resp.StatusCode == http.StatusOK && d.read {
				kept, written = w.bucket(), text(w.do(ask{method: "GET", target: d.target}))
			}
		})
		if written == "" {
			return
		}
		worlds.serve(t, put(d.target, written), func(w *world, resp *http.Response) {
			if again := w.bucket(); resp.StatusCode != http.StatusOK || !reflect.DeepEqual(kept, again) {
				t.Fatalf("%q is read as %q, which gives %+v: %s", body, written, again, text(resp))
			}
		})
	})
}

//fuzz:strangers
func FuzzRoute(f *testing.F) {
	f.Add("GET", "/bucket/key?partNumber=1", "s3.example.org", "x-amz-acl")
	f.Add("PUT", "/bucket/a%2fb?uploadId=1&partNumber=2", "bucket.s3.example.org:80", "If-Match")
	f.Add("DELETE", "/bucket?acl", "[::1]", "Range")
	f.Add("POST", "*", "", "")
	w := newWorld(f)
	f.Fuzz(func(t *testing.T, method, target, host, header string) {
		w.t = t
		r := httptest.NewRequest("GET", "http://x/", nil)
		r.Method = method
		r.RequestURI = target
		r.Host = host
		r.Body = io.NopCloser(strings.NewReader(""))
		if header != "" {
			r.Header.Set(header, "1")
		}
		if routed, err := s3.RouteForTest(w.h, httptest.NewRecorder(), r); err == nil && method != "OPTIONS" {
			op := routed.Op
			if op == nil || (op.Method != method && !(op.AlsoPost && method == "POST")) || op.Level != routed.Level {
				t.Fatalf("%s %s: %+v", method, target, op)
			}
			if (op.Level != operation.AtService && bucket.CheckName(routed.BucketName) != nil) ||
				(op.Level == operation.AtObject && request.CheckObjectKey(string(routed.Key)) != nil) {
				t.Fatalf("%s: bucket %q, key %q", target, routed.BucketName, routed.Key)
			}
			rule := op.HeaderRule(http.CanonicalHeaderKey(header))
			if err := routed.CheckHeadersAndParams(); err == nil && rule != nil && rule.Rejects([]string{"1"}) {
				t.Fatalf("%s %s: the refused header %q went through", method, target, header)
			}
		}
		if resp := w.serve(r); resp.StatusCode < 400 || broke(resp) {
			t.Fatalf("%s %s without a signature: %d", method, target, resp.StatusCode)
		}
	})
}

// broke reports whether the server failed. A panic gives the status 500, or an answer that is cut off.
func broke(resp *http.Response) bool {
	return resp.StatusCode < 200 || (resp.StatusCode >= 500 && resp.StatusCode != http.StatusNotImplemented)
}

// FuzzForm sends forms. An upload needs a signed policy, and gets no further than that allows.
//
//fuzz:strangers
func FuzzForm(f *testing.F) {
	for _, a := range []formAsk{{fields: []string{"key=up/${filename}"}}, {v2: true}, {anon: true},
		{fields: []string{"key=up/a", "acl=private", "success_action_status=201"}, file: "hello"}} {
		r := newWorld(f).form(a)
		_, boundary, _ := strings.Cut(r.Header.Get("Content-Type"), "boundary=")
		f.Add("multipart/form-data; boundary=x", strings.ReplaceAll(all(f, r.Body), boundary, "x"))
	}
	worlds := &reusedWorld{setUp: func(*world) {}}
	f.Cleanup(worlds.discard)
	f.Fuzz(func(t *testing.T, contentType, body string) {
		worlds.serve(t, func(w *world) *http.Request {
			r := w.request(ask{method: "POST", target: "/bucket", key: "-", body: body})
			r.Header.Set("Content-Type", contentType)
			return r
		}, func(w *world, resp *http.Response) {
			if broke(resp) {
				t.Errorf("%q: %d %s", body, resp.StatusCode, text(resp))
			}
			for _, key := range w.keys() {
				if !strings.HasPrefix(key, "up/") {
					t.Errorf("%q stores %q", body, key)
				}
			}
		})
	})
}

// publicSeeds have a request for each kind of header or body that needs no signature, and its status.
var publicSeeds = []struct {
	status                        int
	method, target, headers, body string
}{
	{status: 206, method: "GET", target: "/bucket/a", headers: "Range: bytes=1-2"},
	{
		status:  206,
		method:  "GET",
		target:  "/bucket/a?partNumber=1",
		headers: "If-Modified-Since: Sun, 06 Nov 1994 08:49:37 GMT",
	},
	{
		status: 304,
		method: "GET",
		target: "/bucket/a",
		headers: `If-None-Match: W/"x", ` + md5Of("hello") +
			"\nIf-Match: *",
	},
	{
		status:  200,
		method:  "GET",
		target:  "/bucket/a?attributes",
		headers: "X-Amz-Object-Attributes: ETag,ObjectParts\nX-Amz-Max-Parts: 1",
	},
	{
		status:  200,
		method:  "GET",
		target:  "/bucket?list-type=2&prefix=a&delimiter=/&max-keys=1",
		headers: "Referer: https://a.example/",
	},
	{status: 200, method: "GET", target: "/bucket?versions&key-marker=a&encoding-type=url", headers: "User-Agent: a"},
	{status: 200, method: "GET", target: "/bucket/a?uploadId=ID&part-number-marker=0&max-parts=1"},
	{
		status:  200,
		method:  "PUT",
		target:  "/bucket/b",
		headers: "X-Amz-Meta-A: =?UTF-8?B?w7w=?=\nX-Amz-Tagging: k=v\nIf-None-Match: *",
		body:    "hi",
	},
	{
		status: 200,
		method: "PUT",
		target: "/bucket/b",
		headers: strings.Join(customer(ssecPrefix, strings.Repeat("k",
			32)), "\n"),
		body: "hello",
	},
	{
		status: 200,
		method: "PUT",
		target: "/bucket/b",
		headers: "X-Amz-Content-Sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER\n" +
			"X-Amz-Decoded-Content-Length: 5\nX-Amz-Trailer: x-amz-checksum-crc32\n" +
			"Content-Encoding: aws-chunked, gzip",
		body: "5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n\r\n",
	},
	{
		status:  200,
		method:  "PUT",
		target:  "/bucket/b",
		headers: "Content-Md5: XUFAKrxLKna5cZ2REBfFkg==\nX-Amz-Storage-Class: STANDARD",
		body:    "hello",
	},
	{
		status: 403,
		method: "PUT",
		target: "/bucket/b",
		headers: ingest.HeaderLockMode + ": GOVERNANCE\n" +
			ingest.HeaderLockUntil + ": 2100-01-01T00:00:00Z\n" + ingest.HeaderLegalHold + ": ON",
		body: "hello",
	},
	{
		status:  200,
		method:  "PUT",
		target:  "/bucket/b",
		headers: "X-Amz-Copy-Source: bucket/a\nX-Amz-Metadata-Directive: REPLACE\n" + "X-Amz-Copy-Source-If-Match: *",
	},
	{
		status:  200,
		method:  "PUT",
		target:  "/bucket/a?uploadId=ID&partNumber=2",
		headers: "X-Amz-Copy-Source: bucket/a\n" + "X-Amz-Copy-Source-Range: bytes=0-1",
	},
	{
		status:  200,
		method:  "POST",
		target:  "/bucket/b?uploads",
		headers: "X-Amz-Checksum-Algorithm: CRC32\nX-Amz-Checksum-Type: FULL_OBJECT",
	},
	{
		status:  200,
		method:  "POST",
		target:  "/bucket/a?uploadId=ID",
		headers: "X-Amz-Mp-Object-Size: 5",
		body: "<CompleteMultipartUpload><Part>" + "<PartNumber>1</PartNumber><ETag>" + md5Of("hello") +
			"</ETag></Part></CompleteMultipartUpload>",
	},
	{status: 204, method: "DELETE", target: "/bucket/a", headers: "If-Match: " + md5Of("hello")},
}

// FuzzPublic sends requests without a signature to a bucket in which everybody may do everything. None of
// them makes the server fail. Each header has a line, and ID in a target is an upload with one part.
//
//fuzz:strangers
func FuzzPublic(f *testing.F) {
	worlds := &reusedWorld{setUp: func(w *world) {
		w.setPolicy(everything, `{"Effect":"Deny","Principal":"*","Action":"s3:ListBucket","Resource":"*",
			"Condition":{"NumericGreaterThan":{"s3:max-keys":"5000"},"StringLike":{"aws:Referer":"*no*"}}}`,
			`{"Effect":"Deny","Principal":"*","Action":"s3:PutObject","Resource":"*","Condition":{
			"StringLike":{"s3:x-amz-copy-source":"no/*"},"StringEquals":{"s3:RequestObjectTag/k":"no"}}}`)
		w.enableObjectLock()
		w.put("a", "hello")
		w.createUpload("a")
		w.must(200, ask{method: "PUT", target: "/bucket/a?partNumber=1&" + lastUpload, body: "hello"})
	}}
	f.Cleanup(worlds.discard)
	send := func(t testing.TB, method, target, headers, body string) (resp *http.Response) {
		worlds.serve(t, func(w *world) *http.Request {
			r := w.request(ask{
				method:  "GET",
				target:  strings.Replace(target, "uploadId=ID", lastUpload, 1),
				key:     "-",
				body:    body,
				headers: strings.Split(headers, "\n"),
			})
			r.Method = method
			r.ContentLength = int64(len(body))
			r.TLS = &tls.ConnectionState{}
			return r
		}, func(_ *world, got *http.Response) { resp = got })
		return resp
	}
	for _, s := range publicSeeds {
		if resp := send(f, s.method, s.target, s.headers, s.body); resp.StatusCode != s.status {
			f.Errorf("%+v: %d %s", s, resp.StatusCode, text(resp))
		}
		f.Add(s.method, s.target, s.headers, s.body)
	}
	f.Fuzz(func(t *testing.T, method, target, headers, body string) {
		if resp := send(t, method, target, headers, body); broke(resp) {
			t.Errorf("%s %s: %d %s", method, target, resp.StatusCode, text(resp))
		}
	})
}

func all(t testing.TB, r io.Reader) string {
	t.Helper()
	b, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
