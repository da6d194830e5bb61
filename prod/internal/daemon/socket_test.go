package daemon

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
)

// TestSocketCountsAsSecureTransport checks that a bucket policy that requires TLS refuses plain HTTP, but not
// the operator's requests over the admin socket.
func TestSocketCountsAsSecureTransport(t *testing.T) {
	d := start(t, options(t.TempDir()))
	c := s3Client(t, d)
	if err := c.MakeBucket(t.Context(), "strict", minio.MakeBucketOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := c.SetBucketPolicy(t.Context(), "strict", `{"Version":"2012-10-17","Statement":[{"Effect":"Deny",
		"Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::strict/*",
		"Condition":{"Bool":{"aws:SecureTransport":"false"}}}]}`); err != nil {
		t.Fatal(err)
	}
	_, err := c.PutObject(t.Context(), "strict", "a", strings.NewReader("x"), 1, minio.PutObjectOptions{})
	if minio.ToErrorResponse(err).Code != "AccessDenied" {
		t.Errorf("over plain HTTP: %v, want AccessDenied", err)
	}
	r, err := http.NewRequest("PUT", "http://admin/v1/s3?request="+url.QueryEscape("/strict/a"), strings.NewReader("x"))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := overSocket(d).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		t.Errorf("over the socket: %s: %s", resp.Status, body)
	}
}
