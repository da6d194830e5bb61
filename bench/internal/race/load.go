package race

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/core/api/k2v/client"
	"granary/core/s3/auth"
)

const (
	// workers is the number of concurrent clients.
	workers = 12
	// keysPerBucket is the number of keys per bucket. It is small so that requests contend for the same rows.
	keysPerBucket = 8
	// cancelOneIn sets the fraction of operations, one in this many, that their client cancels at a random
	// time.
	cancelOneIn = 3
	// failurePause keeps a worker from spinning on the refused connections of a node that is down.
	failurePause = 20 * time.Millisecond
)

// The buckets of the load.
const (
	plainBucket     = "plain"
	weakBucket      = "weak"
	versionedBucket = "versioned"
)

var buckets = []string{plainBucket, weakBucket, versionedBucket}

// outcomeCounts counts the results of one kind of operation.
type outcomeCounts struct {
	succeeded, cancelled, failed int
	lastError                    error
	latency                      time.Duration // latency of the most recent success
}

// clientLoad is a set of running clients.
type clientLoad struct {
	s3      []*minio.Core   // by node
	k2v     []client.Client // by node
	stop    context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex
	outcomes []outcomeCounts // by index in operations
}

// startLoad starts the clients. They run until finish is called.
func startLoad(ctx context.Context, c *cluster.Cluster) (*clientLoad, error) {
	l := &clientLoad{outcomes: make([]outcomeCounts, len(operations))}
	for i, n := range c.Nodes {
		s3, err := c.S3Client(i)
		if err != nil {
			return nil, err
		}
		l.s3 = append(l.s3, s3)
		l.k2v = append(l.k2v, client.Client{
			HTTP:     http.DefaultClient,
			Endpoint: "http://" + n.K2V,
			Bucket:   plainBucket,
			Region:   cluster.Region,
			Key:      auth.KeyID(c.Key.ID),
			Secret:   auth.Secret(c.Key.Secret),
			Now:      time.Now,
		})
	}
	ctx, l.stop = context.WithCancel(ctx)
	for range workers {
		l.running.Go(func() {
			for ctx.Err() == nil {
				l.runOperation(ctx, rand.IntN(len(operations)))
			}
		})
	}
	return l, nil
}

// runOperation runs one operation through a random node, and counts its outcome. A cancellation comes within
// the operation's recent latency, so that it hits every phase of a request however fast the machine is.
func (l *clientLoad) runOperation(ctx context.Context, index int) {
	l.mu.Lock()
	latency := l.outcomes[index].latency
	l.mu.Unlock()
	if latency > 0 && rand.IntN(cancelOneIn) == 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, rand.N(latency))
		defer cancel()
	}
	node, began := rand.IntN(len(l.s3)), time.Now()
	err := operations[index].run(ctx, requestTarget{
		s3:     l.s3[node],
		k2v:    &l.k2v[node],
		bucket: buckets[rand.IntN(len(buckets))],
		key:    fmt.Sprint("key", rand.IntN(keysPerBucket)),
	})
	l.mu.Lock()
	switch o := &l.outcomes[index]; {
	case err == nil:
		o.succeeded, o.latency = o.succeeded+1, time.Since(began)
	case ctx.Err() != nil:
		o.cancelled++
	default:
		o.failed, o.lastError = o.failed+1, err
		defer time.Sleep(failurePause)
	}
	l.mu.Unlock()
}

// stopAndReport stops the clients and prints the outcomes. Failures are expected, since nodes are down and clients
// conflict. It returns an error if an operation never succeeded, because its code was not exercised then.
func (l *clientLoad) stopAndReport(out io.Writer) error {
	l.stop()
	l.running.Wait()
	var errs []error
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "operation\tsucceeded\tcancelled\tfailed")
	for i, o := range l.outcomes {
		fmt.Fprintf(table, "%s\t%d\t%d\t%d\n", operations[i].name, o.succeeded, o.cancelled, o.failed)
		if o.succeeded == 0 {
			errs = append(errs, fmt.Errorf("%s never succeeded; last error: %v", operations[i].name, o.lastError))
		}
	}
	return errors.Join(append(errs, table.Flush())...)
}
