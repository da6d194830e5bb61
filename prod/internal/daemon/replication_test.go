package daemon

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/core/service/replication"
)

// TestReplicationToAnotherStore replicates a bucket between two stores over loopback.
func TestReplicationToAnotherStore(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	here, there := start(t, options(t.TempDir())), start(t, options(t.TempDir()))
	from, to := s3Client(t, here), s3Client(t, there)
	content := bytes.Repeat([]byte("0123456789abcdef"), 700_000) // three parts
	want := map[string]string{}
	for i, size := range []uint64{0, 5 << 20} {
		key := fmt.Sprintf("a b/%d+ü", i)
		info, err := from.PutObject(ctx, DevBucket, key, bytes.NewReader(content), int64(len(content)),
			minio.PutObjectOptions{
				PartSize:         size,
				DisableMultipart: size == 0,
				ContentType:      "text/plain",
				UserMetadata:     map[string]string{"Color": "red"},
				UserTags:         map[string]string{"a": "b"},
			})
		if err != nil {
			t.Fatal(err)
		}
		want[key] = info.ETag
	}
	// The command line is tested elsewhere; this is its request.
	body := fmt.Sprintf(`{"endpoint":%q,"bucket":%q,"key":%q,"secret":%q}`, there.S3URL(), DevBucket,
		there.DevCredentials().KeyID, there.DevCredentials().Secret)
	if code, text := sendAdminRequest(t, here, "PUT", "/v1/buckets/"+DevBucket+"/replication", body); code != 200 ||
		strings.Contains(text, there.DevCredentials().Secret) {
		t.Fatal(code, text)
	}
	for key, etag := range want {
		info, err := to.StatObject(ctx, DevBucket, key, minio.StatObjectOptions{})
		for minio.ToErrorResponse(err).StatusCode == 404 {
			info, err = to.StatObject(ctx, DevBucket, key, minio.StatObjectOptions{})
		}
		if err != nil || info.ETag != etag || info.ContentType != "text/plain" || info.UserTagCount != 1 ||
			info.UserMetadata["Color"] != "red" || info.Size != int64(len(content)) {
			t.Errorf("%s: %+v, %v, want ETag %s", key, info, err, etag)
		}
	}
	if job := here.node.Jobs().Find(replication.JobName).State(); job.Error != "" {
		t.Errorf("%+v", job)
	}
	if text := fmt.Sprint(here.opts.Log); strings.Contains(text, there.DevCredentials().Secret) {
		t.Errorf("the log holds the secret:\n%s", text)
	}
}

// sendAdminRequest sends a request to the admin API.
func sendAdminRequest(t *testing.T, d *Daemon, method, path, body string) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://x"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	answer, err := overSocket(d).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer.StatusCode, string(text)
}
