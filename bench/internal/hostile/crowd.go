package hostile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"granary/bench/content"
)

// behavior is the traffic pattern of a hostile client. A client that loses its connection reconnects.
type behavior int

const (
	silent   behavior = iota // sends no data
	idle                     // sends one request, which is rejected, and then stays idle
	upload                   // sends part of a block immediately, and then trickleBytes per second
	download                 // reads trickleBytes per second
)

const (
	// ticksPerSecond is the number of time slots in a second. Each client acts in one slot.
	ticksPerSecond = 10
	// connectsPerTick is the maximum number of connections that the hostile clients open in one tick.
	connectsPerTick = 100
	// reconnectDelay is how long a client waits after losing its connection. If thousands reconnected
	// immediately, the benchmark would measure only the node's accept rate.
	reconnectDelay = 30 * time.Second
	// trickleBytes is the number of bytes that a slow client sends or reads per second.
	trickleBytes = 1 << 10
	// uploadBurstBytes is the size of a slow upload's initial burst. Its first block then stays incomplete for a
	// quarter of an hour.
	uploadBurstBytes = 64 << 10
	// receiveBufferBytes is the size of a client's receive buffer. With a larger buffer, the kernel would absorb the
	// whole download.
	receiveBufferBytes = 64 << 10
)

// hostileClient is a connection that ties up a node's resources by staying idle or transferring data very
// slowly.
type hostileClient struct {
	behavior
	to             syscall.SockaddrInet4
	head           []byte // request line and headers
	fd             int    // -1 while disconnected
	disconnectedAt time.Time
	sent           int  // bytes sent, including head
	gotResponse    bool // at least one byte has been received
}

// hostileGroup is a set of hostile clients that share a source address. A single goroutine drives them all with
// non-blocking system calls, so that they use little CPU time.
type hostileGroup struct {
	from      [4]byte
	clients   []*hostileClient
	body      []byte // request body for uploads
	buf       [trickleBytes]byte
	stop      context.CancelFunc
	done      chan struct{}
	openConns int // connections that were open at the end, valid after done
}

// startHostileGroup starts a goroutine that connects the clients from the given source address and generates
// their traffic.
func startHostileGroup(ctx context.Context, from [4]byte, clients []*hostileClient) *hostileGroup {
	ctx, stop := context.WithCancel(ctx)
	c := &hostileGroup{
		from:    from,
		clients: clients,
		body:    content.Content{ID: 2, Size: 1 << 20}.Bytes(),
		stop:    stop,
		done:    make(chan struct{}),
	}
	go c.run(ctx)
	return c
}

// disconnect stops the clients and returns the number of connections that the node had left open.
func (g *hostileGroup) disconnect() int {
	g.stop()
	<-g.done
	return g.openConns
}

func (g *hostileGroup) run(ctx context.Context) {
	defer close(g.done)
	every := time.NewTicker(time.Second / ticksPerSecond)
	defer every.Stop()
	for tick := 0; ; tick++ {
		select {
		case <-ctx.Done():
			for _, one := range g.clients {
				if one.fd >= 0 {
					g.openConns++
					syscall.Close(one.fd)
				}
			}
			return
		case <-every.C:
		}
		opened := 0
		for i := tick % ticksPerSecond; i < len(g.clients); i += ticksPerSecond {
			one := g.clients[i]
			if one.fd < 0 && opened < connectsPerTick && time.Since(one.disconnectedAt) > reconnectDelay {
				opened++
				one.connect(g.from)
			}
			if one.fd >= 0 && !g.serviceClient(i) {
				syscall.Close(one.fd)
				one.fd, one.disconnectedAt = -1, time.Now()
			}
		}
	}
}

// connect starts a non-blocking connection attempt. A failure is detected by serviceClient or retried on a
// later tick.
func (c *hostileClient) connect(from [4]byte) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return
	}
	err = errors.Join(syscall.SetNonblock(fd, true),
		syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_RCVBUF, receiveBufferBytes),
		syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1}),
		syscall.Bind(fd, &syscall.SockaddrInet4{Addr: from}))
	if err == nil {
		err = syscall.Connect(fd, &c.to)
	}
	if err != nil && !errors.Is(err, syscall.EINPROGRESS) {
		syscall.Close(fd)
		return
	}
	c.fd = fd
	c.sent = 0
	c.gotResponse = false
}

// serviceClient performs one round of non-blocking reads and writes for client i, and reports whether its
// connection should stay open.
func (g *hostileGroup) serviceClient(i int) bool {
	one := g.clients[i]
	n, err := syscall.Read(one.fd, g.buf[:])
	if (err != nil && !errors.Is(err, syscall.EAGAIN)) || (err == nil && n == 0) {
		return false
	}
	if n > 0 && (one.behavior == upload || // an early response means that the node rejected the upload
		(one.behavior == download && !one.gotResponse && !bytes.HasPrefix(g.buf[:n], []byte("HTTP/1.1 200 ")))) {
		return false
	}
	one.gotResponse = one.gotResponse || n > 0
	for one.sent < len(one.head) {
		if !one.send(one.head[one.sent:]) {
			return true
		}
	}
	if one.behavior != upload {
		return true
	}
	for one.sent < uploadBurstBytes {
		if !one.send(g.body[one.sent:uploadBurstBytes]) {
			return true
		}
	}
	one.send(g.body[:trickleBytes])
	return true
}

// send writes as much of p as fits into the socket buffer, and reports whether the write succeeded.
func (c *hostileClient) send(p []byte) bool {
	n, err := syscall.Write(c.fd, p)
	if err != nil {
		return false // the buffer is full or the connection is lost; the next Read distinguishes them
	}
	c.sent += n
	return true
}

// raiseFileLimit raises the open-file limit of this process and its children to at least files.
func raiseFileLimit(files uint64) error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return err
	}
	limit.Cur, limit.Max = max(limit.Cur, files), max(limit.Max, files)
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("%d open files are needed: raise the limit by ulimit -n, or run as root: %w", files, err)
	}
	return nil
}
