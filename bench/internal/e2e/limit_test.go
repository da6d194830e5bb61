package e2e

import (
	"bytes"
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/internal/proctest"
)

// TestLimit checks that a configured upload limit is enforced and reported.
func TestLimit(test *testing.T) {
	const size, bytesPerSecond = 4 << 20, 2_000_000
	t := proctest.StartParallel(test)
	c := t.StartThreeNodes(t.Options("GRANARY_PEERS_UPLOAD_LIMIT=16Mbit/s",
		"GRANARY_PEERS_DOWNLOAD_LIMIT=08:00,50Mbit/s 23:00,off"))
	client := t.Get(c.S3Client(0))
	makeBucket(t, client, "slow")

	content := make([]byte, size)
	rand.Read(content)
	start := time.Now()
	t.Get(client.Client.PutObject(t.Context(), "slow", "a", bytes.NewReader(content), size, minio.PutObjectOptions{}))
	if took, least := time.Since(start), size*time.Second/bytesPerSecond*9/10; took < least {
		t.Errorf("the upload took %v, want at least %v", took, least)
	}

	status := t.Command(c.Nodes[0], "status", "--details")
	for _, want := range []string{"upload 16.0 Mbit/s", "by the timetable 08:00,50Mbit/s 23:00,off"} {
		if !strings.Contains(status, want) {
			t.Errorf("%q is missing from:\n%s", want, status)
		}
	}
}
