package slow

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
)

// fastObjectSize is the size of the objects of fast clients, in bytes.
const fastObjectSize = 1 << 20

// RequestStats holds the latencies of the successful requests of one method, and the errors of the failed requests.
type RequestStats struct {
	Latencies []time.Duration // in ascending order
	Failed    []error
}

// Quantile returns the latency at the given quantile, for example 0.99 for p99, or 0 if there are no samples.
func (s *RequestStats) Quantile(share float64) time.Duration {
	if len(s.Latencies) == 0 {
		return 0
	}
	return s.Latencies[min(len(s.Latencies)-1, int(share*float64(len(s.Latencies))))]
}

func (s *RequestStats) timeRequest(f func() error) {
	began := time.Now()
	if err := f(); err != nil {
		s.Failed = append(s.Failed, err)
	} else {
		s.Latencies = append(s.Latencies, time.Since(began))
	}
}

// RunFastClients runs clients that repeatedly write a 1 MiB object and read it back, for the duration span.
// Each client starts an iteration every interval, or without pause if interval is 0. firstID is the first
// content ID; runs on the same cluster must use disjoint IDs.
func RunFastClients(ctx context.Context, c *cluster.Cluster, clients int, span, interval time.Duration,
	firstID uint64) (puts, gets RequestStats, err error) {
	var lock sync.Mutex
	var group sync.WaitGroup
	end := time.Now().Add(span)
	for i := range clients {
		client, err := c.S3Client(0)
		if err != nil {
			return puts, gets, err
		}
		group.Go(func() {
			var put, get RequestStats
			next := time.Now().Add(interval * time.Duration(i) / time.Duration(clients))
			for n := firstID + uint64(i); time.Now().Before(end) && ctx.Err() == nil; n += uint64(clients) {
				time.Sleep(time.Until(next))
				next = next.Add(interval)
				key := fmt.Sprint("quick/", i)
				put.timeRequest(func() error { return upload(ctx, client, key, n) })
				get.timeRequest(func() error { return downloadAndVerify(ctx, client, key, n) })
			}
			lock.Lock()
			defer lock.Unlock()
			puts.Latencies, puts.Failed = append(puts.Latencies, put.Latencies...), append(puts.Failed, put.Failed...)
			gets.Latencies, gets.Failed = append(gets.Latencies, get.Latencies...), append(gets.Failed, get.Failed...)
		})
	}
	group.Wait()
	slices.Sort(puts.Latencies)
	slices.Sort(gets.Latencies)
	return puts, gets, ctx.Err()
}

func upload(ctx context.Context, client *minio.Core, key string, id uint64) error {
	c := content.Content{ID: id, Size: fastObjectSize}
	_, err := client.PutObject(ctx, Bucket, key, c.Reader(), c.Size, "", "", minio.PutObjectOptions{})
	return err
}

func downloadAndVerify(ctx context.Context, client *minio.Core, key string, id uint64) error {
	body, _, _, err := client.GetObject(ctx, Bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	got, err := content.ReadAndVerify(body)
	if err == nil && (got.ID != id || got.Size != fastObjectSize) {
		err = fmt.Errorf("%s is content %d, want %d", key, got.ID, id)
	}
	_, _ = io.Copy(io.Discard, body)
	return err
}
