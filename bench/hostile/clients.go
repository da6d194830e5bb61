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

// objectSize is the size of what hostile clients transfer, in bytes: more than any of them completes.
const objectSize = 64 << 20

// honestEvery is how often an honest client puts an object and reads it. Without a pause they would use all
// CPUs, and measure only who else needs some.
const honestEvery = time.Second

// measured are the requests of honest clients beside a crowd, and what the node used.
type measured struct {
	puts, gets slow.Times
	memory     int64
	cpus       float64
}

// clients compares honest clients beside idle ones and beside hostile ones.
func (b *bench) clients(ctx context.Context) error {
	quiet, err := b.beside(ctx, "idle", idle, idle, idle, idle)
	if err != nil {
		return fmt.Errorf("beside idle clients: %w", err)
	}
	hostile, err := b.beside(ctx, "hostile", idle, upload, idle, download)
	if err != nil {
		return fmt.Errorf("beside hostile clients: %w", err)
	}
	b.compare("PUT", &quiet.puts, &hostile.puts)
	b.compare("GET", &quiet.gets, &hostile.gets)
	b.bound(hostile.memory <= memoryMax, "the node took %d MB of memory, more than %d", hostile.memory/1e6,
		memoryMax/1_000_000)
	return nil
}

// compare checks the requests of honest clients beside idle and beside hostile ones.
func (b *bench) compare(method string, quiet, hostile *slow.Times) {
	was, is := quiet.At(0.99), hostile.At(0.99)
	b.bound(is <= slowdownMax*was, "%s: p99 is %v beside hostile clients, %v beside idle ones", method,
		is.Round(time.Millisecond), was.Round(time.Millisecond))
}

// beside measures honest clients beside hostile ones with the given behaviors in turn, on a store of its own:
// while those arrive, and then again. It returns the latter.
func (b *bench) beside(ctx context.Context, name string, behaviors ...behavior) (m measured, err error) {
	c, _, err := cluster.Dev(ctx, b.options(name))
	if err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	clients, err := b.invent(ctx, c, behaviors)
	if err != nil {
		return m, err
	}
	c.From = honestAddress
	crowd := gather(ctx, hostileAddress, clients)
	first, err := b.work(ctx, c, b.settle)
	b.report(name+", arriving", &first, "")
	if err == nil {
		m, err = b.work(ctx, c, b.span)
	}
	b.report(name, &m, fmt.Sprint(crowd.disperse()))
	return m, err
}

// work measures honest clients for some time.
func (b *bench) work(ctx context.Context, c *cluster.Cluster, span time.Duration) (m measured, err error) {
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
		m.puts, m.gets, _ = slow.Quick(quick, c, b.honest, span, b.interval, b.contents)
	}()
	m.memory, err = b.watch(ctx, c.Nodes[0], done)
	stop()
	<-done
	if err != nil {
		return m, err
	}
	after, err := c.Nodes[0].Usage()
	m.cpus = (after.CPU - before.CPU).Seconds() / time.Since(began).Seconds()
	return m, err
}

// invent returns hostile clients of a store.
func (b *bench) invent(ctx context.Context, c *cluster.Cluster, behaviors []behavior) ([]*client, error) {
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
		if err := one.aim(c.Nodes[0].S3); err != nil {
			return nil, err
		}
		clients[i] = one
	}
	return clients, nil
}

// aim sets the server of a client.
func (c *client) aim(addr string) error {
	to, err := net.ResolveTCPAddr("tcp4", addr)
	if err == nil {
		c.to.Port, c.to.Addr = to.Port, [4]byte(to.IP.To4())
	}
	return err
}

// watch returns the largest memory of a node until done. It fails if that is far beyond its bound, to spare
// the machine.
func (b *bench) watch(ctx context.Context, n *cluster.Node, done <-chan time.Time) (most int64, err error) {
	every := time.NewTicker(time.Second / 2)
	defer every.Stop()
	for {
		u, err := n.Usage()
		if err != nil {
			return most, fmt.Errorf("%w\n%s", err, n.LogTail(10))
		}
		if most = u.Peak; u.RSS > 3*memoryMax {
			return most, fmt.Errorf("the node took %d MB of memory: ended", u.RSS/1e6)
		}
		select {
		case <-done:
			return most, nil
		case <-ctx.Done():
			return most, context.Cause(ctx)
		case <-every.C:
		}
	}
}

// requestColumns are the headings of the cells that report adds to each row.
var requestColumns = []string{"beside", "operation", "operations", "p50 ms", "p99 ms", "failed",
	"most memory MB", "server CPUs"}

// report adds a PUT row and a GET row to the table of requests, each followed by extraCells. A failed request
// counts as an exceeded bound.
func (b *bench) report(name string, m *measured, extraCells ...string) {
	for _, op := range []struct {
		name string
		slow.Times
	}{{"PUT", m.puts}, {"GET", m.gets}} {
		line := []string{fmt.Sprint(b.hostile, " ", name), op.name, fmt.Sprint(len(op.Took)),
			report.Short(report.Millis(op.At(0.5))), report.Short(report.Millis(op.At(0.99))),
			fmt.Sprint(len(op.Failed)), fmt.Sprint(m.memory / 1e6), fmt.Sprintf("%.2f", m.cpus)}
		line = append(line, extraCells...)
		if n := len(op.Failed); n > 0 {
			b.bound(false, "%s (%s): %d answered, %d failed, the first: %w", op.name, name, len(op.Took), n,
				op.Failed[0])
		}
		b.requests = append(b.requests, line)
		fmt.Println(line)
	}
}
