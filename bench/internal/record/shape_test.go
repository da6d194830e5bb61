package record

import (
	"net/http/httptest"
	"testing"
)

// A recording contains the request and no information about the machine that sent it.
func TestFormatRequest(t *testing.T) {
	body := "2;chunk-signature=0a\r\nhe\r\n3;chunk-signature=0b\r\nllo\r\n0;chunk-signature=0c\r\n" +
		"x-amz-checksum-crc32:NhCmhg==\r\nx-amz-trailer-signature:0d\r\n\r\n"
	r := httptest.NewRequest("PUT", "/b/a%20b?x-id=PutObject&uploadId=12&X-Amz-Signature=34", nil)
	r.Header.Set("User-Agent", "client on Anna's machine")
	r.Header.Set("X-Amz-User-Agent", "client on Anna's machine")
	r.Header.Set("X-Amz-Content-Sha256", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER")
	r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=key/day, SignedHeaders=host, Signature=56")
	want := `PUT /b/a%20b?x-id=PutObject&uploadId=-&X-Amz-Signature=-
X-Amz-Content-Sha256: STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER
X-Amz-User-Agent: -
| hello
~ x-amz-checksum-crc32:NhCmhg==
`
	if got := formatRequest(r, []byte(body)); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
