package s3

import (
	"crypto/tls"
	"encoding/xml"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"granary/core/api/intake"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

//fuzz:strangers
func FuzzCopySource(f *testing.F) {
	for _, s := range []string{"bucket/key", "/bucket/a%20b//c", "bucket/a?versionId=1", "arn:aws:s3:::b",
		"%", "bucket/%ff"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, value string) {
		s, err := parseCopySource(value)
		if err != nil {
			return
		}
		if bucket.CheckName(s.bucket) != nil || s.key == "" || len(s.key) > object.KeyMax ||
			!utf8.ValidString(string(s.key)) {
			t.Fatalf("%q became %+v", value, s)
		}
		text := s.bucket + "/" + string(appendPercentEncoded(nil, string(s.key)))
		if s.version != "" {
			text += "?versionId=" + s.version
		}
		again, err := parseCopySource(text)
		if err != nil || again != s {
			t.Fatalf("%+v does not come back: %+v, %v", s, again, err)
		}
	})
}

//fuzz:strangers
func FuzzRange(f *testing.F) {
	for _, s := range []string{"bytes=0-1", "bytes=-5", "bytes=5-", "bytes=9223372036854775808-",
		"bytes=0-1,2-3", "x"} {
		f.Add(s, int64(10))
	}
	f.Fuzz(func(t *testing.T, value string, size int64) {
		if size < 0 {
			return
		}
		e, err := parseRange(value).resolveForSize(size)
		if err == nil && (e.off < 0 || e.length < 0 || e.off+e.length > size || e.partial && e.length == 0) {
			t.Fatalf("%q of %d bytes: %+v", value, size, e)
		}
	})
}

//fuzz:others
func FuzzDeleteXML(f *testing.F) {
	f.Add([]byte("<Delete><Quiet>true</Quiet><Object><Key>a</Key></Object></Delete>"))
	f.Add([]byte(`<?xml version="1.0"?>
		<Delete xmlns="x"><Object><Key>&#x61;</Key><VersionId/></Object></Delete>`))
	f.Add([]byte("<Delete><Object>"))
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := parseDeleteObjects(b)
		if err != nil {
			if f := toAPIError(err, true); f.status >= 500 && f.name != "NotImplemented" {
				t.Fatalf("%q: %v", b, err)
			}
			return
		}
		if len(l.objects) == 0 || len(l.objects) > object.DeleteMax {
			t.Fatalf("%d keys", len(l.objects))
		}
		var answer, d xmlWriter // d names the objects as a listing does
		l.writeResult(&answer, make([]deleteResult, len(l.objects)))
		if err := xml.Unmarshal(answer.b, new(struct{})); err != nil {
			t.Fatalf("the answer %q: %v", answer.b, err)
		}
		d.openRoot("Delete")
		for i, o := range l.objects {
			if !utf8.ValidString(o.key) {
				t.Fatalf("key %q", o.key)
			}
			d.open("Object")
			d.writeKey("Key", o.key)
			d.writeKeyIfNotEmpty("VersionId", o.version)
			d.close("Object")
			l.objects[i].etag = ""
		}
		d.close("Delete")
		again, err := parseDeleteObjects(d.b)
		if err != nil || !slices.Equal(again.objects, l.objects) {
			t.Fatalf("%q came back as %q: %v", l.objects, again.objects, err)
		}
	})
}

//fuzz:strangers
func FuzzCompleteXML(f *testing.F) {
	for _, part := range []string{"<PartNumber>1</PartNumber><ETag>&quot;x&quot;</ETag>",
		"<PartNumber>0</PartNumber>"} {
		f.Add([]byte("<CompleteMultipartUpload><Part>" + part + "</Part></CompleteMultipartUpload>"))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		parts, err := parseCompleteUpload(b)
		if err != nil {
			return
		}
		for _, p := range parts {
			if p.Number < 1 || p.Number > object.PartMax || p.ETag == "" {
				t.Fatalf("%+v", p)
			}
		}
	})
}

//fuzz:others
func FuzzCORSXML(f *testing.F) {
	f.Add([]byte("<CORSConfiguration><CORSRule><ID>a</ID><AllowedOrigin>https://*.example</AllowedOrigin>" +
		"<AllowedMethod>GET</AllowedMethod><AllowedHeader>*</AllowedHeader>" +
		"<ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>600</MaxAgeSeconds></CORSRule></CORSConfiguration>"))
	f.Add([]byte("<CORSConfiguration><CORSRule><MaxAgeSeconds>x</MaxAgeSeconds></CORSRule>" +
		"</CORSConfiguration>"))
	f.Fuzz(func(t *testing.T, b []byte) {
		rules, err := parseCORS(b)
		if err != nil {
			f := toAPIError(err, true)
			if f.status >= 500 && f.name != "NotImplemented" || len(f.clientMessage()) > 4096 {
				t.Fatalf("%q: %v", b, err)
			}
			return
		}
		if err := rules.Check(); err != nil {
			t.Fatalf("%q is let in: %v", b, err)
		}
		var d xmlWriter
		d.writeCORS(rules)
		again, err := parseCORS(d.b)
		if err != nil || !reflect.DeepEqual(rules, again) {
			t.Fatalf("%+v came back as %+v, %v", rules, again, err)
		}
	})
}

// smallDocuments are the XML documents that have no target of their own, each with a request that takes it.
var smallDocuments = []struct {
	target, seed string
	status       int  // of the seed
	read         bool // GET answers with a document that PUT takes
}{
	{"/bucket?acl", "<AccessControlPolicy><AccessControlList><Grant><Grantee><ID>" + adminKey +
		"</ID></Grantee><Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>",
		200, true},
	// The fake store refuses every change of a lock, after the document is parsed.
	{"/bucket/a?retention", "<Retention><Mode>GOVERNANCE</Mode>" +
		"<RetainUntilDate>2100-01-01T00:00:00Z</RetainUntilDate></Retention>", 403, false},
	{"/bucket/a?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>", 403, false},
	{"/bucket?object-lock", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>" +
		"<DefaultRetention><Mode>COMPLIANCE</Mode><Years>1</Years></DefaultRetention></Rule>" +
		"</ObjectLockConfiguration>", 200, true},
	{"/bucket?versioning", "<VersioningConfiguration><Status>Enabled</Status>" +
		"<MfaDelete>Disabled</MfaDelete></VersioningConfiguration>", 200, true},
	{"/bucket?publicAccessBlock", "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>" +
		"</PublicAccessBlockConfiguration>", 200, true},
	{"/bucket?requestPayment", `<RequestPaymentConfiguration xmlns="x"> <Payer>BucketOwner</Payer>` +
		"<!-- c --></RequestPaymentConfiguration>", 200, true},
	{"/other", "<CreateBucketConfiguration><LocationConstraint>" + region + "</LocationConstraint>" +
		"</CreateBucketConfiguration>", 200, false},
}

// FuzzDocuments: a refusal is short, and blames the client. A setting that is read and put again stays the
// same. Most parsers are part of their operation, so it sends requests.
//
//fuzz:strangers
func FuzzDocuments(f *testing.F) {
	w := newWorld(f)
	w.put("a", "hello")
	fresh := w.store.buckets["bucket"]
	fresh.ObjectLock = &bucket.ObjectLock{}
	put := func(target, body string) *http.Response {
		w.store.buckets = map[string]bucket.Bucket{"bucket": fresh}
		return w.do(ask{method: "PUT", target: target, body: body})
	}
	x := strings.Repeat("x", 5000) // the fuzzer seldom makes a text that long
	long := strings.NewReplacer(adminKey, x, "READ", x, region, x, "2100", x, "Enabled<", x+"<", "true", x)
	for i, d := range smallDocuments {
		if resp := put(d.target, d.seed); resp.StatusCode != d.status {
			f.Fatalf("%s: %d %s", d.target, resp.StatusCode, text(resp))
		}
		f.Add(uint8(i), d.seed)
		f.Add(uint8(i), long.Replace(d.seed))
	}
	f.Fuzz(func(t *testing.T, kind uint8, body string) {
		d := smallDocuments[int(kind)%len(smallDocuments)]
		resp := put(d.target, body)
		status, said := resp.StatusCode, text(resp)
		if broke(resp) || len(said) > 4096 {
			t.Fatalf("%s with %q: %d %s", d.target, body, status, said)
		}
		if status != http.StatusOK || !d.read {
			return
		}
		kept, written := w.store.buckets["bucket"], text(w.do(ask{method: "GET", target: d.target}))
		resp = put(d.target, written)
		if again := w.store.buckets["bucket"]; resp.StatusCode != status || !reflect.DeepEqual(kept, again) {
			t.Fatalf("%q is read as %q, which gives %+v: %s", body, written, again, text(resp))
		}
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
		r := httptest.NewRequest("GET", "http://x/", nil)
		r.Method, r.RequestURI, r.Host = method, target, host
		r.Body = io.NopCloser(strings.NewReader(""))
		if header != "" {
			r.Header.Set(header, "1")
		}
		c := &request{h: w.h, http: r, w: httptest.NewRecorder()}
		c.path, c.query = intake.RawPathAndQuery(r)
		if err := c.parseTarget(); err == nil && method != "OPTIONS" && c.selectOperation() == nil {
			if c.op == nil || c.op.method != method || c.op.at != c.at {
				t.Fatalf("%s %s: %+v", method, target, c.op)
			}
			if c.at != atService && bucket.CheckName(c.bucketName) != nil || c.at == atObject &&
				checkObjectKey(string(c.key)) != nil {
				t.Fatalf("%s: bucket %q, key %q", target, c.bucketName, c.key)
			}
			rule := headerIndex.find(http.CanonicalHeaderKey(header), c.opID)
			if err := c.checkHeadersAndParams(); err == nil && rule != nil && rule.rejectsValues([]string{"1"}) {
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
	return resp.StatusCode < 200 || resp.StatusCode >= 500 && resp.StatusCode != http.StatusNotImplemented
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
	f.Fuzz(func(t *testing.T, contentType, body string) {
		w := newWorld(t)
		r := w.request(ask{method: "POST", target: "/bucket", key: "-", body: body})
		r.Header.Set("Content-Type", contentType)
		if resp := w.serve(r); broke(resp) {
			t.Errorf("%q: %d %s", body, resp.StatusCode, text(resp))
		}
		for key := range w.store.objects[bucketID("bucket")] {
			if !strings.HasPrefix(string(key), "up/") {
				t.Errorf("%q stores %q", body, key)
			}
		}
	})
}

// publicSeeds have a request for each kind of header or body that needs no signature, and its status.
var publicSeeds = []struct {
	status                        int
	method, target, headers, body string
}{
	{206, "GET", "/bucket/a", "Range: bytes=1-2", ""},
	{206, "GET", "/bucket/a?partNumber=1", "If-Modified-Since: Sun, 06 Nov 1994 08:49:37 GMT", ""},
	{304, "GET", "/bucket/a", `If-None-Match: W/"x", ` + md5Of("hello") + "\nIf-Match: *", ""},
	{200, "GET", "/bucket/a?attributes", "X-Amz-Object-Attributes: ETag,ObjectParts\nX-Amz-Max-Parts: 1", ""},
	{200, "GET", "/bucket?list-type=2&prefix=a&delimiter=/&max-keys=1", "Referer: https://a.example/", ""},
	{200, "GET", "/bucket?versions&key-marker=a&encoding-type=url", "User-Agent: a", ""},
	{200, "GET", "/bucket/a?uploadId=ID&part-number-marker=0&max-parts=1", "", ""},
	{200, "PUT", "/bucket/b", "X-Amz-Meta-A: =?UTF-8?B?w7w=?=\nX-Amz-Tagging: k=v\nIf-None-Match: *", "hi"},
	{200, "PUT", "/bucket/b", strings.Join(customer(ssecPrefix, strings.Repeat("k", 32)), "\n"), "hello"},
	{200, "PUT", "/bucket/b", "X-Amz-Content-Sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER\n" +
		"X-Amz-Decoded-Content-Length: 5\nX-Amz-Trailer: x-amz-checksum-crc32\n" +
		"Content-Encoding: aws-chunked, gzip",
		"5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n\r\n"},
	{200, "PUT", "/bucket/b", "Content-Md5: XUFAKrxLKna5cZ2REBfFkg==\nX-Amz-Storage-Class: STANDARD",
		"hello"},
	{403, "PUT", "/bucket/b", headerLockMode + ": GOVERNANCE\n" + headerLockUntil +
		": 2100-01-01T00:00:00Z\n" + headerLegalHold + ": ON", "hello"},
	{200, "PUT", "/bucket/b", "X-Amz-Copy-Source: bucket/a\nX-Amz-Metadata-Directive: REPLACE\n" +
		"X-Amz-Copy-Source-If-Match: *", ""},
	{200, "PUT", "/bucket/a?uploadId=ID&partNumber=2", "X-Amz-Copy-Source: bucket/a\n" +
		"X-Amz-Copy-Source-Range: bytes=0-1", ""},
	{200, "POST", "/bucket/b?uploads", "X-Amz-Checksum-Algorithm: CRC32\nX-Amz-Checksum-Type: FULL_OBJECT",
		""},
	{200, "POST", "/bucket/a?uploadId=ID", "X-Amz-Mp-Object-Size: 5", "<CompleteMultipartUpload><Part>" +
		"<PartNumber>1</PartNumber><ETag>" + md5Of("hello") + "</ETag></Part></CompleteMultipartUpload>"},
	{204, "DELETE", "/bucket/a", "If-Match: " + md5Of("hello"), ""},
}

// FuzzPublic sends requests without a signature to a bucket in which everybody may do everything. None of
// them makes the server fail. Each header has a line, and ID in a target is an upload with one part.
//
//fuzz:strangers
func FuzzPublic(f *testing.F) {
	first := newWorld(f)
	first.setPolicy(everything, `{"Effect":"Deny","Principal":"*","Action":"s3:ListBucket","Resource":"*",
		"Condition":{"NumericGreaterThan":{"s3:max-keys":"5000"},"StringLike":{"aws:Referer":"*no*"}}}`,
		`{"Effect":"Deny","Principal":"*","Action":"s3:PutObject","Resource":"*","Condition":{
		"StringLike":{"s3:x-amz-copy-source":"no/*"},"StringEquals":{"s3:RequestObjectTag/k":"no"}}}`)
	send := func(t testing.TB, method, target, headers, body string) *http.Response {
		w := newWorld(t)
		b := w.store.buckets["bucket"]
		b.Policy, b.ObjectLock = first.store.buckets["bucket"].Policy, &bucket.ObjectLock{}
		w.store.buckets["bucket"] = b
		w.put("a", "hello")
		if strings.Contains(target, "=ID") {
			id, _ := w.store.CreateUpload(t.Context(), b.ID, "a", nil, "", "", nil, object.UploadOptions{})
			w.must(200, ask{method: "PUT", target: "/bucket/a?partNumber=1&uploadId=" + id.String(),
				body: "hello"})
			target = strings.Replace(target, "=ID", "="+id.String(), 1)
		}
		r := w.request(ask{method: "GET", target: target, key: "-", body: body,
			headers: strings.Split(headers, "\n")})
		r.Method, r.ContentLength, r.TLS = method, int64(len(body)), &tls.ConnectionState{}
		return w.serve(r)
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
