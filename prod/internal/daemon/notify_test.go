package daemon

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/notification"

	"granary/core/api/admin/bucketapi"
)

// TestWebhook checks that a real webhook receives an event notification that another program can parse,
// signed with the secret given to the operator.
func TestWebhook(t *testing.T) {
	type message struct {
		body      []byte
		signature string
	}
	got := make(chan message, 16)
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		got <- message{body, r.Header.Get("X-Hub-Signature-256")}
	}))
	t.Cleanup(hook.Close)
	d := start(t, options(t.TempDir()))
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, "PUT", "http://x/v1/buckets/"+DevBucket+"/notifications",
		strings.NewReader(`{"url":"`+hook.URL+`"}`))
	if err != nil {
		t.Fatal(err)
	}
	answer, err := overSocket(d).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	var n bucketapi.NotificationDestination
	if err := json.NewDecoder(answer.Body).Decode(&n); err != nil || n.Secret == "" {
		t.Fatal(answer.Status, n, err)
	}
	if _, err := s3Client(t, d).PutObject(ctx, DevBucket, "a b", strings.NewReader("hello"), 5,
		minio.PutObjectOptions{}); err != nil {
		t.Fatal(err)
	}
	var m message
	select {
	case m = <-got:
	case <-ctx.Done():
		t.Fatalf("the webhook is told of nothing\n%v", d.opts.Log)
	}
	mac := hmac.New(sha256.New, []byte(n.Secret))
	mac.Write(m.body)
	if want := "sha256=" + hex.EncodeToString(mac.Sum(nil)); m.signature != want {
		t.Errorf("signed %s, want %s", m.signature, want)
	}
	var info notification.Info
	if err := json.Unmarshal(m.body, &info); err != nil || len(info.Records) != 1 {
		t.Fatalf("%v: %s", err, m.body)
	}
	e := info.Records[0]
	if e.EventName != "ObjectCreated:Put" || e.S3.Bucket.Name != DevBucket || e.S3.Object.Key != "a+b" ||
		e.S3.Object.Size != 5 || e.S3.Object.ETag != "5d41402abc4b2a76b9719d911017c592" {
		t.Errorf("%+v", e)
	}
}
