package load

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/harness"
	"granary/bench/parallel"
	"granary/bench/report"
)

const bucket = "load"

// clusterBenchmark is a running cluster under measurement, with its clients.
type clusterBenchmark struct {
	*benchmark
	name          string
	cluster       *cluster.Cluster
	clients       []*minio.Core // one for each node
	lastContentID atomic.Uint64
	// measuresTraffic adds the bytes between the nodes to the results, which lengthens the pauses between workloads.
	measuresTraffic bool
}

// objectKind is a size and a kind of content.
type objectKind struct {
	name    string
	bytes   int64
	sources bool // excerpts from an archive of Go sources, instead of random bytes
}

var (
	smallObject = objectKind{name: "4 KiB", bytes: 4 << 10}
	bigObject   = objectKind{name: "64 MiB", bytes: bigSize}
)

// objectKinds lists the objects with which PUT, GET and DELETE are measured.
var objectKinds = []objectKind{smallObject, {name: "16 KiB", bytes: 16 << 10}, {name: "1 MiB", bytes: 1 << 20},
	bigObject, {name: "source code of 1 MiB", bytes: 1 << 20, sources: true}}

const bigSize, sourcesSize = 64 << 20, 96 << 20

// workload describes one measurement: an operation, an object size and a number of clients.
type workload struct {
	op      string
	size    string
	bytes   int64 // bytes transferred per operation
	clients int
	maxOps  int // limit on the number of operations; 0 means as many as fit into the duration
}

// isSelected reports whether -only selects the named measurement, or a measurement whose name starts with
// text.
func (b *benchmark) isSelected(text string) bool {
	return slices.ContainsFunc(strings.Split(b.only, ","), func(only string) bool {
		return strings.Contains(text, only) || strings.HasPrefix(only, text)
	})
}

func (b *clusterBenchmark) measureAll(ctx context.Context) error {
	for i := range b.cluster.Nodes {
		client, err := b.cluster.S3Client(i)
		if err != nil {
			return err
		}
		b.clients = append(b.clients, client)
	}
	if err := b.clients[0].MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	if b.isSelected(b.name+" memory") && !b.workloadsOnly {
		if err := errors.Join(b.measureIdleMemory(ctx, "after start"), b.measureUploadMemory(ctx)); err != nil {
			return err
		}
	}
	for _, kind := range objectKinds {
		if err := b.measureObjectKind(ctx, kind); err != nil {
			return err
		}
	}
	for _, measure := range []func(context.Context) error{b.measureRanges, b.measureMove, b.measureList} {
		if err := measure(ctx); err != nil {
			return err
		}
	}
	if !b.isSelected(b.name+" memory") || b.workloadsOnly {
		return nil
	}
	return b.measureIdleMemory(ctx, "after all load")
}

// measureObjectKind measures PUT, GET and DELETE for one kind of object.
func (b *clusterBenchmark) measureObjectKind(ctx context.Context, kind objectKind) error {
	name, bytes := kind.name, kind.bytes
	var keys []string
	most := 0
	if bytes == bigSize {
		most = b.bigOps
	}
	for _, n := range b.concurrency {
		var mu sync.Mutex
		err := b.measureWorkload(ctx, workload{"PUT", name, bytes, n, most}, func(i int, client *minio.Core) error {
			key := fmt.Sprintf("%s/%d/%07d", name, n, i)
			err := b.put(ctx, client, key, kind)
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				keys = append(keys, key)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	if len(keys) == 0 {
		if !b.isSelected(b.name+" GET "+name) && !b.isSelected(b.name+" DELETE "+name) {
			return nil
		}
		for i := range 20 {
			keys = append(keys, fmt.Sprintf("%s/%d", name, i))
			if err := b.put(ctx, b.clients[0], keys[i], kind); err != nil {
				return err
			}
		}
	}
	for _, n := range b.concurrency {
		err := b.measureWorkload(ctx, workload{"GET", name, bytes, n, most}, func(i int, client *minio.Core) error {
			return b.get(ctx, client, keys[rand.IntN(len(keys))], bytes)
		})
		if err != nil {
			return err
		}
	}
	return b.measureDeletes(ctx, name, keys)
}

func (b *clusterBenchmark) put(ctx context.Context, client *minio.Core, key string, kind objectKind) error {
	c := content.Content{ID: b.lastContentID.Add(1), Size: kind.bytes}
	var body io.Reader = c.Reader()
	if kind.sources {
		body = bytes.NewReader(content.Excerpt(b.sources, c.ID, int(c.Size)))
	} else if c.Size < bigSize {
		body = bytes.NewReader(c.Bytes())
	}
	_, err := client.PutObject(ctx, bucket, key, body, c.Size, "", "",
		minio.PutObjectOptions{DisableContentSha256: b.unsigned})
	return err
}

func (b *clusterBenchmark) get(ctx context.Context, client *minio.Core, key string, size int64) error {
	body, _, _, err := client.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	n, err := io.Copy(io.Discard, body)
	if err = errors.Join(err, body.Close()); err == nil && n != size {
		err = fmt.Errorf("GET %s: %d bytes, want %d", key, n, size)
	}
	return err
}

// measureDeletes measures deleting the objects of one size, first creating copies if there are too few.
func (b *clusterBenchmark) measureDeletes(ctx context.Context, name string, keys []string) error {
	if !b.isSelected(b.name + " DELETE " + name) {
		return nil
	}
	for i := 0; len(keys) < len(b.concurrency)*b.deletes; i++ {
		to := fmt.Sprintf("%s/copy/%d", name, i)
		if _, err := b.clients[0].CopyObject(ctx, bucket, keys[0], bucket, to, nil, minio.CopySrcOptions{},
			minio.PutObjectOptions{}); err != nil {
			return fmt.Errorf("copy, to have more to delete: %w", err)
		}
		keys = append(keys, to)
	}
	for i, n := range b.concurrency {
		mine := keys[i*len(keys)/len(b.concurrency) : (i+1)*len(keys)/len(b.concurrency)]
		err := b.measureWorkload(ctx, workload{"DELETE", name, 0, n, len(mine)}, func(i int, client *minio.Core) error {
			return client.RemoveObject(ctx, bucket, mine[i], minio.RemoveObjectOptions{})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

const listPageSize = 1000

// measureList measures listing one page, starting from a random key.
func (b *clusterBenchmark) measureList(ctx context.Context) error {
	if !b.isSelected(b.name + " LIST") {
		return nil
	}
	var filled atomic.Int64
	err := b.runParallel(16, func(_ int, client *minio.Core) error {
		for i := filled.Add(1) - 1; i < int64(b.listedKeys); i = filled.Add(1) - 1 {
			if err := b.put(ctx, client, listKey(int(i)), smallObject); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, n := range b.concurrency {
		err := b.measureWorkload(ctx, workload{"LIST", "1,000 keys", 0, n, 0}, func(_ int, client *minio.Core) error {
			after := listKey(rand.IntN(b.listedKeys - listPageSize))
			page, err := client.ListObjectsV2(bucket, "list/", after, "", "", listPageSize)
			if err == nil && len(page.Contents) != listPageSize {
				err = fmt.Errorf("a page has %d keys, want %d", len(page.Contents), listPageSize)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func listKey(i int) string { return fmt.Sprintf("list/folder %02d/object %06d", i/500, i) }

// runParallel runs f in n goroutines, each with the client of one node.
func (b *clusterBenchmark) runParallel(n int, f func(worker int, client *minio.Core) error) error {
	return parallel.All(n, func(w int) error { return f(w, b.clients[w%len(b.clients)]) })
}

// measureWorkload has the workload's clients call f repeatedly for the duration of a measurement, with i
// counting from 0, and records the result. Failures are counted and do not stop the measurement.
func (b *clusterBenchmark) measureWorkload(ctx context.Context, c workload,
	f func(i int, client *minio.Core) error) error {
	if !b.isSelected(b.name + " " + c.op + " " + c.size) {
		return nil
	}
	sentBefore, err := b.settledTraffic(ctx)
	if err != nil {
		return err
	}
	before, err := b.settledUsage(ctx)
	if err != nil {
		return err
	}
	var next atomic.Int64
	failed := make([][]error, c.clients)
	took := make([][]time.Duration, c.clients)
	began := time.Now()
	err = b.runParallel(c.clients, func(w int, client *minio.Core) error {
		for ctx.Err() == nil && (c.op == "DELETE" || time.Since(began) < b.duration) {
			i := int(next.Add(1)) - 1
			if c.maxOps > 0 && i >= c.maxOps {
				return nil
			}
			from := time.Now()
			if err := f(i, client); err != nil {
				failed[w] = append(failed[w], err)
				continue
			}
			took[w] = append(took[w], time.Since(from))
		}
		return ctx.Err()
	})
	elapsed := time.Since(began)
	if err != nil {
		return err
	}
	after, err := b.settledUsage(ctx)
	if err != nil {
		return err
	}
	sentAfter, err := b.settledTraffic(ctx)
	if err != nil {
		return err
	}
	all, errs := slices.Sorted(slices.Values(slices.Concat(took...))), slices.Concat(failed...)
	name := fmt.Sprintf("%s, %s, %s, %d", b.name, c.op, c.size, c.clients)
	if len(all) == 0 {
		return fmt.Errorf("%s: nothing succeeded: %w", name, cmp.Or(errs...))
	} else if len(errs) > 0 {
		b.failed = errors.Join(b.failed, fmt.Errorf("%s: %d operations failed, such as: %w", name, len(errs), errs[0]))
	}

	count := float64(len(all))
	values := report.Values{
		operations:      count,
		failures:        float64(len(errs)),
		operationRate:   count / elapsed.Seconds(),
		cpuPerOperation: report.Millis(after.CPU-before.CPU) / count,
		p50:             report.Millis(all[len(all)/2]),
		p99:             report.Millis(all[len(all)*99/100]),
	}
	if c.bytes > 0 {
		values[dataRate] = values[operationRate] * float64(c.bytes) / 1e6
	}
	if b.measuresTraffic {
		values[trafficPerOperation] = float64(sentAfter-sentBefore) / 1e3 / count
	}
	report.Trial{Results: b.results, Scenario: name, System: b.system}.RecordAll(values)
	return nil
}

// settledTraffic returns the bytes that the nodes have sent to each other so far, or 0 if those are not measured.
func (b *clusterBenchmark) settledTraffic(ctx context.Context) (int64, error) {
	if !b.measuresTraffic {
		return 0, nil
	}
	if err := harness.Sleep(ctx, cluster.TrafficDelay); err != nil {
		return 0, err
	}
	return b.cluster.BytesSent(ctx)
}

// settledUsage pauses for the servers' background work to finish, and returns their resource usage.
func (b *clusterBenchmark) settledUsage(ctx context.Context) (cluster.ResourceUsage, error) {
	if err := harness.Sleep(ctx, b.settle); err != nil {
		return cluster.ResourceUsage{}, err
	}
	return b.cluster.Usage()
}
