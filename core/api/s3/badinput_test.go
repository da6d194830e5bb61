package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/s3/auth"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// TestBadInput checks that invalid requests are rejected with a clear error code and cause no data loss.
func TestBadInput(t *testing.T) {
	long := strings.Repeat("k", 1025)
	upload := "uploadId=" + object.UploadID{15: 1}.String()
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
		{"key too long", 400, "KeyTooLongError", put("/bucket/" + long)},
		{"key not UTF-8", 400, "InvalidURI", put("/bucket/a%ff")},
		{"bad escape in path", 400, "InvalidURI", ask{method: "PUT", target: "/bucket/a%2", key: "-"}},
		{"bad escape in query", 400, "InvalidURI", ask{method: "PUT", target: "/bucket/a?x=%zz", key: "-"}},
		{"too many parameters", 400, "InvalidURI",
			ask{method: "GET", target: "/bucket?" + strings.Repeat("a&", 300)}},
		{"bucket name with capitals", 400, "InvalidBucketName", ask{method: "PUT", target: "/Bucket"}},
		{"bucket name too short", 400, "InvalidBucketName", ask{method: "PUT", target: "/ab"}},
		{"bucket name like an address", 400, "InvalidBucketName", ask{method: "PUT", target: "/1.2.3.4"}},
		{"bucket name with an escape", 400, "InvalidBucketName", ask{method: "PUT", target: "/a%2Fb/key"}},
		{"no bucket", 400, "InvalidBucketName", put("//key")},

		{"metadata too large", 400, "MetadataTooLarge",
			put("/bucket/a", "X-Amz-Meta-A: "+strings.Repeat("x", 2048))},
		{"kept headers too large", 400, "RequestHeaderSectionTooLarge",
			put("/bucket/a", "Cache-Control: "+strings.Repeat("x", 5000))},
		{"headers too large", 400, "RequestHeaderSectionTooLarge",
			put("/bucket/a", "Other: "+strings.Repeat("x", 33000))},

		{"condition on put", 412, "PreconditionFailed", put("/bucket/a", "If-None-Match: *")},
		{"condition on a missing object", 404, "NoSuchKey", put("/bucket/missing", "If-Match: *")},
		{"two conditions", 501, "NotImplemented", put("/bucket/a", "If-None-Match: *", "If-Match: *")},
		{"condition on an ETag that is not there", 501, "NotImplemented",
			put("/bucket/a", `If-None-Match: "x"`)},
		{"condition on a time", 501, "NotImplemented",
			put("/bucket/a", "If-Unmodified-Since: Mon, 02 Jan 2006 15:04:05 GMT")},
		{"condition on delete", 412, "PreconditionFailed",
			ask{method: "DELETE", target: "/bucket/a", headers: []string{"If-Match: x"}}},
		{"condition on complete", 412, "PreconditionFailed",
			ask{method: "POST", target: "/bucket/a?" + upload, headers: []string{"If-None-Match: *"},
				body: "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>x</ETag></Part>" +
					"</CompleteMultipartUpload>"}},
		{"encryption", 501, "NotImplemented", put("/bucket/a",
			"X-Amz-Server-Side-Encryption: aws:kms")},
		{"object lock", 400, "InvalidRequest", put("/bucket/a", "X-Amz-Object-Lock-Mode: GOVERNANCE")},
		{"malformed tags", 400, "InvalidTag", put("/bucket/a", "X-Amz-Tagging: a=%")},
		{"public acl", 400, "AccessControlListNotSupported", put("/bucket/a", "X-Amz-Acl: public-read")},
		{"grant", 400, "AccessControlListNotSupported", put("/bucket/a", "X-Amz-Grant-Read: id=1")},
		{"storage class", 400, "InvalidStorageClass", put("/bucket/a", "X-Amz-Storage-Class: OUTPOSTS")},
		{"session token", 400, "InvalidToken", put("/bucket/a", "X-Amz-Security-Token: x")},
		{"version of a get", 404, "NoSuchVersion", ask{method: "GET", target: "/bucket/a?versionId=x"}},
		{"version of a put", 400, "InvalidArgument", put("/bucket/a?versionId=null")},
		{"version of a delete", 404, "NoSuchVersion",
			ask{method: "DELETE", target: "/bucket/a?versionId=1"}},
		{"unknown sub-resource of a delete", 501, "NotImplemented",
			ask{method: "DELETE", target: "/bucket/a?annotations"}},
		{"unknown sub-resource of a put", 501, "NotImplemented", put("/bucket/a?annotations=")},
		{"acl of a delete", 405, "MethodNotAllowed", ask{method: "DELETE", target: "/bucket/a?acl"}},
		{"tags of a head", 405, "", ask{method: "HEAD", target: "/bucket/a?tagging"}},
		{"tags of no object", 404, "NoSuchKey", ask{method: "GET", target: "/bucket/b?tagging"}},
		{"tags of no version", 404, "NoSuchVersion",
			ask{method: "DELETE", target: "/bucket/a?tagging&versionId=1"}},
		{"two settings", 400, "InvalidArgument", ask{method: "GET", target: "/bucket?versioning&logging"}},
		{"setting with a strange parameter", 501, "NotImplemented",
			ask{method: "DELETE", target: "/bucket?tagging&force"}},
		{"setting cut off", 400, "MalformedXML",
			ask{method: "PUT", target: "/bucket?logging", body: "<BucketLoggingStatus>"}},
		{"setting too large", 400, "MaxMessageLengthExceeded",
			ask{method: "PUT", target: "/bucket?logging", body: strings.Repeat(" ", settingBodyMax+1)}},
		{"one of no configurations", 404, "NoSuchConfiguration",
			ask{method: "GET", target: "/bucket?metrics&id=all"}},
		{"no attributes", 400, "InvalidArgument", ask{method: "GET", target: "/bucket/a?attributes"}},
		{"unknown attribute", 400, "InvalidArgument", ask{method: "GET", target: "/bucket/a?attributes",
			headers: []string{"X-Amz-Object-Attributes: ETag,Color"}}},
		{"version marker without key", 400, "InvalidArgument",
			ask{method: "GET", target: "/bucket?versions&version-id-marker=null"}},
		{"consistency unknown", 400, "InvalidArgument",
			ask{method: "GET", target: "/bucket/a", headers: []string{"X-Granary-Consistency: strong"}}},
		{"two operations", 400, "InvalidArgument", ask{method: "GET", target: "/bucket?location&uploads"}},
		{"operation and acl", 400, "InvalidArgument",
			ask{method: "PUT", target: "/bucket/a?" + upload + "&partNumber=1&acl"}},
		{"no form", 412, "PreconditionFailed", ask{method: "POST", target: "/bucket"}},
		{"post on a key", 405, "MethodNotAllowed", ask{method: "POST", target: "/bucket/a"}},
		{"preflight that is none", 400, "BadRequest",
			ask{method: "OPTIONS", target: "/bucket/a", key: "-"}},
		{"preflight without rules", 403, "AccessForbidden", preflight("/bucket/a?uploads")},
		{"preflight of no bucket", 403, "AccessForbidden", preflight("/nowhere/a")},
		{"preflight of all buckets", 403, "AccessForbidden", preflight("/")},
		{"no rules to get", 404, "NoSuchCORSConfiguration", ask{method: "GET", target: "/bucket?cors"}},
		{"rules cut off", 400, "MalformedXML", putRules("<CORSRule>")},
		{"no rules", 400, "MalformedXML", putRules("")},
		{"rule of two wildcards", 400, "InvalidRequest",
			putRules(corsXML("https://*.*", "GET", ""))},
		{"rule with a method beyond S3's", 400, "InvalidRequest", putRules(corsXML("*", "PATCH", ""))},
		{"rule with a word for a time", 400, "InvalidRequest",
			putRules(corsXML("*", "GET", "<MaxAgeSeconds>soon</MaxAgeSeconds>"))},
		{"101 rules", 400, "InvalidRequest", putRules(strings.Repeat(corsXML("*", "GET", ""), 101))},
		{"rules too large", 400, "MaxMessageLengthExceeded",
			putRules(strings.Repeat(" ", corsBodyMax))},
		{"rules of an object", 405, "MethodNotAllowed", ask{method: "PUT", target: "/bucket/a?cors"}},
		{"parameter twice", 400, "InvalidArgument", ask{method: "GET", target: "/bucket?prefix=a&prefix=b"}},

		{"part 0", 400, "InvalidArgument", put("/bucket/a?partNumber=0&" + upload)},
		{"part 10001", 400, "InvalidArgument", put("/bucket/a?partNumber=10001&" + upload)},
		{"part word", 400, "InvalidArgument", put("/bucket/a?partNumber=one&" + upload)},
		{"part absent", 400, "InvalidArgument", put("/bucket/a?" + upload)},
		{"part without upload", 400, "InvalidArgument", put("/bucket/a?partNumber=1")},
		{"upload id of another form", 404, "NoSuchUpload", put("/bucket/a?partNumber=1&uploadId=abc")},
		{"upload id unknown", 404, "NoSuchUpload",
			put("/bucket/a?partNumber=1&uploadId=" + object.UploadID{1}.String())},
		{"part number of a get", 400, "InvalidArgument",
			ask{method: "GET", target: "/bucket/a?partNumber=0"}},
		{"part number and range", 400, "InvalidRequest",
			ask{method: "GET", target: "/bucket/a?partNumber=1", headers: []string{"Range: bytes=0-"}}},

		{"complete without parts", 400, "MalformedXML",
			ask{method: "POST", target: "/bucket/a?" + upload, body: doc("")}},
		{"complete with part 0", 400, "InvalidArgument",
			ask{method: "POST", target: "/bucket/a?" + upload, body: doc(part("0", "x"))}},
		{"complete without etag", 400, "MalformedXML",
			ask{method: "POST", target: "/bucket/a?" + upload, body: doc(part("1", ""))}},
		{"complete with another root", 400, "MalformedXML",
			ask{method: "POST", target: "/bucket/a?" + upload,
				body: "<Complete>" + part("1", "x") + "</Complete>"}},
		{"complete too large", 400, "MaxMessageLengthExceeded",
			ask{method: "POST", target: "/bucket/a?" + upload, body: strings.Repeat(" ", completeUploadBodyMax+1)}},
		{"complete with missing part", 400, "InvalidPart",
			ask{method: "POST", target: "/bucket/a?" + upload, body: doc(part("7", "x"))}},

		{"delete cut off", 400, "MalformedXML",
			ask{method: "POST", target: "/bucket?delete", body: "<Delete><Obj"}},
		{"delete empty", 400, "MalformedXML", ask{method: "POST", target: "/bucket?delete",
			body: "<Delete></Delete>"}},
		{"delete with a size", 501, "NotImplemented", ask{method: "POST", target: "/bucket?delete",
			body: "<Delete><Object><Key>a</Key><Size>1</Size></Object></Delete>"}},
		{"delete with 101 elements that nobody knows", 400, "MalformedXML", ask{method: "POST",
			target: "/bucket?delete", body: "<Delete><Object><Key>a</Key></Object>" + unknownElements(101) +
				"</Delete>"}},
		{"delete of 1001", 400, "MalformedXML", ask{method: "POST", target: "/bucket?delete",
			body: "<Delete>" + strings.Repeat("<Object><Key>a</Key></Object>", 1001) + "</Delete>"}},
		{"delete without digest", 400, "InvalidRequest",
			ask{method: "POST", target: "/bucket?delete", noSum: true,
				body: "<Delete><Object><Key>a</Key></Object></Delete>"}},
		{"delete with a wrong digest", 400, "BadDigest",
			ask{method: "POST", target: "/bucket?delete", noSum: true,
				headers: []string{"Content-Md5: 1B2M2Y8AsgTpgAmY7PhCfg=="},
				body:    "<Delete><Object><Key>a</Key></Object></Delete>"}},
		{"delete with two roots", 400, "MalformedXML", ask{method: "POST", target: "/bucket?delete",
			body: "<Delete><Object><Key>a</Key></Object></Delete><x/>"}},
		{"delete with a directive", 400, "MalformedXML", ask{method: "POST", target: "/bucket?delete",
			body: "<!DOCTYPE x><Delete><Object><Key>a</Key></Object></Delete>"}},

		{"md5 of another form", 400, "InvalidDigest", put("/bucket/a", "Content-Md5: xyz")},
		{"md5 mismatch", 400, "BadDigest", put("/bucket/a", "Content-Md5: 1B2M2Y8AsgTpgAmY7PhCfg==")},
		{"checksum mismatch", 400, "BadDigest", put("/bucket/a", "X-Amz-Checksum-Crc32: AAAAAA==")},
		{"checksum of another form", 400, "InvalidRequest", put("/bucket/a", "X-Amz-Checksum-Crc32: AAAAA")},
		{"two checksums", 400, "InvalidRequest",
			put("/bucket/a", "X-Amz-Checksum-Crc32: AAAAAA==", "X-Amz-Checksum-Crc32c: AAAAAA==")},
		{"checksum type", 400, "InvalidRequest", ask{method: "POST", target: "/bucket/a?uploads",
			headers: []string{"X-Amz-Checksum-Algorithm: SHA1", "X-Amz-Checksum-Type: FULL_OBJECT"}}},
		{"trailer mismatch", 400, "BadDigest", ask{method: "PUT", target: "/bucket/a", body: "data",
			chunks: auth.UnsignedTrailer, trailer: "x-amz-checksum-crc32:AAAAAA=="}},

		{"max-keys negative", 400, "InvalidArgument", ask{method: "GET", target: "/bucket?max-keys=-1"}},
		{"encoding unknown", 400, "InvalidArgument", ask{method: "GET", target: "/bucket?encoding-type=b64"}},
		{"list type 3", 400, "InvalidArgument", ask{method: "GET", target: "/bucket?list-type=3"}},
		{"empty token", 400, "InvalidArgument",
			ask{method: "GET", target: "/bucket?list-type=2&continuation-token="}},
		{"override with a line break", 400, "InvalidArgument",
			ask{method: "GET", target: "/bucket/a?response-content-type=a%0d%0aX:y"}},

		{"copy source without key", 400, "InvalidArgument", put("/bucket/a", "X-Amz-Copy-Source: bucket")},
		{"copy of a version", 404, "NoSuchVersion",
			put("/bucket/a", "X-Amz-Copy-Source: bucket/a?versionId=1")},
		{"copy with a bare question mark", 400, "InvalidArgument",
			put("/bucket/a", "X-Amz-Copy-Source: bucket/a?b")},
		{"copy from an access point", 400, "InvalidArgument",
			put("/bucket/a", "X-Amz-Copy-Source: arn:aws:s3:x:1:accesspoint/a/object/b")},
		{"copy from a strange bucket", 400, "InvalidBucketName",
			put("/bucket/a", "X-Amz-Copy-Source: No/key")},
		{"copy from no bucket", 404, "NoSuchBucket", put("/bucket/a", "X-Amz-Copy-Source: nowhere/key")},
		{"copy directive", 400, "InvalidArgument",
			put("/bucket/a", "X-Amz-Copy-Source: bucket/b", "X-Amz-Metadata-Directive: MERGE")},
		{"copy range open", 400, "InvalidArgument", put("/bucket/a?partNumber=1&"+upload,
			"X-Amz-Copy-Source: bucket/b", "X-Amz-Copy-Source-Range: bytes=1-")},
		{"metadata of a part", 400, "InvalidArgument",
			put("/bucket/a?partNumber=1&"+upload, "X-Amz-Meta-A: b")},
		{"owner differs", 403, "AccessDenied", put("/bucket/a", "X-Amz-Expected-Bucket-Owner: 123456789012")},
		{"region in a create", 400, "MalformedXML", ask{method: "PUT", target: "/bucket2", body: "<x/>"}},
		{"digest of a create", 400, "BadDigest", ask{method: "PUT", target: "/bucket2",
			headers: []string{"X-Amz-Checksum-Crc32: AAAAAQ=="}}},
		{"directory bucket", 501, "NotImplemented", ask{method: "PUT", target: "/bucket2",
			body: "<CreateBucketConfiguration><Bucket/></CreateBucketConfiguration>"}},

		{"unknown key", 403, "InvalidAccessKeyId",
			ask{method: "GET", target: "/bucket/a", key: "GKNOBODY", secret: "x"}},
		{"wrong secret", 403, "SignatureDoesNotMatch", ask{method: "GET", target: "/bucket/a", secret: "x"}},
		{"anonymous", 403, "AccessDenied", put2anonymous()},
		{"path changed after signing", 403, "SignatureDoesNotMatch",
			ask{method: "DELETE", target: "/bucket/b",
				tamper: func(r *http.Request) { r.RequestURI = "/bucket/a" }}},
		{"body changed", 400, "XAmzContentSHA256Mismatch",
			ask{method: "PUT", target: "/bucket/a", body: "data",
				wire: strings.NewReader("evil")}},
		{"body cut off", 400, "IncompleteBody", ask{method: "PUT", target: "/bucket/a", body: "data",
			wire: io.MultiReader(strings.NewReader("da"), errReader{io.ErrUnexpectedEOF})}},
		{"body short", 400, "IncompleteBody", ask{method: "PUT", target: "/bucket/a", body: "data",
			wire: strings.NewReader("dat")}},
		{"body too slow", 400, "RequestTimeout", ask{method: "PUT", target: "/bucket/a", body: "data",
			wire: errReader{slowError{}}}},
		{"connection lost", 400, "IncompleteBody", ask{method: "PUT", target: "/bucket/a", body: "data",
			wire: errReader{errors.New("reset by peer")}}},
		{"no length", 411, "MissingContentLength", ask{method: "PUT", target: "/bucket/a", body: "data",
			tamper: func(r *http.Request) { r.ContentLength = -1 }}},
		{"too large", 400, "EntityTooLarge", ask{method: "PUT", target: "/bucket/a", body: "data",
			tamper: func(r *http.Request) { r.ContentLength = object.PutMax + 1 }}},
		{"bad chunk signature", 403, "SignatureDoesNotMatch",
			ask{method: "PUT", target: "/bucket/a", body: "data",
				chunks: auth.SignedChunks, wire: strings.NewReader("4;chunk-signature=" + strings.Repeat("0", 64) +
					"\r\ndata\r\n0;chunk-signature=" + strings.Repeat("0", 64) + "\r\n\r\n")}},
		{"chunked body cut off", 400, "IncompleteBody", ask{method: "PUT", target: "/bucket/a", body: "data",
			chunks: auth.UnsignedTrailer, wire: strings.NewReader("4\r\nda")}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			w.put("a", "precious")
			w.store.CreateUpload(context.Background(), bucketID("bucket"), "a", nil, "", "", nil,
				object.UploadOptions{})
			w.refused(tt.status, tt.code, tt.ask)
			o, err := w.store.find(bucketID("bucket"), "a", "")
			if err != nil || string(o.data) != "precious" {
				t.Errorf("the object is gone or changed: %v, %v", o, err)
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
		{unknown, 503, "OutcomeUnknown", 503, "ServiceUnavailable", ""},
		{unsent, 503, "ServiceUnavailable", 503, "ServiceUnavailable", ""},
		{busy, 503, "SlowDown", 503, "SlowDown", ""},
		{full(1), 503, "OutcomeUnknown", 507, "InsufficientStorage", ""},
		{full(2), 507, "InsufficientStorage", 507, "InsufficientStorage", ""},
		{context.DeadlineExceeded, 503, "OutcomeUnknown", 503, "ServiceUnavailable", ""},
		{block.ErrDisk, 500, "InternalError", 500, "InternalError", "disk error"},
		{identity.ErrDenied, 403, "AccessDenied", 403, "AccessDenied", ""},
	}
	for _, tt := range tests {
		w := newWorld(t)
		w.store.fail = fmt.Errorf("put: %w", tt.err)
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
	w.store.fail = fmt.Errorf("put: %w", bucket.ErrWriteLocked)
	w.refused(503, "OutcomeUnknown", ask{method: "PUT", target: "/bucket/a", body: "x"})
	w.store.again = fmt.Errorf("bucket: %w", bucket.ErrNoSuchBucket)
	w.refused(404, "NoSuchBucket", ask{method: "PUT", target: "/bucket/a", body: "x"})
}

// TestGrants checks which operations each permission allows.
func TestGrants(t *testing.T) {
	u := "?uploadId=" + object.UploadID{15: 1}.String()
	asks := []struct {
		name             string
		ask              ask
		read, write, own int
	}{
		{"list buckets", ask{method: "GET", target: "/"}, 200, 200, 200},
		{"create", ask{method: "PUT", target: "/bucket3"}, 403, 403, 403},
		{"head bucket", ask{method: "HEAD", target: "/bucket"}, 200, 200, 200},
		{"location", ask{method: "GET", target: "/bucket?location"}, 200, 200, 200},
		{"list", ask{method: "GET", target: "/bucket"}, 200, 403, 403},
		{"list 2", ask{method: "GET", target: "/bucket?list-type=2"}, 200, 403, 403},
		{"uploads", ask{method: "GET", target: "/bucket?uploads"}, 403, 200, 403},
		{"parts", ask{method: "GET", target: "/bucket/a" + u}, 403, 200, 403},
		{"get", ask{method: "GET", target: "/bucket/a"}, 200, 403, 403},
		{"head", ask{method: "HEAD", target: "/bucket/a"}, 200, 403, 403},
		{"put", ask{method: "PUT", target: "/bucket/b"}, 403, 200, 403},
		{"delete", ask{method: "DELETE", target: "/bucket/b"}, 403, 204, 403},
		{"delete many", ask{method: "POST", target: "/bucket?delete",
			body: "<Delete><Object><Key>b</Key></Object></Delete>"}, 403, 200, 403},
		{"copy", ask{method: "PUT", target: "/bucket/b", headers: []string{"X-Amz-Copy-Source: bucket/a"}},
			403, 403, 403},
		{"create upload", ask{method: "POST", target: "/bucket/a?uploads"}, 403, 200, 403},
		{"part", ask{method: "PUT", target: "/bucket/a" + u + "&partNumber=1"}, 403, 200, 403},
		{"abort", ask{method: "DELETE", target: "/bucket/a" + u}, 403, 204, 403},
		{"delete bucket", ask{method: "DELETE", target: "/bucket"}, 403, 403, 409},
		{"get rules", ask{method: "GET", target: "/bucket?cors"}, 403, 403, 404},
		{"put rules", putRules(corsXML("*", "GET", "")), 403, 403, 200},
		{"get policy", ask{method: "GET", target: "/bucket?policy"}, 403, 403, 404},
		{"delete policy", ask{method: "DELETE", target: "/bucket?policy"}, 403, 403, 204},
		{"get block", ask{method: "GET", target: "/bucket?publicAccessBlock"}, 403, 403, 404},
		{"get list", ask{method: "GET", target: "/bucket?acl"}, 200, 200, 200},
		{"get object's list", ask{method: "GET", target: "/bucket/a?acl"}, 200, 200, 200},
		{"put list", ask{method: "PUT", target: "/bucket?acl&x-amz-acl=private"}, 403, 403, 200},
		{"put object's list", ask{method: "PUT", target: "/bucket/a?acl&x-amz-acl=private"}, 403, 200, 403},
		{"delete rules", ask{method: "DELETE", target: "/bucket?cors"}, 403, 403, 204},
		{"get site", ask{method: "GET", target: "/bucket?website"}, 403, 403, 404},
		{"put site", ask{method: "PUT", target: "/bucket?website", body: websiteXML}, 403, 403, 200},
		{"delete site", ask{method: "DELETE", target: "/bucket?website"}, 403, 403, 204},
	}
	for _, tt := range asks {
		tt.ask.key = guestKey
		for grant, want := range map[bucket.Grant]int{{Read: true}: tt.read, {Write: true}: tt.write,
			{Owner: true}: tt.own,
			{}:            403} {
			if (grant == bucket.Grant{}) && tt.ask.target == "/" {
				want = 200
			}
			w := newWorld(t)
			w.put("a", "x")
			w.store.CreateUpload(context.Background(), bucketID("bucket"), "a", nil, "", "", nil,
				object.UploadOptions{})
			w.grant(grant)
			if resp := w.do(tt.ask); resp.StatusCode != want {
				t.Errorf("%s with %+v: status %d, want %d: %s", tt.name, grant, resp.StatusCode, want, text(resp))
			}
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
