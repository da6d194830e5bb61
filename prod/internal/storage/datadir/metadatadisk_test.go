package datadir

import (
	"bytes"
	"crypto/rand"
	"path/filepath"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/core/service/health"
)

// Small objects fill a metadata disk while the block disk stays empty. The node reaches the level of the warning while
// it still accepts them.
func TestSeparateMetadataDiskIsMeasured(t *testing.T) {
	onSmallDisk(t, func(dir string) {
		opts := options(filepath.Join(dir, "data"))
		opts.Config.Data.BlockDir = filepath.Join(t.TempDir(), "blocks")
		opts.Config.Data.Reserve = 112 << 20
		d := start(t, opts)
		client, content := s3Client(t, d), make([]byte, 30<<10)

		written := 0
		for afterWarning := 0; afterWarning < 20; written++ {
			_, err := client.PutObject(t.Context(), devBucket, rand.Text(), bytes.NewReader(content),
				int64(len(content)), minio.PutObjectOptions{DisableContentSha256: true})
			mustSucceed(t, err)
			disk := d.node.Health().LocalSpace(t.Context()).MetadataDisk
			if disk != nil && disk.Percent >= health.WarnPercent {
				afterWarning++
			}
		}
		if written < 100 {
			t.Errorf("the disk was nearly full after only %d objects", written)
		}
	})
}
