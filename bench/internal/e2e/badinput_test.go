package e2e

import (
	"bufio"
	"encoding/xml"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
)

const badBucket = "bad-input"

// victimContent is the content of an object that no invalid request may modify.
var victimContent = content.Content{ID: 50, Size: 20_000}

const victimKey = "victim"

// invalidRequestCase is an invalid request and the error that it must produce.
type invalidRequestCase struct {
	name       string
	beforeSign func(r *rawRequest) // modifies a five-byte PUT to the victim object before it is signed
	afterSign  func(r *rawRequest) // modifies the request after it is signed
	wantCode   string              // expected S3 error code; empty if the response has none
	wantStatus int                 // expected HTTP status
}

// checkInvalidRequests sends invalid requests over a raw connection, checks the error responses, and verifies that
// the victim object is unchanged.
func checkInvalidRequests(t *proctest.T, c *cluster.Cluster) {
	client := t.Get(c.S3Client(0))
	makeBucket(t, client, badBucket)
	putObject(t, client, badBucket, victimKey, victimContent)

	valid := newVictimPut(c)
	valid.path += "2"
	valid.sign()
	expectResponse(t, valid, "", http.StatusOK)
	for _, bad := range invalidRequestCases {
		t.Run(bad.name, func(t *proctest.T) {
			r := newVictimPut(c)
			if bad.beforeSign != nil {
				bad.beforeSign(r)
			}
			if !r.presigned {
				r.sign()
			}
			if bad.afterSign != nil {
				bad.afterSign(r)
			}
			expectResponse(t, r, bad.wantCode, bad.wantStatus)
		})
	}
	checkInvalidPartLists(t, client)
	expectObject(t, client, badBucket, victimKey, victimContent)
}

func newVictimPut(c *cluster.Cluster) *rawRequest {
	return &rawRequest{
		method: http.MethodPut,
		path:   "/" + badBucket + "/" + victimKey,
		query:  url.Values{},
		header: map[string]string{},
		body:   "hello",
		at:     time.Now(),
		key:    c.Key,
		host:   c.Nodes[0].S3,
	}
}

// makePresignedGet turns a request into a presigned GET.
func makePresignedGet(r *rawRequest, valid time.Duration) {
	r.method, r.body = http.MethodGet, ""
	r.presign(valid)
}

var invalidRequestCases = []invalidRequestCase{
	{
		name:       "wrong secret",
		beforeSign: func(r *rawRequest) { r.key.Secret += "x" },
		wantCode:   "SignatureDoesNotMatch",
		wantStatus: 403,
	},
	{
		name:       "changed signature",
		wantCode:   "SignatureDoesNotMatch",
		wantStatus: 403,
		afterSign: func(r *rawRequest) {
			a := r.header["authorization"]
			last := "0"
			if strings.HasSuffix(a, "0") {
				last = "1"
			}
			r.header["authorization"] = a[:len(a)-1] + last
		},
	},
	{
		name:       "unknown key id",
		beforeSign: func(r *rawRequest) { r.key.ID = "GKnobody" },
		wantCode:   "InvalidAccessKeyId",
		wantStatus: 403,
	},
	{
		name:       "no signature",
		afterSign:  func(r *rawRequest) { delete(r.header, "authorization") },
		wantCode:   "AccessDenied",
		wantStatus: 403,
	},
	{
		name:       "malformed authorization",
		wantCode:   "AuthorizationHeaderMalformed",
		wantStatus: 400,
		afterSign:  func(r *rawRequest) { r.header["authorization"] = "AWS4-HMAC-SHA256 Credential=x" },
	},
	{
		name:       "clock 20 minutes behind",
		wantCode:   "RequestTimeTooSkewed",
		wantStatus: 403,
		beforeSign: func(r *rawRequest) { r.at = r.at.Add(-20 * time.Minute) },
	},
	{
		name:       "clock 20 minutes ahead",
		wantCode:   "RequestTimeTooSkewed",
		wantStatus: 403,
		beforeSign: func(r *rawRequest) { r.at = r.at.Add(20 * time.Minute) },
	},
	{
		name:       "presigned URL that has expired",
		wantCode:   "AccessDenied",
		wantStatus: 403,
		beforeSign: func(r *rawRequest) {
			r.at = r.at.Add(-2 * time.Minute)
			makePresignedGet(r, time.Minute)
		},
	},
	{
		name:       "presigned URL that was changed",
		wantCode:   "SignatureDoesNotMatch",
		wantStatus: 403,
		beforeSign: func(r *rawRequest) {
			makePresignedGet(r, time.Minute)
			r.query.Set("X-Amz-Expires", "600")
		},
	},
	{
		name:       "body other than its hash",
		wantCode:   "XAmzContentSHA256Mismatch",
		wantStatus: 400,
		afterSign:  func(r *rawRequest) { r.body = "jello" },
	},
	{
		name:       "wrong Content-MD5",
		wantCode:   "BadDigest",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) { r.header["content-md5"] = "1B2M2Y8AsgTpgAmY7PhCfg==" },
	},
	{
		name:       "malformed Content-MD5",
		wantCode:   "InvalidDigest",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) { r.header["content-md5"] = "nonsense" },
	},
	{
		name:       "wrong CRC32",
		wantCode:   "BadDigest",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) { r.header["x-amz-checksum-crc32"] = "AAAAAA==" },
	},
	{
		name:       "wrong chunk signature",
		wantCode:   "SignatureDoesNotMatch",
		wantStatus: 403,
		beforeSign: func(r *rawRequest) {
			r.payloadHash, r.header["x-amz-decoded-content-length"] = signedChunks, "5"
			no := strings.Repeat("0", 64)
			r.body = "5;chunk-signature=" + no + "\r\nhello\r\n0;chunk-signature=" + no + "\r\n\r\n"
		},
	},
	{
		name:       "truncated body",
		wantCode:   "IncompleteBody",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) {
			r.payloadHash = unsignedPayload
			r.length = 1000
			r.closeEarly = true
		},
	},
	{
		name:       "truncated chunks",
		wantCode:   "IncompleteBody",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) {
			r.payloadHash, r.header["x-amz-decoded-content-length"] = "STREAMING-UNSIGNED-PAYLOAD-TRAILER", "5"
			r.body = "5\r\nhel"
			r.length = 100
			r.closeEarly = true
		},
	},
	{
		name:       "malformed XML",
		wantCode:   "MalformedXML",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) {
			r.method = http.MethodPost
			r.path = "/" + badBucket
			r.body = "<Delete><Object>"
			r.query.Set("delete", "")
			r.header["content-md5"] = md5Base64(r.body)
		},
	},
	{
		name:       "oversized metadata",
		wantCode:   "MetadataTooLarge",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) { r.header["x-amz-meta-long"] = strings.Repeat("m", 3000) },
	},
	{
		name:       "headers over the bound of S3",
		wantCode:   "RequestHeaderSectionTooLarge",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) { r.header["cookie"] = strings.Repeat("c", 34_000) },
	},
	{
		name:       "headers over the bound of the socket",
		wantStatus: 431,
		beforeSign: func(r *rawRequest) { r.header["cookie"] = strings.Repeat("c", 200_000) },
	},
	{
		name:       "header that is not implemented",
		wantCode:   "NotImplemented",
		wantStatus: 501,
		beforeSign: func(r *rawRequest) { r.header["x-amz-server-side-encryption"] = "AES256" },
	},
	{
		name:       "sub-resource that is not implemented",
		wantCode:   "NotImplemented",
		wantStatus: 501,
		beforeSign: func(r *rawRequest) { r.query.Set("renameObject", "") },
	},
	{
		name:       "key of 1,025 bytes",
		wantCode:   "KeyTooLongError",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) { r.path = "/" + badBucket + "/" + strings.Repeat("k", 1025) },
	},
	{
		name:       "key of invalid UTF-8",
		wantCode:   "InvalidURI",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) { r.path += "%FF%FE" },
	},
	{
		name:       "part number 0",
		wantCode:   "InvalidArgument",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) { setPartNumber(r, "0") },
	},
	{
		name:       "part number 10,001",
		wantCode:   "InvalidArgument",
		wantStatus: 400,
		beforeSign: func(r *rawRequest) { setPartNumber(r, "10001") },
	},
	{
		name:       "unknown upload",
		wantCode:   "NoSuchUpload",
		wantStatus: 404,
		beforeSign: func(r *rawRequest) { setPartNumber(r, "1") },
	},
	{
		name:       "bucket that does not exist",
		wantCode:   "NoSuchBucket",
		wantStatus: 404,
		beforeSign: func(r *rawRequest) { r.path = "/no-such-bucket/key" },
	},
	{
		name:       "bucket name with capitals",
		wantCode:   "InvalidBucketName",
		wantStatus: 400,
		beforeSign: asCreateBucket("Capitals"),
	},
	{
		name:       "bucket name of two letters",
		wantCode:   "InvalidBucketName",
		wantStatus: 400,
		beforeSign: asCreateBucket("ab"),
	},
	{
		name:       "bucket name like an address",
		wantCode:   "InvalidBucketName",
		wantStatus: 400,
		beforeSign: asCreateBucket("192.168.0.1"),
	},
}

func asCreateBucket(name string) func(*rawRequest) {
	return func(r *rawRequest) { r.path, r.body = "/"+name, "" }
}

func setPartNumber(r *rawRequest, number string) {
	r.query.Set("partNumber", number)
	r.query.Set("uploadId", "AAAAAAAAAAAAAAAAAAAAAA")
}

// expectResponse sends a request over a new connection and checks the response's error code and status. For a
// truncated request, it closes the write side of the connection after sending.
func expectResponse(t *proctest.T, r *rawRequest, code string, status int) {
	conn := t.Own(net.Dial("tcp", r.host))
	t.Must(conn.SetDeadline(time.Now().Add(20 * time.Second)))
	// The server may reject a request after its headers and close the connection, so a write error is not
	// fatal.
	_, sendErr := io.WriteString(conn, r.marshalHTTP())
	if r.closeEarly {
		sendErr = errors.Join(sendErr, conn.(*net.TCPConn).CloseWrite())
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: r.method})
	if err != nil {
		t.Fatalf("no answer: %v", errors.Join(err, sendErr))
	}
	var e struct{ Code, Message string }
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	if code != "" && (err != nil || xml.Unmarshal(body, &e) != nil) {
		t.Fatalf("status %d, and no complete XML: %v: %.200s", resp.StatusCode, err, body)
	}
	if e.Code != code || status != resp.StatusCode || (code != "" && e.Message == "") {
		t.Errorf("status %d, code %q, message %q, want status %d, code %q: %.300s", resp.StatusCode,
			e.Code, e.Message, status, code, body)
	}
}

// checkInvalidPartLists tries to complete a multipart upload with invalid part lists, and then with the valid one.
func checkInvalidPartLists(t *proctest.T, client *minio.Core) {
	const key = "parts"
	ctx := t.Context()
	id := t.Get(client.NewMultipartUpload(ctx, badBucket, key, minio.PutObjectOptions{}))
	var parts []minio.CompletePart
	for i := 1; i <= 3; i++ {
		c := content.Content{ID: uint64(i), Size: 5 << 20}
		if i == 3 {
			c.Size = 1000
		}
		p := t.Get(client.PutObjectPart(ctx, badBucket, key, id, i, c.Reader(), c.Size, minio.PutObjectPartOptions{}))
		parts = append(parts, minio.CompletePart{PartNumber: i, ETag: p.ETag})
	}
	missing := minio.CompletePart{PartNumber: 9, ETag: parts[0].ETag}
	for _, c := range []struct {
		want  string
		parts []minio.CompletePart
	}{
		{"InvalidPart", []minio.CompletePart{parts[0], missing}},
		{"InvalidPart", []minio.CompletePart{parts[0], {PartNumber: 2, ETag: parts[2].ETag}}},
		{"InvalidPartOrder", []minio.CompletePart{parts[1], parts[0]}},
		{"EntityTooSmall", []minio.CompletePart{{PartNumber: 3, ETag: parts[2].ETag}, missing}},
		{"", parts},
	} {
		_, err := client.CompleteMultipartUpload(ctx, badBucket, key, id, c.parts, minio.PutObjectOptions{})
		if code := minio.ToErrorResponse(err).Code; code != c.want || (err != nil && code == "") {
			t.Errorf("complete with %v: code %q (%v), want %q", c.parts, code, err, c.want)
		}
	}
	if info := t.Get(client.StatObject(ctx, badBucket, key, minio.StatObjectOptions{})); info.Size != 10<<20+1000 {
		t.Errorf("the completed object has %d bytes", info.Size)
	}
}
