package s3_test

import (
	"crypto/md5"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"granary/core/api/s3/internal/request"
)

// customer returns the three headers of a customer's key, which begin with prefix.
func customer(prefix, secret string) []string {
	sum := md5.Sum([]byte(secret))
	return []string{prefix + "algorithm: AES256",
		prefix + "key: " + base64.StdEncoding.EncodeToString([]byte(secret)),
		prefix + "key-md5: " + base64.StdEncoding.EncodeToString(sum[:])}
}

const (
	ssecPrefix   = "x-amz-server-side-encryption-customer-"
	sourcePrefix = "x-amz-copy-source-server-side-encryption-customer-"
	alice        = "alice's key is of 32 bytes, too."
	bob          = "bob has a key of 32 bytes, alas."
)

// between returns what stands between two texts.
func between(s, from, to string) string {
	_, s, _ = strings.Cut(s, from)
	s, _, _ = strings.Cut(s, to)
	return s
}

// sha256Of returns a checksum as S3 shows it.
func sha256Of(s string) string {
	sum := sha256.Sum256([]byte(s))
	return base64.StdEncoding.EncodeToString(sum[:])
}

// byTLS makes a request one that came over TLS.
func byTLS(r *http.Request) { r.TLS = &tls.ConnectionState{} }

// TestCustomerKeyRefused checks S3's response to every invalid combination of SSE-C headers, object and
// connection.
//
// Source: "Specifying server-side encryption with customer-provided keys"; the messages are S3's.
func TestCustomerKeyRefused(t *testing.T) {
	w := newWorld(t)
	good := customer(ssecPrefix, alice)
	w.must(200, ask{method: "PUT", target: "/bucket/secret", body: "x", headers: good, tamper: byTLS})
	w.put("plain", "x")
	_, body := w.must(200, ask{method: "POST", target: "/bucket/up?uploads", headers: good, tamper: byTLS})
	id := between(body, "<UploadId>", "</UploadId>")
	put := ask{method: "PUT", target: "/bucket/k", body: "x", tamper: byTLS}
	get := ask{method: "GET", target: "/bucket/secret", tamper: byTLS}
	part := ask{method: "PUT", target: "/bucket/up?partNumber=1&uploadId=" + id, body: "x", tamper: byTLS}
	copied := ask{method: "PUT", target: "/bucket/copy", tamper: byTLS}
	for _, x := range []struct {
		name    string
		ask     ask
		headers []string
		status  int
		code    string
		says    string
	}{
		{
			name:    "no algorithm",
			ask:     put,
			headers: good[1:],
			status:  400,
			code:    "InvalidArgument",
			says:    "a valid encryption algorithm",
		},
		{
			name:    "other algorithm",
			ask:     put,
			headers: append([]string{ssecPrefix + "algorithm: aws:kms"}, good[1:]...),
			status:  400,
			code:    "InvalidEncryptionAlgorithmError",
			says:    "AES256",
		},
		{
			name:    "no key",
			ask:     put,
			headers: []string{good[0], good[2]},
			status:  400,
			code:    "InvalidArgument",
			says:    "an appropriate secret key",
		},
		{
			name:    "no MD5",
			ask:     put,
			headers: good[:2],
			status:  400,
			code:    "InvalidArgument",
			says:    "the client calculated MD5",
		},
		{
			name:    "short key",
			ask:     put,
			headers: customer(ssecPrefix, "short"),
			status:  400,
			code:    "InvalidArgument",
			says:    "invalid for the",
		},
		{
			name:    "another MD5",
			ask:     put,
			headers: append(good[:2:2], customer(ssecPrefix, bob)[2]),
			status:  400,
			code:    "InvalidArgument",
			says:    "did not match",
		},
		{name: "read without key", ask: get, status: 400, code: "InvalidRequest", says: "encrypted"},
		{
			name:    "read with another key",
			ask:     get,
			headers: customer(ssecPrefix, bob),
			status:  403,
			code:    "AccessDenied",
			says:    "used to encrypt the object",
		},
		{
			name:    "key for plain content",
			ask:     ask{method: "GET", target: "/bucket/plain", tamper: byTLS},
			headers: good,
			status:  400,
			code:    "InvalidRequest",
			says:    "not encrypted",
		},
		{name: "part without key", ask: part, status: 400, code: "InvalidRequest", says: "encrypted"},
		{
			name:    "part with another key",
			ask:     part,
			headers: customer(ssecPrefix, bob),
			status:  400,
			code:    "InvalidRequest",
			says:    "used to create the upload",
		},
		{
			name:    "copy without key",
			ask:     copied,
			headers: []string{"x-amz-copy-source: bucket/secret"},
			status:  400,
			code:    "InvalidRequest",
			says:    "encrypted",
		},
		{
			name: "copy with another key",
			ask:  copied,
			headers: append(customer(sourcePrefix, bob),
				"x-amz-copy-source: bucket/secret"),
			status: 403,
			code:   "AccessDenied",
			says:   "used to encrypt the object",
		},
		{
			name:    "without TLS",
			ask:     ask{method: "PUT", target: "/bucket/k", body: "x"},
			headers: good,
			status:  400,
			code:    "InvalidRequest",
			says:    "secure connection",
		},
	} {
		x.ask.headers = x.headers
		if text := w.refused(x.status, x.code, x.ask); !strings.Contains(text, x.says) {
			t.Errorf("%s: the answer does not say %q: %s", x.name, x.says, text)
		}
	}
	for _, line := range w.env.lines {
		if strings.Contains(line, good[1][len(ssecPrefix)+5:]) || strings.Contains(line, alice) {
			t.Errorf("the log tells a key: %s", line)
		}
	}
}

// TestCustomerKey checks that SSE-C objects support writes, HEAD, range reads and copies, that their ETags
// are not MD5 digests, and that their checksums are verified and returned.
func TestCustomerKey(t *testing.T) {
	w := newWorld(t)
	good := customer(ssecPrefix, alice)
	data := "the content of a secret object"
	sum := sha256Of(data)
	resp, _ := w.must(200, ask{
		method:  "PUT",
		target:  "/bucket/k",
		body:    data,
		tamper:  local,
		headers: append(good, "x-amz-checksum-sha256: "+sum),
	})
	if etag := request.UnquoteETag(resp.Header.Get("Etag")); etag == md5Of(data) || len(etag) != 32 {
		t.Errorf("ETag %s", etag)
	}
	w.refused(400, "BadDigest", ask{
		method:  "PUT",
		target:  "/bucket/k",
		body:    "other",
		tamper:  local,
		headers: append(good, "x-amz-checksum-sha256: "+sum),
	})
	for _, method := range []string{"GET", "HEAD"} {
		resp, _ := w.must(200, ask{
			method:  method,
			target:  "/bucket/k",
			tamper:  local,
			headers: append(good, "x-amz-checksum-mode: ENABLED"),
		})
		for name, want := range map[string]string{
			request.ObjectSSECHeaders.Algorithm: "AES256",
			request.ObjectSSECHeaders.KeyMD5:    good[2][len(ssecPrefix)+9:],
			"X-Amz-Checksum-Sha256":             sum,
			"Content-Length":                    fmt.Sprint(len(data)),
		} {
			if got := resp.Header.Get(name); got != want {
				t.Errorf("%s: %s is %q, want %q", method, name, got, want)
			}
		}
		w.must(206, ask{method: method, target: "/bucket/k?partNumber=1", tamper: local, headers: good})
	}
	if _, got := w.must(206, ask{
		method:  "GET",
		target:  "/bucket/k",
		tamper:  local,
		headers: append(good, "Range: bytes=4-10"),
	}); got != data[4:11] {
		t.Errorf("range is %q", got)
	}
	if resp := w.do(ask{method: "HEAD", target: "/bucket/k"}); resp.StatusCode != 400 {
		t.Errorf("HEAD without key: %d", resp.StatusCode)
	}
	w.must(200, ask{
		method: "PUT",
		target: "/bucket/k",
		tamper: local,
		headers: append(
			customer(sourcePrefix, alice), "x-amz-copy-source: bucket/k"),
	}) // onto itself, decrypted
	o := w.head("k")
	if o.Encrypted || o.ETag != md5Of(data) || o.Checksums[0].Value != sum {
		t.Errorf("the decrypted copy is %+v", o)
	}
}

// local makes a request one that never left the machine.
func local(r *http.Request) { r.RemoteAddr = "[::1]:4711" }

// TestCustomerKeyUpload checks that completing an SSE-C upload requires the key only if a checksum is sent.
func TestCustomerKeyUpload(t *testing.T) {
	w := newWorld(t)
	good := customer(ssecPrefix, alice)
	for _, x := range []struct {
		name    string
		headers []string
		sum     bool
	}{{name: "with key", headers: good, sum: true}, {name: "without"}} {
		_, body := w.must(200, ask{
			method:  "POST",
			target:  "/bucket/k?uploads",
			tamper:  local,
			headers: append(good, "x-amz-checksum-algorithm: SHA256"),
		})
		upload := "/bucket/k?uploadId=" + between(body, "<UploadId>", "</UploadId>")
		resp, _ := w.must(200, ask{
			method:  "PUT",
			target:  upload + "&partNumber=1",
			body:    "x",
			tamper:  local,
			headers: append(good, "x-amz-checksum-sha256: "+sha256Of("x")),
		})
		document := "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" +
			request.UnquoteETag(resp.Header.Get("Etag")) + "</ETag></Part></CompleteMultipartUpload>"
		_, body = w.must(200, ask{
			method:  "POST",
			target:  upload,
			body:    document,
			headers: x.headers,
			tamper:  local,
		})
		if strings.Contains(body, "<ChecksumSHA256>") != x.sum {
			t.Errorf("%s: %s", x.name, body)
		}
	}
}

// TestCustomerKeyForm checks that the fields of a POST form can carry an SSE-C key.
func TestCustomerKeyForm(t *testing.T) {
	w := newWorld(t)
	f := formAsk{file: "hello", fields: []string{"key=up/k"}}
	for _, field := range customer(ssecPrefix, alice) {
		f.fields = append(f.fields, strings.Replace(field, ": ", "=", 1))
	}
	r := w.form(f)
	r.TLS = &tls.ConnectionState{}
	if resp := w.serve(r); resp.StatusCode != 204 {
		t.Fatalf("%d %s", resp.StatusCode, text(resp))
	}
	o := w.head("up/k")
	if !o.Encrypted || o.ETag == md5Of("hello") {
		t.Errorf("stored: %+v", o)
	}
}
