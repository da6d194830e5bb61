package daemon

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/prod/internal/system/encryption"
)

// cpuMicros is the CPU time that this process has used.
func cpuMicros(b *testing.B) float64 {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		b.Fatal(err)
	}
	return float64(r.Utime.Sec+r.Stime.Sec)*1e6 + float64(r.Utime.Usec+r.Stime.Usec)
}

// BenchmarkEncryption shows what encryption at rest costs in CPU per request, that of the client included.
// The two nodes take turns, so that other load on the machine hits both.
func BenchmarkEncryption(b *testing.B) {
	nodes := map[string]*minio.Client{}
	for _, name := range []string{"plain", "encrypted"} {
		opts := options(filepath.Join(b.TempDir(), "data"))
		if name == "encrypted" {
			opts.Config.Encryption.KeyFile = keyFile(b, encryption.GenerateMasterKey())
		}
		nodes[name] = s3Client(b, start(b, opts))
	}
	for _, size := range []int{4 << 10, 1 << 20} {
		data := make([]byte, size)
		for i := range data {
			data[i] = byte(rand.Uint32())
		}
		for _, op := range []string{"PUT", "GET"} {
			b.Run(fmt.Sprintf("%s/%dKiB", op, size>>10), func(b *testing.B) {
				cpu := map[string]float64{}
				for n := range b.N {
					for name, c := range nodes {
						before := cpuMicros(b)
						if err := request(c, op, fmt.Sprint(size, n%16), data); err != nil {
							b.Fatal(err)
						}
						cpu[name] += cpuMicros(b) - before
					}
				}
				for name, used := range cpu {
					b.ReportMetric(used/float64(b.N), "cpu-µs/"+name)
				}
			})
		}
	}
}

func request(c *minio.Client, op, key string, data []byte) error {
	if op == "PUT" {
		_, err := c.PutObject(context.Background(), DevBucket, key, bytes.NewReader(data), int64(len(data)),
			minio.PutObjectOptions{})
		return err
	}
	o, err := c.GetObject(context.Background(), DevBucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer o.Close()
	_, err = io.Copy(io.Discard, o)
	return err
}
