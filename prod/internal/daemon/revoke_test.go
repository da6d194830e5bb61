package daemon

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/api/k2v/client"
	"granary/core/s3/auth"
	"granary/core/store/identity"
)

// TestRevocationEndsTransfers checks that revoking an access key aborts its K2V polls and its stalled
// transfers.
func TestRevocationEndsTransfers(t *testing.T) {
	const size = 64 << 20 // more than the sockets take
	opts := options(t.TempDir())
	opts.Config.S3.StallTimeout, opts.Config.K2V.Listen = time.Hour, "127.0.0.1:0"
	d := start(t, opts)
	c := s3Client(t, d)
	if _, err := c.PutObject(t.Context(), DevBucket, "big", bytes.NewReader(make([]byte, size)), size,
		minio.PutObjectOptions{DisableMultipart: true}); err != nil {
		t.Fatal(err)
	}

	u, err := c.PresignedGetObject(t.Context(), DevBucket, "big", time.Hour, nil)
	if err != nil {
		t.Fatal(err)
	}
	conn := dialS3(t, d)
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", u.RequestURI(), u.Host)
	download, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || download.StatusCode != 200 {
		t.Fatal(download, err)
	}
	items := client.Client{
		HTTP:     &http.Client{Timeout: waitMax},
		Endpoint: d.K2VURL(),
		Bucket:   DevBucket,
		Region:   "us-east-1",
		Key:      auth.KeyID(d.DevCredentials().KeyID),
		Secret:   auth.Secret(d.DevCredentials().Secret),
		Now:      time.Now,
	}
	token, err := items.Insert(t.Context(), "p", "s", "", client.Value("v"))
	if err != nil {
		t.Fatal(err)
	}
	polled := make(chan error, 1)
	go func() {
		_, err := items.Poll(t.Context(), "p", "s", token, waitMax)
		polled <- err
	}()
	upload, answer := beginPut(t, d, "half", 100)
	fmt.Fprint(upload, "half")

	if err := d.node.Identities().DeleteKey(t.Context(), identity.KeyID(d.DevCredentials().KeyID)); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(answer, nil)
	if err != nil || resp.StatusCode != 403 {
		t.Errorf("an upload: %v, %v, want 403", resp, err)
	}
	// The download began earlier, so it was cut before.
	if n, err := io.Copy(io.Discard, download.Body); err == nil || n == size {
		t.Errorf("a download went on: %d bytes, %v", n, err)
	}
	// On a busy machine it may begin so late that the key is unknown by then.
	if err := <-polled; err == nil || !strings.Contains(err.Error(), "(403)") {
		t.Errorf("a poll: %v, want 403", err)
	}
}
