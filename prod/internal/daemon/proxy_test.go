package daemon

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
)

// TestTrustedProxy checks that policies and the audit log see the client behind a trusted proxy, and that
// forwarding headers from other hosts are ignored.
func TestTrustedProxy(t *testing.T) {
	for _, c := range []struct {
		proxies []string
		status  int
		from    string
	}{
		{proxies: []string{"127.0.0.0/8"}, status: http.StatusOK, from: `"client_address":"192.0.2.7:0"`},
		{proxies: []string{"192.0.2.7"}, status: http.StatusForbidden, from: `"client_address":"127.0.0.1:`},
	} {
		opts := options(t.TempDir())
		opts.Config.S3.TrustedProxies = c.proxies
		opts.Config.Audit.File = filepath.Join(t.TempDir(), "audit")
		d := start(t, opts)
		client := s3Client(t, d)
		if _, err := client.PutObject(t.Context(), DevBucket, "a", strings.NewReader("1"), 1,
			minio.PutObjectOptions{}); err != nil {
			t.Fatal(err)
		}
		if err := client.SetBucketPolicy(t.Context(), DevBucket, fmt.Sprintf(`{"Version":"2012-10-17",`+
			`"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",`+
			`"Resource":"arn:aws:s3:::%s/*","Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/24"},`+
			`"Bool":{"aws:SecureTransport":"true"}}}]}`, DevBucket)); err != nil {
			t.Fatal(err)
		}
		req, err := http.NewRequestWithContext(t.Context(), "GET", d.S3URL()+"/"+DevBucket+"/a", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("X-Forwarded-For", "192.0.2.7")
		req.Header.Set("X-Forwarded-Proto", "https")
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != c.status {
			t.Errorf("with proxies %v: %s, want %d", c.proxies, resp.Status, c.status)
		}
		if err := d.StopWithShortTimeout(); err != nil {
			t.Fatal(err)
		}
		log, err := os.ReadFile(opts.Config.Audit.File)
		if err != nil {
			t.Fatal(err)
		}
		last := log[strings.LastIndex(strings.TrimSpace(string(log)), "\n")+1:]
		if !strings.Contains(string(last), c.from) {
			t.Errorf("with proxies %v the audit has %s, want %s", c.proxies, last, c.from)
		}
	}
}

// TestPlainRequests checks that configuring trusted proxies allows plain HTTP only from those proxies.
func TestPlainRequests(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.S3.TrustedProxies = []string{"10.0.0.1"}
	d := start(t, opts)
	for _, c := range []struct {
		from          string
		secure, plain bool
		status        int
	}{
		{from: "192.0.2.7:5", status: http.StatusForbidden},
		{from: "192.0.2.7:5", secure: true, status: http.StatusOK},
		{from: "192.0.2.7:5", plain: true, status: http.StatusOK},
		{from: "10.0.0.1:5", status: http.StatusOK},
		{from: "127.0.0.1:5", status: http.StatusOK},
	} {
		limits := opts.Config.S3
		limits.AllowHTTP = c.plain
		r := httptest.NewRequest("GET", "/", nil)
		r.RemoteAddr = c.from
		r.Header.Set("X-Forwarded-For", "127.0.0.1")
		r.Header.Set("X-Forwarded-Proto", "https")
		if c.secure {
			r.TLS = &tls.ConnectionState{}
		}
		answer := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
		w := httptest.NewRecorder()
		d.newHTTPServer("S3", answer, limits).Handler.ServeHTTP(w, r)
		if w.Code != c.status {
			t.Errorf("%+v: %d", c, w.Code)
		}
	}
}
