package slow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
)

// TrafficPattern is the traffic pattern of slow clients.
type TrafficPattern string

// The kinds of slow client.
const (
	Idle      TrafficPattern = "idle connections"
	Downloads TrafficPattern = "downloads"
	Uploads   TrafficPattern = "uploads"
)

const (
	// Bucket holds the objects of all clients. It must exist.
	Bucket = "demo"
	// objectSize is the size in bytes of the objects that slow clients transfer. It is large enough that no
	// transfer completes.
	objectSize = 64 << 20
	// stepsPerSecond is how many times a second a slow client sends or receives.
	stepsPerSecond = 4
	// Client sockets use a small receive buffer and Ethernet-sized segments. With loopback's large segments,
	// the kernel would use megabytes per connection.
	receiveBufferBytes, segmentBytes = 64 << 10, 1448
)

// ClientGroup is a set of slow clients of one node, each with its own connection.
type ClientGroup struct {
	conns []net.Conn
	group sync.WaitGroup
	stop  context.CancelFunc
}

// StartClients connects n slow clients of one kind to the first node of a cluster. Each transfers rate bytes
// per second, or stalls after its request headers if rate is 0. The ClientGroup is not safe for concurrent
// use, and the caller must close it.
func StartClients(ctx context.Context, c *cluster.Cluster, kind TrafficPattern, n, rate int) (*ClientGroup, error) {
	client, err := c.S3Client(0)
	if err != nil {
		return nil, err
	}
	if kind == Downloads {
		large := content.Content{ID: 1, Size: objectSize}
		if _, err := client.Client.PutObject(ctx, Bucket, "large", large.Reader(), large.Size,
			minio.PutObjectOptions{}); err != nil {
			return nil, err
		}
	}
	ctx, stop := context.WithCancel(ctx)
	crowd := &ClientGroup{stop: stop}
	for i := range n {
		if err := crowd.addClient(ctx, client, kind, i, rate); err != nil {
			crowd.Close()
			return nil, fmt.Errorf("slow client %d of %d: %w", i+1, n, err)
		}
	}
	return crowd, nil
}

// limitSocketBuffers is a net.Dialer Control function that gives a socket the buffer and segment size of a remote
// client.
func limitSocketBuffers(_, _ string, socket syscall.RawConn) error {
	var errs [2]error
	err := socket.Control(func(fd uintptr) {
		errs[0] = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, receiveBufferBytes)
		errs[1] = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, segmentBytes)
	})
	return errors.Join(err, errs[0], errs[1])
}

func (c *ClientGroup) addClient(ctx context.Context, client *minio.Core, kind TrafficPattern, i, rate int) error {
	dialer := net.Dialer{Control: limitSocketBuffers}
	conn, err := dialer.DialContext(ctx, "tcp", client.EndpointURL().Host)
	if err != nil {
		return err
	}
	c.conns = append(c.conns, conn)
	if kind == Idle { // the request is rejected, but the connection stays open
		_, err := fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", client.EndpointURL().Host)
		return err
	}
	method, length := http.MethodGet, 0
	var u *url.URL
	if kind == Uploads {
		method, length = http.MethodPut, objectSize
		u, err = client.PresignedPutObject(ctx, Bucket, fmt.Sprint("slow/", i), time.Hour)
	} else {
		u, err = client.PresignedGetObject(ctx, Bucket, "large", time.Hour, nil)
	}
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", method,
		u.RequestURI(), u.Host, length); err != nil || rate == 0 {
		return err
	}
	c.group.Go(func() { transferSlowly(ctx, conn, kind, i, rate/stepsPerSecond) })
	return nil
}

// transferSlowly transfers the given number of bytes in each step, until the connection or ctx ends.
func transferSlowly(ctx context.Context, conn net.Conn, kind TrafficPattern, i, bytes int) {
	own := content.Content{ID: uint64(i + 2), Size: objectSize}.Reader()
	every := time.NewTicker(time.Second / stepsPerSecond)
	defer every.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-every.C:
		}
		var err error
		if kind == Uploads {
			_, err = io.CopyN(conn, own, int64(bytes))
		} else {
			_, err = io.CopyN(io.Discard, conn, int64(bytes))
		}
		if err != nil {
			return
		}
	}
}

// Close disconnects the clients.
func (c *ClientGroup) Close() {
	c.stop()
	for _, conn := range c.conns {
		conn.Close()
	}
	c.group.Wait()
}
