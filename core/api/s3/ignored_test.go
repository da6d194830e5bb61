package s3_test

import (
	"strings"
	"testing"
)

// TestIgnoredHeadersAndParams checks that known and invented headers and parameters that have no effect in S3
// do not change a request's result.
func TestIgnoredHeadersAndParams(t *testing.T) {
	upload := lastUpload
	headers := []string{"X-Amz-Api-Version: 2006-03-01", "X-Amz-Te: append-md5", "Content-Type: text/plain",
		"Amz-Sdk-Invocation-Id: 1", "X-Amz-Request-Payer: requester", "X-Amz-Metadata-Directive: REPLACE",
		"X-Amz-Tagging-Directive: REPLACE", "X-Amz-Bypass-Governance-Retention: true",
		"X-Amz-Invented-Tomorrow: yes"}
	bodiless := []string{"X-Amz-Checksum-Crc32: AAAAAA==", "X-Amz-Sdk-Checksum-Algorithm: CRC32",
		"X-Amz-Acl: private", "X-Amz-Tagging: a=b", "X-Amz-Meta-A: b", "Range: bytes=0-"}
	deletion := "<Delete><Object><Key>a</Key><New/></Object><Later>x</Later></Delete>"
	tests := []struct {
		status int
		ask    ask
		holds  string // in the answer
	}{
		{status: 200, ask: ask{method: "PUT", target: "/bucket/b?later=1", body: "new"}},
		{status: 200, ask: ask{method: "POST", target: "/bucket/b?uploads&later=1"}, holds: "<UploadId>"},
		{status: 200, ask: ask{method: "PUT", target: "/bucket/u?later=1&partNumber=2&" + upload, body: "part"}},
		{status: 204, ask: ask{method: "DELETE", target: "/bucket/u?later=1&" + upload}},
		{status: 204, ask: ask{method: "DELETE", target: "/bucket/a?later=1", headers: bodiless}},
		{
			status: 200,
			ask:    ask{method: "POST", target: "/bucket?delete&later=1", body: deletion},
			holds:  "<Deleted><Key>a</Key>",
		},
		{status: 206, ask: ask{method: "GET", target: "/bucket/a?later", headers: bodiless}, holds: "precious"},
		{status: 206, ask: ask{method: "HEAD", target: "/bucket/a?later", headers: bodiless}},
		{
			status: 200,
			ask:    ask{method: "GET", target: "/bucket?list-type=2&later", headers: bodiless},
			holds:  "<Key>a</Key>",
		},
		{status: 200, ask: ask{method: "HEAD", target: "/bucket", headers: bodiless}},
		{status: 200, ask: ask{method: "GET", target: "/", headers: bodiless}, holds: "<Name>bucket</Name>"},
		{status: 200, ask: ask{method: "PUT", target: "/bucket2"}},
		{status: 200, ask: putRules(corsXML("*", "GET", ""))},
	}
	for _, tt := range tests {
		t.Run(tt.ask.method+" "+tt.ask.target, func(t *testing.T) {
			w := newWorld(t)
			w.put("a", "precious")
			w.createUpload("u")
			tt.ask.headers = append(tt.ask.headers, headers...)
			if _, body := w.must(tt.status, tt.ask); !strings.Contains(body, tt.holds) {
				t.Errorf("%s is not in %s", tt.holds, body)
			}
		})
	}
}
