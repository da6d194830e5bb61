package s3_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"granary/core/api/s3/internal/s3xml"
	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/s3/auth"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// absentVersion is a well-formed version ID that no object has.
const absentVersion = "AAAAAAAAAAAAAAAAAAAAAA"

// TestBadInput checks that invalid requests are rejected with a clear error code and cause no data loss.
func TestBadInput(t *testing.T) {
	long := strings.Repeat("k", 1025)
	upload := lastUpload
	doc := func(parts string) string {
		return "<CompleteMultipartUpload>" + parts +
			"</CompleteMultipartUpload>"
	}
	part := func(n, etag string) string {
		return "<Part><PartNumber>" + n + "</PartNumber><ETag>" + etag + "</ETag></Part>"
	}
	put := func(target string, headers ...string) ask {
		return ask{method: "PUT", target: target, body: "data", headers: headers}
	}
	tests := []struct {
		name   string
		status int
		code   string
		ask    ask
	}{
		{name: "key too long", status: 400, code: "KeyTooLongError", ask: put("/bucket/" + long)},
		{name: "key not UTF-8", status: 400, code: "InvalidURI", ask: put("/bucket/a%ff")},
		{name: "bad escape in path", status: 400, code: "InvalidURI", ask: ask{method: "PUT", target: "/bucket/a%2",
			key: "-"}},
		{name: "bad escape in query", status: 400, code: "InvalidURI", ask: ask{method: "PUT",
			target: "/bucket/a?x=%zz", key: "-"}},
		{name: "too many parameters", status: 400, code: "InvalidURI",
			ask: ask{method: "GET", target: "/bucket?" + strings.Repeat("a&", 300)}},
		{name: "bucket name with capitals", status: 400, code: "InvalidBucketName", ask: ask{method: "PUT",
			target: "/Bucket"}},
		{name: "bucket name too short", status: 400, code: "InvalidBucketName", ask: ask{method: "PUT", target: "/ab"}},
		{name: "bucket name like an address", status: 400, code: "InvalidBucketName", ask: ask{method: "PUT",
			target: "/1.2.3.4"}},
		{name: "bucket name with an escape", status: 400, code: "InvalidBucketName", ask: ask{method: "PUT",
			target: "/a%2Fb/key"}},
		{name: "no bucket", status: 400, code: "InvalidBucketName", ask: put("//key")},

		{name: "metadata too large", status: 400, code: "MetadataTooLarge",
			ask: put("/bucket/a", "X-Amz-Meta-A: "+strings.Repeat("x", 2048))},
		{name: "header in Latin-1", status: 400, code: "InvalidArgument",
			ask: put("/bucket/a", "Content-Disposition: attachment; filename=caf\xe9")},
		{name: "metadata in Latin-1", status: 400, code: "InvalidArgument",
			ask: ask{method: "POST", target: "/bucket/a?uploads", headers: []string{"X-Amz-Meta-A: caf\xe9"}}},
		{name: "redirect of a copy in Latin-1", status: 400, code: "InvalidRedirectLocation",
			ask: ask{method: "PUT", target: "/bucket/a", headers: []string{"X-Amz-Copy-Source: bucket/here",
				"X-Amz-Website-Redirect-Location: /caf\xe9"}}},
		{name: "kept headers too large", status: 400, code: "RequestHeaderSectionTooLarge",
			ask: put("/bucket/a", "Cache-Control: "+strings.Repeat("x", 5000))},
		{name: "headers too large", status: 400, code: "RequestHeaderSectionTooLarge",
			ask: put("/bucket/a", "Other: "+strings.Repeat("x", 33000))},

		{name: "condition on put", status: 412, code: "PreconditionFailed", ask: put("/bucket/a", "If-None-Match: *")},
		{name: "condition on a missing object", status: 404, code: "NoSuchKey", ask: put("/bucket/missing",
			"If-Match: *")},
		{name: "two conditions", status: 501, code: "NotImplemented", ask: put("/bucket/a", "If-None-Match: *",
			"If-Match: *")},
		{name: "condition on an ETag that is not there", status: 501, code: "NotImplemented",
			ask: put("/bucket/a", `If-None-Match: "x"`)},
		{name: "condition on a time", status: 501, code: "NotImplemented",
			ask: put("/bucket/a", "If-Unmodified-Since: Mon, 02 Jan 2006 15:04:05 GMT")},
		{name: "condition on delete", status: 412, code: "PreconditionFailed",
			ask: ask{method: "DELETE", target: "/bucket/a", headers: []string{"If-Match: x"}}},
		{name: "condition on complete", status: 412, code: "PreconditionFailed",
			ask: ask{method: "POST", target: "/bucket/a?" + upload, headers: []string{"If-None-Match: *"},
				body: doc("<Part><PartNumber>2</PartNumber><ETag>" + md5Of("x") + "</ETag></Part>")}},
		{name: "encryption", status: 501, code: "NotImplemented", ask: put("/bucket/a",
			"X-Amz-Server-Side-Encryption: aws:kms")},
		{name: "object lock", status: 400, code: "InvalidRequest", ask: put("/bucket/a",
			"X-Amz-Object-Lock-Mode: GOVERNANCE")},
		{name: "malformed tags", status: 400, code: "InvalidTag", ask: put("/bucket/a", "X-Amz-Tagging: a=%")},
		{name: "public acl", status: 400, code: "AccessControlListNotSupported", ask: put("/bucket/a",
			"X-Amz-Acl: public-read")},
		{name: "grant", status: 400, code: "AccessControlListNotSupported", ask: put("/bucket/a",
			"X-Amz-Grant-Read: id=1")},
		{name: "storage class", status: 400, code: "InvalidStorageClass", ask: put("/bucket/a",
			"X-Amz-Storage-Class: OUTPOSTS")},
		{name: "session token", status: 400, code: "InvalidToken", ask: put("/bucket/a", "X-Amz-Security-Token: x")},
		{name: "version of a get", status: 404, code: "NoSuchVersion", ask: ask{method: "GET",
			target: "/bucket/a?versionId=" + absentVersion}},
		{name: "malformed version of a get", status: 400, code: "InvalidArgument", ask: ask{method: "GET",
			target: "/bucket/a?versionId=x"}},
		{name: "version of a put", status: 400, code: "InvalidArgument", ask: put("/bucket/a?versionId=null")},
		{name: "malformed version of a delete", status: 400, code: "InvalidArgument",
			ask: ask{method: "DELETE", target: "/bucket/a?versionId=1"}},
		{name: "unknown sub-resource of a delete", status: 501, code: "NotImplemented",
			ask: ask{method: "DELETE", target: "/bucket/a?annotations"}},
		{name: "unknown sub-resource of a put", status: 501, code: "NotImplemented",
			ask: put("/bucket/a?annotations=")},
		{name: "acl of a delete", status: 405, code: "MethodNotAllowed", ask: ask{method: "DELETE",
			target: "/bucket/a?acl"}},
		{name: "tags of a head", status: 405, ask: ask{method: "HEAD", target: "/bucket/a?tagging"}},
		{name: "tags of no object", status: 404, code: "NoSuchKey", ask: ask{method: "GET",
			target: "/bucket/b?tagging"}},
		{name: "tags of no version", status: 404, code: "NoSuchVersion",
			ask: ask{method: "DELETE", target: "/bucket/a?tagging&versionId=" + absentVersion}},
		{name: "two settings", status: 400, code: "InvalidArgument", ask: ask{method: "GET",
			target: "/bucket?versioning&logging"}},
		{name: "setting with a strange parameter", status: 501, code: "NotImplemented",
			ask: ask{method: "DELETE", target: "/bucket?tagging&force"}},
		{name: "setting cut off", status: 400, code: "MalformedXML",
			ask: ask{method: "PUT", target: "/bucket?logging", body: "<BucketLoggingStatus>"}},
		{name: "setting too large", status: 400, code: "MaxMessageLengthExceeded",
			ask: ask{method: "PUT", target: "/bucket?logging", body: strings.Repeat(" ", s3xml.SettingBodyMax+1)}},
		{name: "one of no configurations", status: 404, code: "NoSuchConfiguration",
			ask: ask{method: "GET", target: "/bucket?metrics&id=all"}},
		{name: "no attributes", status: 400, code: "InvalidArgument", ask: ask{method: "GET",
			target: "/bucket/a?attributes"}},
		{name: "unknown attribute", status: 400, code: "InvalidArgument", ask: ask{method: "GET",
			target: "/bucket/a?attributes", headers: []string{"X-Amz-Object-Attributes: ETag,Color"}}},
		{name: "version marker without key", status: 400, code: "InvalidArgument",
			ask: ask{method: "GET", target: "/bucket?versions&version-id-marker=null"}},
		{name: "consistency unknown", status: 400, code: "InvalidArgument",
			ask: ask{method: "GET", target: "/bucket/a", headers: []string{"X-Granary-Consistency: strong"}}},
		{name: "two operations", status: 400, code: "InvalidArgument", ask: ask{method: "GET",
			target: "/bucket?location&uploads"}},
		{name: "operation and acl", status: 400, code: "InvalidArgument",
			ask: ask{method: "PUT", target: "/bucket/a?" + upload + "&partNumber=1&acl"}},
		{name: "no form", status: 412, code: "PreconditionFailed", ask: ask{method: "POST", target: "/bucket"}},
		{name: "post on a key", status: 405, code: "MethodNotAllowed", ask: ask{method: "POST", target: "/bucket/a"}},
		{name: "preflight that is none", status: 400, code: "BadRequest",
			ask: ask{method: "OPTIONS", target: "/bucket/a", key: "-"}},
		{name: "preflight without rules", status: 403, code: "AccessForbidden", ask: preflight("/bucket/a?uploads")},
		{name: "preflight of no bucket", status: 403, code: "AccessForbidden", ask: preflight("/nowhere/a")},
		{name: "preflight of all buckets", status: 403, code: "AccessForbidden", ask: preflight("/")},
		{name: "no rules to get", status: 404, code: "NoSuchCORSConfiguration", ask: ask{method: "GET",
			target: "/bucket?cors"}},
		{name: "rules cut off", status: 400, code: "MalformedXML", ask: putRules("<CORSRule>")},
		{name: "no rules", status: 400, code: "MalformedXML", ask: putRules("")},
		{name: "rule of two wildcards", status: 400, code: "InvalidRequest",
			ask: putRules(corsXML("https://*.*", "GET", ""))},
		{name: "rule with a method beyond S3's", status: 400, code: "InvalidRequest",
			ask: putRules(corsXML("*", "PATCH", ""))},
		{name: "rule with a word for a time", status: 400, code: "InvalidRequest",
			ask: putRules(corsXML("*", "GET", "<MaxAgeSeconds>soon</MaxAgeSeconds>"))},
		{name: "101 rules", status: 400, code: "InvalidRequest", ask: putRules(strings.Repeat(corsXML("*", "GET", ""),
			101))},
		{name: "rules too large", status: 400, code: "MaxMessageLengthExceeded",
			ask: putRules(strings.Repeat(" ", corsBodyMax))},
		{name: "rules of an object", status: 405, code: "MethodNotAllowed", ask: ask{method: "PUT",
			target: "/bucket/a?cors"}},
		{name: "parameter twice", status: 400, code: "InvalidArgument", ask: ask{method: "GET",
			target: "/bucket?prefix=a&prefix=b"}},

		{name: "part 0", status: 400, code: "InvalidArgument", ask: put("/bucket/a?partNumber=0&" + upload)},
		{name: "part 10001", status: 400, code: "InvalidArgument", ask: put("/bucket/a?partNumber=10001&" + upload)},
		{name: "part word", status: 400, code: "InvalidArgument", ask: put("/bucket/a?partNumber=one&" + upload)},
		{name: "part absent", status: 400, code: "InvalidArgument", ask: put("/bucket/a?" + upload)},
		{name: "part without upload", status: 400, code: "InvalidArgument", ask: put("/bucket/a?partNumber=1")},
		{name: "upload id of another form", status: 404, code: "NoSuchUpload",
			ask: put("/bucket/a?partNumber=1&uploadId=abc")},
		{name: "upload id unknown", status: 404, code: "NoSuchUpload",
			ask: put("/bucket/a?partNumber=1&uploadId=" + object.UploadID{1}.String())},
		{name: "part number of a get", status: 400, code: "InvalidArgument",
			ask: ask{method: "GET", target: "/bucket/a?partNumber=0"}},
		{name: "part number and range", status: 400, code: "InvalidRequest",
			ask: ask{method: "GET", target: "/bucket/a?partNumber=1", headers: []string{"Range: bytes=0-"}}},

		{name: "complete without parts", status: 400, code: "MalformedXML",
			ask: ask{method: "POST", target: "/bucket/a?" + upload, body: doc("")}},
		{name: "complete with part 0", status: 400, code: "InvalidArgument",
			ask: ask{method: "POST", target: "/bucket/a?" + upload, body: doc(part("0", "x"))}},
		{name: "complete without etag", status: 400, code: "MalformedXML",
			ask: ask{method: "POST", target: "/bucket/a?" + upload, body: doc(part("1", ""))}},
		{name: "complete with another root", status: 400, code: "MalformedXML",
			ask: ask{method: "POST", target: "/bucket/a?" + upload,
				body: "<Complete>" + part("1", "x") + "</Complete>"}},
		{name: "complete too large", status: 400, code: "MaxMessageLengthExceeded",
			ask: ask{method: "POST", target: "/bucket/a?" + upload, body: strings.Repeat(" ", completeUploadBodyMax+
				1)}},
		{name: "complete with missing part", status: 400, code: "InvalidPart",
			ask: ask{method: "POST", target: "/bucket/a?" + upload, body: doc(part("7", "x"))}},

		{name: "delete cut off", status: 400, code: "MalformedXML",
			ask: ask{method: "POST", target: "/bucket?delete", body: "<Delete><Obj"}},
		{name: "delete empty", status: 400, code: "MalformedXML", ask: ask{method: "POST", target: "/bucket?delete",
			body: "<Delete></Delete>"}},
		{name: "delete with a size", status: 501, code: "NotImplemented", ask: ask{method: "POST",
			target: "/bucket?delete", body: "<Delete><Object><Key>a</Key><Size>1</Size></Object></Delete>"}},
		{name: "delete with 101 elements that nobody knows", status: 400, code: "MalformedXML", ask: ask{method: "POST",
			target: "/bucket?delete", body: "<Delete><Object><Key>a</Key></Object>" + unknownElements(101) +
				"</Delete>"}},
		{name: "delete of 1001", status: 400, code: "MalformedXML", ask: ask{method: "POST", target: "/bucket?delete",
			body: "<Delete>" + strings.Repeat("<Object><Key>a</Key></Object>", 1001) + "</Delete>"}},
		{name: "delete without digest", status: 400, code: "InvalidRequest",
			ask: ask{method: "POST", target: "/bucket?delete", noSum: true,
				body: "<Delete><Object><Key>a</Key></Object></Delete>"}},
		{name: "delete with a wrong digest", status: 400, code: "BadDigest",
			ask: ask{method: "POST", target: "/bucket?delete", noSum: true,
				headers: []string{"Content-Md5: 1B2M2Y8AsgTpgAmY7PhCfg=="},
				body:    "<Delete><Object><Key>a</Key></Object></Delete>"}},
		{name: "delete with two roots", status: 400, code: "MalformedXML", ask: ask{method: "POST",
			target: "/bucket?delete", body: "<Delete><Object><Key>a</Key></Object></Delete><x/>"}},
		{name: "delete with a directive", status: 400, code: "MalformedXML", ask: ask{method: "POST",
			target: "/bucket?delete", body: "<!DOCTYPE x><Delete><Object><Key>a</Key></Object></Delete>"}},

		{name: "md5 of another form", status: 400, code: "InvalidDigest", ask: put("/bucket/a", "Content-Md5: xyz")},
		{name: "md5 mismatch", status: 400, code: "BadDigest", ask: put("/bucket/a",
			"Content-Md5: 1B2M2Y8AsgTpgAmY7PhCfg==")},
		{name: "checksum mismatch", status: 400, code: "BadDigest", ask: put("/bucket/a",
			"X-Amz-Checksum-Crc32: AAAAAA==")},
		{name: "checksum of another form", status: 400, code: "InvalidRequest", ask: put("/bucket/a",
			"X-Amz-Checksum-Crc32: AAAAA")},
		{name: "two checksums", status: 400, code: "InvalidRequest",
			ask: put("/bucket/a", "X-Amz-Checksum-Crc32: AAAAAA==", "X-Amz-Checksum-Crc32c: AAAAAA==")},
		{name: "checksum type", status: 400, code: "InvalidRequest", ask: ask{method: "POST",
			target: "/bucket/a?uploads", headers: []string{"X-Amz-Checksum-Algorithm: SHA1",
				"X-Amz-Checksum-Type: FULL_OBJECT"}}},
		{name: "trailer mismatch", status: 400, code: "BadDigest", ask: ask{method: "PUT", target: "/bucket/a",
			body: "data", chunks: auth.UnsignedTrailer, trailer: "x-amz-checksum-crc32:AAAAAA=="}},

		{name: "max-keys negative", status: 400, code: "InvalidArgument", ask: ask{method: "GET",
			target: "/bucket?max-keys=-1"}},
		{name: "encoding unknown", status: 400, code: "InvalidArgument", ask: ask{method: "GET",
			target: "/bucket?encoding-type=b64"}},
		{name: "list type 3", status: 400, code: "InvalidArgument", ask: ask{method: "GET",
			target: "/bucket?list-type=3"}},
		{name: "empty token", status: 400, code: "InvalidArgument",
			ask: ask{method: "GET", target: "/bucket?list-type=2&continuation-token="}},
		{name: "override with a line break", status: 400, code: "InvalidArgument",
			ask: ask{method: "GET", target: "/bucket/a?response-content-type=a%0d%0aX:y"}},

		{name: "copy source without key", status: 400, code: "InvalidArgument", ask: put("/bucket/a",
			"X-Amz-Copy-Source: bucket")},
		{name: "copy of a version", status: 404, code: "NoSuchVersion",
			ask: put("/bucket/a", "X-Amz-Copy-Source: bucket/a?versionId="+absentVersion)},
		{name: "copy with a bare question mark", status: 400, code: "InvalidArgument",
			ask: put("/bucket/a", "X-Amz-Copy-Source: bucket/a?b")},
		{name: "copy from an access point", status: 400, code: "InvalidArgument",
			ask: put("/bucket/a", "X-Amz-Copy-Source: arn:aws:s3:x:1:accesspoint/a/object/b")},
		{name: "copy from a strange bucket", status: 400, code: "InvalidBucketName",
			ask: put("/bucket/a", "X-Amz-Copy-Source: No/key")},
		{name: "copy from no bucket", status: 404, code: "NoSuchBucket", ask: put("/bucket/a",
			"X-Amz-Copy-Source: nowhere/key")},
		{name: "copy directive", status: 400, code: "InvalidArgument",
			ask: put("/bucket/a", "X-Amz-Copy-Source: bucket/b", "X-Amz-Metadata-Directive: MERGE")},
		{name: "copy range open", status: 400, code: "InvalidArgument", ask: put("/bucket/a?partNumber=1&"+upload,
			"X-Amz-Copy-Source: bucket/b", "X-Amz-Copy-Source-Range: bytes=1-")},
		{name: "metadata of a part", status: 400, code: "InvalidArgument",
			ask: put("/bucket/a?partNumber=1&"+upload, "X-Amz-Meta-A: b")},
		{name: "owner differs", status: 403, code: "AccessDenied", ask: put("/bucket/a",
			"X-Amz-Expected-Bucket-Owner: 123456789012")},
		{name: "region in a create", status: 400, code: "MalformedXML", ask: ask{method: "PUT", target: "/bucket2",
			body: "<x/>"}},
		{name: "digest of a create", status: 400, code: "BadDigest", ask: ask{method: "PUT", target: "/bucket2",
			headers: []string{"X-Amz-Checksum-Crc32: AAAAAQ=="}}},
		{name: "directory bucket", status: 501, code: "NotImplemented", ask: ask{method: "PUT", target: "/bucket2",
			body: "<CreateBucketConfiguration><Bucket/></CreateBucketConfiguration>"}},

		{name: "unknown key", status: 403, code: "InvalidAccessKeyId",
			ask: ask{method: "GET", target: "/bucket/a", key: "GKNOBODY", secret: "x"}},
		{name: "wrong secret", status: 403, code: "SignatureDoesNotMatch", ask: ask{method: "GET",
			target: "/bucket/a", secret: "x"}},
		{name: "anonymous", status: 403, code: "AccessDenied", ask: put2anonymous()},
		{name: "path changed after signing", status: 403, code: "SignatureDoesNotMatch",
			ask: ask{method: "DELETE", target: "/bucket/b",
				tamper: func(r *http.Request) { r.RequestURI = "/bucket/a" }}},
		{name: "body changed", status: 400, code: "XAmzContentSHA256Mismatch",
			ask: ask{method: "PUT", target: "/bucket/a", body: "data",
				wire: strings.NewReader("evil")}},
		{name: "body cut off", status: 400, code: "IncompleteBody", ask: ask{method: "PUT", target: "/bucket/a",
			body: "data", wire: io.MultiReader(strings.NewReader("da"), errReader{io.ErrUnexpectedEOF})}},
		{name: "body short", status: 400, code: "IncompleteBody", ask: ask{method: "PUT", target: "/bucket/a",
			body: "data", wire: strings.NewReader("dat")}},
		{name: "body too slow", status: 400, code: "RequestTimeout", ask: ask{method: "PUT", target: "/bucket/a",
			body: "data", wire: errReader{slowError{}}}},
		{name: "connection lost", status: 400, code: "IncompleteBody", ask: ask{method: "PUT", target: "/bucket/a",
			body: "data", wire: errReader{errors.New("reset by peer")}}},
		{name: "no length", status: 411, code: "MissingContentLength", ask: ask{method: "PUT", target: "/bucket/a",
			body: "data", tamper: func(r *http.Request) { r.ContentLength = -1 }}},
		{name: "too large", status: 400, code: "EntityTooLarge", ask: ask{method: "PUT", target: "/bucket/a",
			body: "data", tamper: func(r *http.Request) { r.ContentLength = object.PutMax + 1 }}},
		{name: "bad chunk signature", status: 403, code: "SignatureDoesNotMatch",
			ask: ask{method: "PUT", target: "/bucket/a", body: "data",
				chunks: auth.SignedChunks, wire: strings.NewReader("4;chunk-signature=" + strings.Repeat("0", 64) +
					"\r\ndata\r\n0;chunk-signature=" + strings.Repeat("0", 64) + "\r\n\r\n")}},
		{name: "chunked body cut off", status: 400, code: "IncompleteBody", ask: ask{method: "PUT",
			target: "/bucket/a", body: "data", chunks: auth.UnsignedTrailer, wire: strings.NewReader("4\r\nda")}},
	}
	worlds := &reusedWorld{setUp: func(w *world) {
		w.put("a", "precious")
		w.createUpload("a")
		w.must(200, ask{method: "PUT", target: "/bucket/a?partNumber=2&" + upload, body: "x"})
	}}
	defer worlds.discard()
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := worlds.get(t)
			w.refused(tt.status, tt.code, tt.ask)
			if got := w.content("a"); got != "precious" {
				t.Errorf("the object has changed: %q", got)
			}
			want := 1
			if tt.status == 404 { // an answer, and no failure
				want = 0
			}
			if len(w.env.lines) != want {
				t.Errorf("%d log lines, want %d: %q", len(w.env.lines), want, w.env.lines)
			}
		})
	}
}

func preflight(target string) ask {
	return ask{method: "OPTIONS", target: target, key: "-",
		headers: []string{"Origin: https://a.example", "Access-Control-Request-Method: GET"}}
}

func putRules(rules string) ask {
	return ask{method: "PUT", target: "/bucket?cors",
		body: "<CORSConfiguration>" + rules + "</CORSConfiguration>"}
}

func corsXML(origin, method, more string) string {
	return "<CORSRule><AllowedOrigin>" + origin + "</AllowedOrigin><AllowedMethod>" + method +
		"</AllowedMethod>" + more + "</CORSRule>"
}

func put2anonymous() ask { return ask{method: "PUT", target: "/bucket/a", body: "data", key: "-"} }

type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

type slowError struct{}

func (slowError) Error() string { return "i/o timeout" }

func (slowError) Timeout() bool { return true }

// TestRequestTimeSkew checks requests whose time differs from the server's.
func TestRequestTimeSkew(t *testing.T) {
	for _, d := range []time.Duration{20 * time.Minute, -20 * time.Minute} {
		w := newWorld(t)
		r := w.request(ask{method: "GET", target: "/bucket"})
		w.env.wall = w.env.wall.Add(d)
		if resp := w.serve(r); resp.StatusCode != 403 || errorCode(text(resp)) != "RequestTimeTooSkewed" {
			t.Errorf("clock off by %v: %d", d, resp.StatusCode)
		}
	}
}

// TestErrorMapping checks the S3 error code for each error from the lower layers.
func TestErrorMapping(t *testing.T) {
	unknown := &quorum.Error{Op: "write", Subject: "x", Need: 2, Of: 3, Got: 1, Unknown: true}
	unsent := &quorum.Error{Op: "write", Subject: "x", Need: 2, Of: 3, Got: 1}
	busy := &quorum.Error{Op: "write", Need: 2, Of: 3,
		Causes: []quorum.ReplicaCause{{Node: "a", Err: rpc.ErrOverloaded}}}
	full := func(n int) error { // of three replicas, one of which has stored it
		other := []error{rpc.ErrUnsent, block.ErrDiskFull}[n-1]
		return &quorum.Error{Op: "write", Need: 2, Of: 3, Got: 1, Unknown: true,
			Causes: []quorum.ReplicaCause{{Node: "a", Err: block.ErrDiskFull}, {Node: "b", Err: other}}}
	}
	tests := []struct {
		err    error
		put    int
		code   string
		get    int
		getTo  string
		unlike string
	}{
		{err: unknown, put: 503, code: "OutcomeUnknown", get: 503, getTo: "ServiceUnavailable"},
		{err: unsent, put: 503, code: "ServiceUnavailable", get: 503, getTo: "ServiceUnavailable"},
		{err: busy, put: 503, code: "SlowDown", get: 503, getTo: "SlowDown"},
		{err: full(1), put: 503, code: "OutcomeUnknown", get: 507, getTo: "InsufficientStorage"},
		{err: full(2), put: 507, code: "InsufficientStorage", get: 507, getTo: "InsufficientStorage"},
		{err: context.DeadlineExceeded, put: 503, code: "OutcomeUnknown", get: 503, getTo: "ServiceUnavailable"},
		{err: block.ErrDisk, put: 500, code: "InternalError", get: 500, getTo: "InternalError", unlike: "disk error"},
		{err: identity.ErrDenied, put: 403, code: "AccessDenied", get: 403, getTo: "AccessDenied"},
	}
	for _, tt := range tests {
		w := newWorld(t)
		w.objects.fail = fmt.Errorf("put: %w", tt.err)
		body := w.refused(tt.put, tt.code, ask{method: "PUT", target: "/bucket/a", body: "x"})
		w.refused(tt.get, tt.getTo, ask{method: "GET", target: "/bucket/a"})
		resp := w.do(ask{method: "GET", target: "/bucket/a"})
		if (resp.Header.Get("Retry-After") != "") != (tt.get == 503) {
			t.Errorf("%v: Retry-After %q", tt.err, resp.Header.Get("Retry-After"))
		}
		if tt.unlike != "" && strings.Contains(body, tt.unlike) {
			t.Errorf("the client is told of the inside: %s", body)
		}
	}
}

// TestClosedBucket checks that the response to a write rejected by a closed bucket reflects the current state
// of the bucket's name.
func TestClosedBucket(t *testing.T) {
	w := newWorld(t)
	w.objects.fail = fmt.Errorf("put: %w", bucket.ErrWriteLocked)
	w.refused(503, "OutcomeUnknown", ask{method: "PUT", target: "/bucket/a", body: "x"})

	w.objects.fail = nil
	deleteBucket := sync.OnceFunc(func() { w.withBucket(w.buckets.Delete) })
	w.refused(404, "NoSuchBucket", ask{method: "PUT", target: "/bucket/a", body: "x",
		wire: late{strings.NewReader("x"), deleteBucket}})
}

// unconfirmedBuckets cannot reach a quorum to look up a bucket's name again.
type unconfirmedBuckets struct{ *bucket.Store }

func (unconfirmedBuckets) ConfirmExists(context.Context, bucket.Bucket) error {
	return quorum.ErrUnavailable
}

// Other replicas may have stored a write that a closed bucket has rejected, even if its name cannot be looked up.
func TestClosedBucketWithoutQuorum(t *testing.T) {
	w := newWorld(t)
	w.config.Buckets = unconfirmedBuckets{w.host.Node.Buckets()}
	w.restart()
	w.objects.fail = fmt.Errorf("put: %w", bucket.ErrWriteLocked)
	w.refused(503, "OutcomeUnknown", ask{method: "PUT", target: "/bucket/a", body: "x"})
}

// TestGrants checks which operations each permission allows.
func TestGrants(t *testing.T) {
	u := "?" + lastUpload
	asks := []struct {
		name             string
		ask              ask
		read, write, own int
	}{
		{name: "list buckets", ask: ask{method: "GET", target: "/"}, read: 200, write: 200, own: 200},
		{name: "create", ask: ask{method: "PUT", target: "/bucket3"}, read: 403, write: 403, own: 403},
		{name: "head bucket", ask: ask{method: "HEAD", target: "/bucket"}, read: 200, write: 200, own: 200},
		{name: "location", ask: ask{method: "GET", target: "/bucket?location"}, read: 200, write: 200, own: 200},
		{name: "list", ask: ask{method: "GET", target: "/bucket"}, read: 200, write: 403, own: 403},
		{name: "list 2", ask: ask{method: "GET", target: "/bucket?list-type=2"}, read: 200, write: 403, own: 403},
		{name: "uploads", ask: ask{method: "GET", target: "/bucket?uploads"}, read: 403, write: 200, own: 403},
		{name: "parts", ask: ask{method: "GET", target: "/bucket/a" + u}, read: 403, write: 200, own: 403},
		{name: "get", ask: ask{method: "GET", target: "/bucket/a"}, read: 200, write: 403, own: 403},
		{name: "head", ask: ask{method: "HEAD", target: "/bucket/a"}, read: 200, write: 403, own: 403},
		{name: "put", ask: ask{method: "PUT", target: "/bucket/b"}, read: 403, write: 200, own: 403},
		{name: "delete", ask: ask{method: "DELETE", target: "/bucket/b"}, read: 403, write: 204, own: 403},
		{name: "delete many", ask: ask{method: "POST", target: "/bucket?delete",
			body: "<Delete><Object><Key>b</Key></Object></Delete>"}, read: 403, write: 200, own: 403},
		{name: "copy", ask: ask{method: "PUT", target: "/bucket/b", headers: []string{"X-Amz-Copy-Source: bucket/a"}},
			read: 403, write: 403, own: 403},
		{name: "create upload", ask: ask{method: "POST", target: "/bucket/a?uploads"}, read: 403, write: 200, own: 403},
		{name: "part", ask: ask{method: "PUT", target: "/bucket/a" + u + "&partNumber=1"}, read: 403, write: 200,
			own: 403},
		{name: "abort", ask: ask{method: "DELETE", target: "/bucket/a" + u}, read: 403, write: 204, own: 403},
		{name: "delete bucket", ask: ask{method: "DELETE", target: "/bucket"}, read: 403, write: 403, own: 409},
		{name: "get rules", ask: ask{method: "GET", target: "/bucket?cors"}, read: 403, write: 403, own: 404},
		{name: "put rules", ask: putRules(corsXML("*", "GET", "")), read: 403, write: 403, own: 200},
		{name: "get policy", ask: ask{method: "GET", target: "/bucket?policy"}, read: 403, write: 403, own: 404},
		{name: "delete policy", ask: ask{method: "DELETE", target: "/bucket?policy"}, read: 403, write: 403, own: 204},
		{name: "get block", ask: ask{method: "GET", target: "/bucket?publicAccessBlock"}, read: 403, write: 403,
			own: 404},
		{name: "get list", ask: ask{method: "GET", target: "/bucket?acl"}, read: 200, write: 200, own: 200},
		{name: "get object's list", ask: ask{method: "GET", target: "/bucket/a?acl"}, read: 200, write: 200, own: 200},
		{name: "put list", ask: ask{method: "PUT", target: "/bucket?acl&x-amz-acl=private"}, read: 403, write: 403,
			own: 200},
		{name: "put object's list", ask: ask{method: "PUT", target: "/bucket/a?acl&x-amz-acl=private"}, read: 403,
			write: 200, own: 403},
		{name: "delete rules", ask: ask{method: "DELETE", target: "/bucket?cors"}, read: 403, write: 403, own: 204},
		{name: "get site", ask: ask{method: "GET", target: "/bucket?website"}, read: 403, write: 403, own: 404},
		{name: "put site", ask: ask{method: "PUT", target: "/bucket?website", body: websiteXML}, read: 403,
			write: 403, own: 200},
		{name: "delete site", ask: ask{method: "DELETE", target: "/bucket?website"}, read: 403, write: 403, own: 204},
	}
	worlds := &reusedWorld{setUp: func(w *world) {
		w.put("a", "x")
		w.createUpload("a")
	}}
	defer worlds.discard()
	for _, tt := range asks {
		tt.ask.key = guestKey
		for grant, want := range map[bucket.Grant]int{{Read: true}: tt.read, {Write: true}: tt.write,
			{Owner: true}: tt.own,
			{}:            403} {
			if (grant == bucket.Grant{}) && tt.ask.target == "/" {
				want = 200
			}
			worlds.get(t).grant(grant)
			worlds.serve(t, tt.ask.build, func(_ *world, resp *http.Response) {
				if resp.StatusCode != want {
					t.Errorf("%s with %+v: status %d, want %d: %s", tt.name, grant, resp.StatusCode, want, text(resp))
				}
			})
		}
	}
}

// TestStepOrder checks the order of the request steps: an error in an earlier step hides errors in later
// steps.
func TestStepOrder(t *testing.T) {
	w := newWorld(t)
	w.ready = errors.New("waiting")
	w.refused(503, "ServiceUnavailable", ask{method: "PUT", target: "/Bad", key: "-"})
	w.ready = nil
	w.refused(400, "InvalidBucketName", ask{method: "PUT", target: "/Bad?x-amz-acl=public", key: "-"})
	w.refused(400, "InvalidArgument",
		ask{method: "PUT", target: "/nowhere/a?x-amz-grant-all=x", key: "-"})
	w.refused(403, "AccessDenied", ask{method: "PUT", target: "/nowhere/a", key: "-"})
	w.refused(404, "NoSuchBucket", ask{method: "PUT", target: "/nowhere/a", key: guestKey})
	w.refused(403, "AccessDenied", ask{method: "PUT", target: "/bucket/a?partNumber=0&uploadId=x",
		key: guestKey})
}

// unknownElements returns n empty elements with different names.
func unknownElements(n int) (text string) {
	for i := range n {
		text += fmt.Sprintf("<X%d/>", i)
	}
	return text
}
