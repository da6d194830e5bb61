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
	"granary/bench/report"
	"granary/bench/slow"
)

// objectSize is the size in bytes of the objects that hostile clients transfer. It is large enough that no
// transfer completes.
const objectSize = 64 << 20

// honestEvery is how often an honest client puts an object and reads it. Without a pause they would use all
// CPUs, and measure only who else needs some.
const honestEvery = time.Second

// loadResult holds the latencies of the honest clients and the node's resource usage during one measurement.
type loadResult struct {
	puts, gets slow.Times
	memory     int64
	cpus       float64
}

// measureClients compares the latency of honest clients beside idle connections and beside hostile clients.
func (b *bench) measureClients(ctx context.Context) error {
	quiet, err := b.measureBeside(ctx, "idle", idle, idle, idle, idle)
	if err != nil {
		return fmt.Errorf("beside idle clients: %w", err)
	}
	hostile, err := b.measureBeside(ctx, "hostile", idle, upload, idle, download)
	if err != nil {
		return fmt.Errorf("beside hostile clients: %w", err)
	}
	b.checkSlowdown("PUT", &quiet.puts, &hostile.puts)
	b.checkSlowdown("GET", &quiet.gets, &hostile.gets)
	b.checkBound(hostile.memory <= memoryMax, "the node used %d MB of memory, more than %d", hostile.memory/1e6,
		memoryMax/1_000_000)
	return nil
}

// checkSlowdown checks that the honest clients' p99 latency beside hostile clients is within slowdownMax
// times the p99 beside idle connections.
func (b *bench) checkSlowdown(method string, quiet, hostile *slow.Times) {
	was, is := quiet.Quantile(0.99), hostile.Quantile(0.99)
	b.checkBound(is <= slowdownMax*was, "%s: p99 is %v beside hostile clients, %v beside idle ones", method,
		is.Round(time.Millisecond), was.Round(time.Millisecond))
}

// measureBeside starts a new node and hostile clients that are assigned the given behaviors round-robin. It
// measures the honest clients while the hostile ones are connecting and again afterwards, and returns the
// second result.
func (b *bench) measureBeside(ctx context.Context, name string, behaviors ...behavior) (m loadResult, err error) {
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
	crowd := startCrowd(ctx, hostileAddress, clients)
	first, err := b.runHonestClients(ctx, c, b.settle)
	b.addRequestRows(name+", arriving", &first, "")
	if err == nil {
		m, err = b.runHonestClients(ctx, c, b.span)
	}
	b.addRequestRows(name, &m, fmt.Sprint(crowd.disconnect()))
	return m, err
}

// runHonestClients measures the honest clients for the given duration.
func (b *bench) runHonestClients(ctx context.Context, c *cluster.Cluster, span time.Duration) (m loadResult,
	err error) {
	before, err := c.Nodes[0].Usage()
	if err != nil {
		return m, err
	}
	done, began := make(chan time.Time), time.Now()
	quick, stop := context.WithCancel(ctx)
	defer stop()
	b.contents += 1 << 32
	go func() {
		defer close(done)
		m.puts, m.gets, _ = slow.RunFastClients(quick, c, b.honest, span, b.interval, b.contents)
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
func (b *bench) newHostileClients(ctx context.Context, c *cluster.Cluster, behaviors []behavior) ([]*client, error) {
	s3, err := c.Client(0)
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
	clients := make([]*client, b.hostile)
	for i := range clients {
		one := &client{behavior: behaviors[i%len(behaviors)], fd: -1}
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
		one.head = fmt.Appendf(nil, "%s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", line, get.Host,
			length)
		if err := one.setTarget(c.Nodes[0].S3); err != nil {
			return nil, err
		}
		clients[i] = one
	}
	return clients, nil
}

// setTarget sets the address to which the client connects.
func (c *client) setTarget(addr string) error {
	to, err := net.ResolveTCPAddr("tcp4", addr)
	if err == nil {
		c.to.Port, c.to.Addr = to.Port, [4]byte(to.IP.To4())
	}
	return err
}

// watchMemory samples a node's memory until done is closed, and returns the peak. To protect the machine, it
// fails early if the memory far exceeds memoryMax.
func (b *bench) watchMemory(ctx context.Context, n *cluster.Node, done <-chan time.Time) (peak int64, err error) {
	every := time.NewTicker(time.Second / 2)
	defer every.Stop()
	for {
		u, err := n.Usage()
		if err != nil {
			return peak, fmt.Errorf("%w\n%s", err, n.LogTail(10))
		}
		if peak = u.Peak; u.RSS > 3*memoryMax {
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

// requestColumns are the headings of the cells that report adds to each row.
var requestColumns = []string{"beside", "operation", "operations", "p50 ms", "p99 ms", "failed",
	"most memory MB", "server CPUs"}

// addRequestRows adds a PUT row and a GET row to the table of requests, each followed by extraCells. A failed request
// counts as an exceeded bound.
func (b *bench) addRequestRows(name string, m *loadResult, extraCells ...string) {
	for _, op := range []struct {
		name string
		slow.Times
	}{{"PUT", m.puts}, {"GET", m.gets}} {
		line := []string{fmt.Sprint(b.hostile, " ", name), op.name, fmt.Sprint(len(op.Latencies)),
			report.Short(report.Millis(op.Quantile(0.5))), report.Short(report.Millis(op.Quantile(0.99))),
			fmt.Sprint(len(op.Failed)), fmt.Sprint(m.memory / 1e6), fmt.Sprintf("%.2f", m.cpus)}
		line = append(line, extraCells...)
		if n := len(op.Failed); n > 0 {
			b.checkBound(false, "%s (%s): %d answered, %d failed, the first: %w", op.name, name, len(op.Latencies), n,
				op.Failed[0])
		}
		b.requests = append(b.requests, line)
		fmt.Println(line)
	}
}
