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

// behavior is what a hostile client does on its connection. When it loses that, it opens a new one.
type behavior int

const (
	silent   behavior = iota // sends nothing
	idle                     // sends one request, which is refused, and no other
	upload                   // sends a part of a block at once, and a little every second after that
	download                 // takes a little every second
)

const (
	// ticks is how many parts a second has. Each client acts in one of them.
	ticks = 10
	// openMax is how many connections a crowd opens in a tick.
	openMax = 100
	// pause is how long a client waits after it lost a connection. Thousands that return at once would
	// measure how fast the node accepts.
	pause = 30 * time.Second
	// littleBytes is what a slow client sends or takes every second.
	littleBytes = 1 << 10
	// uploadBytes is what a slow upload sends at once. Its first block is not whole for a quarter of an hour.
	uploadBytes = 64 << 10
	// windowBytes is the receive buffer of a client. With larger ones the kernel takes the whole download.
	windowBytes = 64 << 10
)

// client is one hostile client.
type client struct {
	behavior
	to   syscall.SockaddrInet4
	head []byte // of its request
	fd   int    // -1: not connected
	lost time.Time
	sent int  // bytes, with the head
	read bool // something came
}

// crowd is many hostile clients at one address. One goroutine serves them all, by system calls that do not
// wait, so that they cost little CPU.
type crowd struct {
	from    [4]byte
	clients []*client
	body    []byte // of uploads
	buf     [littleBytes]byte
	stop    context.CancelFunc
	done    chan struct{}
	held    int // connections that were open at the end, valid after done
}

// gather starts a crowd at an address.
func gather(ctx context.Context, from [4]byte, clients []*client) *crowd {
	ctx, stop := context.WithCancel(ctx)
	c := &crowd{from: from, clients: clients, body: content.Content{ID: 2, Size: 1 << 20}.Bytes(), stop: stop,
		done: make(chan struct{})}
	go c.run(ctx)
	return c
}

// disperse disconnects the clients, and returns how many connections the node had left to them.
func (c *crowd) disperse() int {
	c.stop()
	<-c.done
	return c.held
}

func (c *crowd) run(ctx context.Context) {
	defer close(c.done)
	every := time.NewTicker(time.Second / ticks)
	defer every.Stop()
	for tick := 0; ; tick++ {
		select {
		case <-ctx.Done():
			for _, one := range c.clients {
				if one.fd >= 0 {
					c.held++
					syscall.Close(one.fd)
				}
			}
			return
		case <-every.C:
		}
		opened := 0
		for i := tick % ticks; i < len(c.clients); i += ticks {
			one := c.clients[i]
			if one.fd < 0 && opened < openMax && time.Since(one.lost) > pause {
				opened++
				one.connect(c.from)
			}
			if one.fd >= 0 && !c.act(i) {
				syscall.Close(one.fd)
				one.fd, one.lost = -1, time.Now()
			}
		}
	}
}

// connect begins to connect. If that fails, act will tell, or the next tick tries again.
func (c *client) connect(from [4]byte) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return
	}
	err = errors.Join(syscall.SetNonblock(fd, true),
		syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_RCVBUF, windowBytes),
		syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1}),
		syscall.Bind(fd, &syscall.SockaddrInet4{Addr: from}))
	if err == nil {
		err = syscall.Connect(fd, &c.to)
	}
	if err != nil && !errors.Is(err, syscall.EINPROGRESS) {
		syscall.Close(fd)
		return
	}
	c.fd, c.sent, c.read = fd, 0, false
}

// act lets a client receive and send what it can, and reports whether it keeps its connection.
func (c *crowd) act(i int) bool {
	one := c.clients[i]
	n, err := syscall.Read(one.fd, c.buf[:])
	if err != nil && !errors.Is(err, syscall.EAGAIN) || err == nil && n == 0 {
		return false
	}
	if n > 0 && (one.behavior == upload || // the node refuses it
		one.behavior == download && !one.read && !bytes.HasPrefix(c.buf[:n], []byte("HTTP/1.1 200 "))) {
		return false
	}
	one.read = one.read || n > 0
	for one.sent < len(one.head) {
		if !one.send(one.head[one.sent:]) {
			return true
		}
	}
	if one.behavior != upload {
		return true
	}
	for one.sent < uploadBytes {
		if !one.send(c.body[one.sent:uploadBytes]) {
			return true
		}
	}
	one.send(c.body[:littleBytes])
	return true
}

// send sends as much of p as fits into the buffer of the connection, and reports whether that was anything.
func (c *client) send(p []byte) bool {
	n, err := syscall.Write(c.fd, p)
	if err != nil {
		return false // full, or lost: the next Read tells
	}
	c.sent += n
	return true
}

// raiseFileLimit lets this process and its children open so many files.
func raiseFileLimit(files uint64) error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return err
	}
	limit.Cur, limit.Max = max(limit.Cur, files), max(limit.Max, files)
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("%d open files are needed: raise the limit by ulimit -n, or run as root: %w", files,
			err)
	}
	return nil
}
