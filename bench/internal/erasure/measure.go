package erasure

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/harness"
	"granary/bench/report"
)

const (
	objectSize = 64 << 20
	// settleTime lets the writes beyond the quorum finish.
	settleTime = 500 * time.Millisecond
)

// store is a bucket under measurement.
type store struct {
	cluster *cluster.Cluster
	bucket  string
	class   string // storage class of the writes; empty means the default
	// peer names the system if it is not granary. Its traffic is then not measured.
	peer    report.System
	clients []*minio.Core
	turns   []turnCosts
}

// costs holds the resources that all nodes have used for one request.
type costs struct{ cpuMillis, millis, diskMiB, trafficMiB float64 }

type turnCosts struct{ put, get costs }

func (s *store) createBucket(ctx context.Context) error {
	for i := range s.cluster.Nodes {
		client, err := s.cluster.S3Client(i)
		if err != nil {
			return err
		}
		s.clients = append(s.clients, client)
	}
	return s.clients[0].MakeBucket(ctx, s.bucket, minio.MakeBucketOptions{})
}

// measureTurn writes count new objects, whose content IDs start at firstID, and then reads and verifies them.
func (s *store) measureTurn(ctx context.Context, firstID uint64, count int) (t turnCosts, err error) {
	t.put, err = s.measureRequests(ctx, firstID, count, func(client *minio.Core, c content.Content) error {
		_, err := client.PutObject(ctx, s.bucket, fmt.Sprint(c.ID), c.Reader(), c.Size, "", "",
			minio.PutObjectOptions{StorageClass: s.class})
		return err
	})
	if err != nil {
		return t, err
	}
	t.get, err = s.measureRequests(ctx, firstID, count, func(client *minio.Core, c content.Content) error {
		body, _, _, err := client.GetObject(ctx, s.bucket, fmt.Sprint(c.ID), minio.GetObjectOptions{})
		if err != nil {
			return err
		}
		got, err := content.ReadAndVerify(body)
		if err == nil && got != c {
			err = fmt.Errorf("read %+v, want %+v", got, c)
		}
		return errors.Join(err, body.Close())
	})
	return t, err
}

// measureRequests calls request for one object after the other, and returns the mean costs.
func (s *store) measureRequests(ctx context.Context, firstID uint64, count int,
	request func(*minio.Core, content.Content) error) (costs, error) {
	diskBefore, sentBefore, err := s.readByteCounts(ctx)
	before, usageErr := s.cluster.Usage()
	if err = errors.Join(err, usageErr); err != nil {
		return costs{}, err
	}
	began := time.Now()
	for i := range count {
		c := content.Content{ID: firstID + uint64(i), Size: objectSize}
		if err := request(s.clients[i%len(s.clients)], c); err != nil {
			return costs{}, err
		}
	}
	took := time.Since(began)
	err = harness.Sleep(ctx, settleTime)
	after, usageErr := s.cluster.Usage()
	if err = errors.Join(err, usageErr, harness.Sleep(ctx, cluster.TrafficDelay)); err != nil {
		return costs{}, err
	}
	disk, sent, err := s.readByteCounts(ctx)
	n := float64(count)
	return costs{
		cpuMillis:  report.Millis(after.CPU-before.CPU) / n,
		millis:     report.Millis(took) / n,
		diskMiB:    float64(disk-diskBefore) / (1 << 20) / n,
		trafficMiB: float64(sent-sentBefore) / (1 << 20) / n,
	}, err
}

// readByteCounts returns the space that the file system has allocated to the nodes' object data, and the bytes
// that they have sent to each other.
func (s *store) readByteCounts(ctx context.Context) (disk, sent int64, err error) {
	dir := s.bucket
	if s.peer == "" {
		dir = "blocks"
		if sent, err = s.cluster.BytesSent(ctx); err != nil {
			return 0, 0, err
		}
	}
	for _, n := range s.cluster.Nodes {
		err = filepath.Walk(filepath.Join(n.DataDir, dir), func(_ string, info fs.FileInfo, err error) error {
			if err == nil && !info.IsDir() {
				disk += info.Sys().(*syscall.Stat_t).Blocks * 512
			}
			return err
		})
		if err != nil {
			return 0, 0, err
		}
	}
	return disk, sent, nil
}
