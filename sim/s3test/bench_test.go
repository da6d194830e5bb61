//go:build unix

package s3test

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// cpuTime returns the CPU time of this process, or that of its children which have exited.
func cpuTime(b *testing.B, who int) time.Duration {
	var usage syscall.Rusage
	must(b, syscall.Getrusage(who, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkStart measures the CPU time in which three nodes start and create a bucket. If MINIO_BIN names a MinIO
// server, it fails unless three of its processes need twenty times as much. MinIO uses real files and sockets, so this
// compares test fixtures, not stores. In a container, MinIO refuses to form a cluster on loopback, and MINIO_IP must
// name another local address; check.sh provides one.
func BenchmarkStart(b *testing.B) {
	began := cpuTime(b, syscall.RUSAGE_SELF)
	for seed := uint64(0); b.Loop(); seed++ {
		c, err := Start(Options{Seed: seed})
		must(b, err)
		must(b, c.Close())
	}
	own := (cpuTime(b, syscall.RUSAGE_SELF) - began) / time.Duration(b.N)
	b.ReportMetric(own.Seconds()*1000, "CPU-ms/op")

	if program := os.Getenv("MINIO_BIN"); program != "" {
		other := min(measureMinIO(b, program), measureMinIO(b, program), measureMinIO(b, program))
		b.ReportMetric(other.Seconds()*1000, "MinIO-CPU-ms/op")
		if 20*own > other {
			b.Errorf("a start takes %v, which is more than a twentieth of MinIO's %v", own, other)
		}
	}
}

func measureMinIO(b *testing.B, program string) time.Duration {
	began := cpuTime(b, syscall.RUSAGE_CHILDREN)
	createBucketInMinIO(b, program)
	return cpuTime(b, syscall.RUSAGE_CHILDREN) - began
}

// createBucketInMinIO starts a cluster of three processes, and kills them as soon as they have created a bucket.
func createBucketInMinIO(b *testing.B, program string) {
	const user, password = "benchmark", "benchmark-password"
	var addresses, drives []string
	for range 3 {
		listener, err := net.Listen("tcp", cmp.Or(os.Getenv("MINIO_IP"), "127.0.0.1")+":0")
		must(b, err)
		must(b, listener.Close())
		addresses = append(addresses, listener.Addr().String())
		drives = append(drives, fmt.Sprint("http://", listener.Addr(), b.TempDir()))
	}
	for _, address := range addresses {
		server := exec.Command(program, append([]string{"server", "--quiet", "--address", address}, drives...)...)
		server.Env = []string{"HOME=" + b.TempDir(), "MINIO_ROOT_USER=" + user, "MINIO_ROOT_PASSWORD=" + password,
			"MINIO_CI_CD=1", "MINIO_BROWSER=off", "MINIO_UPDATE=off"}
		must(b, server.Start())
		defer server.Wait()
		defer server.Process.Kill()
	}

	sdk, err := minio.New(addresses[0], &minio.Options{
		Creds:      credentials.NewStaticV4(user, password, ""),
		MaxRetries: 1,
	})
	must(b, err)
	ctx, cancel := context.WithTimeout(b.Context(), 2*time.Minute)
	defer cancel()
	for sdk.MakeBucket(ctx, Bucket, minio.MakeBucketOptions{}) != nil {
		must(b, ctx.Err())
		time.Sleep(100 * time.Millisecond)
	}
}

// BenchmarkMonth measures the CPU time of 32 days in which a rule expires 50 objects, and fails above a second. A
// benchmark cannot have a bubble, so the month passes in a process of its own, whose start and uploads count too.
func BenchmarkMonth(b *testing.B) {
	began := cpuTime(b, syscall.RUSAGE_CHILDREN)
	for b.Loop() {
		output, _ := exec.Command(os.Args[0], "-test.v", "-test.run=^TestMonth$").CombinedOutput()
		if !strings.Contains(string(output), "PASS: TestMonth ") {
			b.Fatalf("%s", output)
		}
	}
	cost := (cpuTime(b, syscall.RUSAGE_CHILDREN) - began) / time.Duration(b.N)
	b.ReportMetric(cost.Seconds()*1000, "CPU-ms/op")
	if cost > time.Second {
		b.Errorf("a month takes %v", cost)
	}
}

func TestMonth(t *testing.T) {
	Run(t, Options{}, 1, func(t *testing.T, c *Cluster) {
		putExpiringObjects(t, c, 50, 1024)
		wantObjects(t, c, 50)
		time.Sleep(32 * day)
		wantObjects(t, c, 0)
	})
}
