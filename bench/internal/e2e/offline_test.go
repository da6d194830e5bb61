package e2e

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/internal/proctest"
)

// TestOffline checks that the last node of a cluster serves the bucket that allows offline reads, and no other until
// the remaining nodes are declared lost.
func TestOffline(test *testing.T) {
	const allowed, other = "photos", "documents"
	t := proctest.StartParallel(test)
	ctx, content := t.Context(), strings.Repeat("content ", 100_000)
	c := t.StartThreeNodes(t.Options())
	last, client := c.Nodes[0], t.Get(c.S3Client(0))
	for _, bucket := range []string{allowed, other} {
		makeBucket(t, client, bucket)
		t.Get(client.Client.PutObject(ctx, bucket, "a", strings.NewReader(content), int64(len(content)),
			minio.PutObjectOptions{}))
	}
	t.Command(last, "bucket", "offline-reads", allowed, "--max-age", "1h")
	read := func(bucket string, mustBeMarked bool) error {
		body, _, header, err := client.GetObject(ctx, bucket, "a", minio.GetObjectOptions{})
		if err != nil {
			return err
		}
		defer body.Close()
		got, err := io.ReadAll(body)
		if err == nil && (string(got) != content || (mustBeMarked && header.Get("X-Granary-Offline") == "")) {
			err = fmt.Errorf("got %d of %d bytes with headers %v", len(got), len(content), header)
		}
		return err
	}

	t.Must(c.Nodes[1].Kill(ctx))
	t.Must(c.Nodes[2].Kill(ctx))
	t.Eventually(time.Minute, func() error { return read(allowed, true) })

	t.Log("it refuses the other bucket, listings and writes")
	readErr := read(other, false)
	_, listErr := client.ListObjectsV2(allowed, "", "", "", "", 10)
	for _, err := range []error{readErr, listErr, client.RemoveObject(ctx, allowed, "a", minio.RemoveObjectOptions{})} {
		if httpStatus(err) != 503 {
			t.Errorf("got %v, want status 503", err)
		}
	}

	t.Log("it restarts, so that no peer has confirmed its store, and follows the recovery guide")
	t.Must(last.Kill(ctx))
	t.Must(last.Start())
	deadline := time.Now().Add(time.Minute)
	for _, lost := range c.Nodes[1:] {
		awaitOutput(t, last, "", "node", "accept-loss", lost.Name, "--yes")
	}
	t.Eventually(time.Until(deadline), func() error { return read(other, false) })
}
