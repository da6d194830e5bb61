package hostile

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/slow"
	"granary/bench/report"
)

// objectSize is the size in bytes of the objects that hostile clients transfer. It is large enough that no
// transfer completes.
const objectSize = 64 << 20

// honestInterval is the interval at which a well-behaved client writes an object and reads it back. Without a
// pause these clients would saturate the CPUs, and the benchmark would measure only CPU contention.
//
// The interval is deliberately not a multiple of the hostile clients' tick. Otherwise either every request of a run
// would coincide with one of their bursts, or none would, depending on the moment at which the run began.
const honestInterval = 1010 * time.Millisecond

// loadResult holds the latencies of the honest clients and the node's resource usage during one measurement.
type loadResult struct {
	puts, gets slow.RequestStats
	memory     int64
	cpus       float64
}

// measureClients measures the latency of well-behaved clients, first with idle connections and then with
// hostile clients, and checks the slowdown and the node's memory.
func (b *benchmark) measureClients(ctx context.Context) error {
	quiet, err := b.measureWithHostileClients(ctx, "idle", idle, idle, idle, idle)
	if err != nil {
		return fmt.Errorf("beside idle clients: %w", err)
	}
	hostile, err := b.measureWithHostileClients(ctx, "hostile", idle, upload, idle, download)
	if err != nil {
		return fmt.Errorf("beside hostile clients: %w", err)
	}
	b.checkSlowdown("PUT", &quiet.puts, &hostile.puts)
	b.checkSlowdown("GET", &quiet.gets, &hostile.gets)
	b.recordViolationUnless(hostile.memory <= memoryMax, "the node used %d MB of memory, more than %d",
		hostile.memory/1e6, memoryMax/1_000_000)
	return nil
}

// checkSlowdown checks that the honest clients' p99 latency beside hostile clients is within slowdownMax
// times the p99 beside idle connections.
func (b *benchmark) checkSlowdown(method string, quiet, hostile *slow.RequestStats) {
	was, is := quiet.Quantile(0.99), hostile.Quantile(0.99)
	b.recordViolationUnless(is <= slowdownMax*was, "%s: p99 is %v beside hostile clients, %v beside idle ones", method,
		is.Round(time.Millisecond), was.Round(time.Millisecond))
}

// measureWithHostileClients starts a new node and hostile clients that are assigned the given behaviors round-robin. It
// measures the honest clients while the hostile ones are connecting and again afterwards, and returns the
// second result.
func (b *benchmark) measureWithHostileClients(ctx context.Context, name string,
	behaviors ...behavior) (m loadResult, err error) {
	c, _, err := cluster.StartDev(ctx, b.clusterOptions(name))
	if err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	clients, err := b.newHostileClients(ctx, c, behaviors)
	if err != nil {
		return m, err
	}
	c.SourceIP = honestAddress
	crowd := startHostileGroup(ctx, hostileAddress, clients)
	first, err := b.runHonestClients(ctx, c, b.settle)
	b.addRequestRows(name+", arriving", &first, "")
	if err == nil {
		m, err = b.runHonestClients(ctx, c, b.duration)
	}
	b.addRequestRows(name, &m, fmt.Sprint(crowd.disconnect()))
	return m, err
}

// runHonestClients measures the honest clients for the given duration.
func (b *benchmark) runHonestClients(ctx context.Context, c *cluster.Cluster, span time.Duration) (m loadResult,
	err error) {
	before, err := c.Nodes[0].Usage()
	if err != nil {
		return m, err
	}
	done, began := make(chan time.Time), time.Now()
	quick, stop := context.WithCancel(ctx)
	defer stop()
	b.firstContentID += 1 << 32
	go func() {
		defer close(done)
		m.puts, m.gets, _ = slow.RunFastClients(quick, c, b.honest, span, b.interval, b.firstContentID)
	}()
	m.memory, err = b.watchMemory(ctx, c.Nodes[0], done)
	stop()
	<-done
	if err != nil {
		return m, err
	}
	after, err := c.Nodes[0].Usage()
	m.cpus = (after.CPU - before.CPU).Seconds() / time.Since(began).Seconds()
	return m, err
}

// newHostileClients prepares the hostile clients and their requests, without connecting them.
func (b *benchmark) newHostileClients(ctx context.Context, c *cluster.Cluster,
	behaviors []behavior) ([]*hostileClient, error) {
	s3, err := c.S3Client(0)
	if err != nil {
		return nil, err
	}
	large := content.Content{ID: 1, Size: objectSize}
	if _, err := s3.Client.PutObject(ctx, slow.Bucket, "large", large.Reader(), large.Size,
		minio.PutObjectOptions{}); err != nil {
		return nil, err
	}
	get, err := s3.PresignedGetObject(ctx, slow.Bucket, "large", time.Hour, nil)
	if err != nil {
		return nil, err
	}
	clients := make([]*hostileClient, b.hostile)
	for i := range clients {
		one := &hostileClient{behavior: behaviors[i%len(behaviors)], fd: -1}
		line, length := "GET /", 0
		switch one.behavior {
		case upload:
			put, err := s3.PresignedPutObject(ctx, slow.Bucket, fmt.Sprint("slow/", i), time.Hour)
			if err != nil {
				return nil, err
			}
			line, length = "PUT "+put.RequestURI(), objectSize
		case download:
			line = "GET " + get.RequestURI()
		}
		one.head = fmt.Appendf(nil, "%s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", line, get.Host, length)
		if err := one.setTarget(c.Nodes[0].S3); err != nil {
			return nil, err
		}
		clients[i] = one
	}
	return clients, nil
}

// setTarget sets the address to which the client connects.
func (c *hostileClient) setTarget(addr string) error {
	to, err := net.ResolveTCPAddr("tcp4", addr)
	if err == nil {
		c.to.Port, c.to.Addr = to.Port, [4]byte(to.IP.To4())
	}
	return err
}

// watchMemory samples a node's memory until done is closed, and returns the peak. To protect the machine, it
// fails early if the memory far exceeds memoryMax.
func (b *benchmark) watchMemory(ctx context.Context, n *cluster.Node, done <-chan time.Time) (peak int64, err error) {
	every := time.NewTicker(time.Second / 2)
	defer every.Stop()
	for {
		u, err := n.Usage()
		if err != nil {
			return peak, fmt.Errorf("%w\n%s", err, n.LogTail(10))
		}
		if peak = u.PeakRSS; u.RSS > 3*memoryMax {
			return peak, fmt.Errorf("aborted: the node used %d MB of memory", u.RSS/1e6)
		}
		select {
		case <-done:
			return peak, nil
		case <-ctx.Done():
			return peak, context.Cause(ctx)
		case <-every.C:
		}
	}
}

// requestColumns holds the column headings for the rows that addRequestRows adds.
var requestColumns = []string{"beside", "operation", "operations", "p50 ms", "p99 ms", "failed",
	"most memory MB", "server CPUs"}

// addRequestRows adds a PUT row and a GET row to the table of requests, each followed by extraCells. A failed request
// counts as an exceeded bound.
func (b *benchmark) addRequestRows(name string, m *loadResult, extraCells ...string) {
	for _, op := range []struct {
		name string
		slow.RequestStats
	}{{"PUT", m.puts}, {"GET", m.gets}} {
		line := []string{fmt.Sprint(b.hostile, " ", name), op.name, fmt.Sprint(len(op.Latencies)),
			report.FormatNumber(report.Millis(op.Quantile(0.5))), report.FormatNumber(report.Millis(op.Quantile(0.99))),
			fmt.Sprint(len(op.Failed)), fmt.Sprint(m.memory / 1e6), fmt.Sprintf("%.2f", m.cpus)}
		line = append(line, extraCells...)
		if n := len(op.Failed); n > 0 {
			b.recordViolationUnless(false, "%s (%s): %d answered, %d failed, the first: %w", op.name, name,
				len(op.Latencies), n, op.Failed[0])
		}
		b.requestRows = append(b.requestRows, line)
		fmt.Println(line)
	}
}
