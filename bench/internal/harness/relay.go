package harness

import (
	"io"
	"net"
	"sync"
	"time"
)

// RelayConnections forwards the connections of l to an address, until l is closed. They share the rate in each
// direction, which is in bytes per second. A rate of 0 means no limit.
func RelayConnections(l net.Listener, address string, rate int) {
	up, down := &line{rate: rate}, &line{rate: rate}
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", address)
		if err != nil {
			client.Close()
			continue
		}
		go up.copyBytes(server, client)
		go down.copyBytes(client, server)
	}
}

// line is one direction of a slow line.
type line struct {
	rate   int // bytes per second
	mu     sync.Mutex
	freeAt time.Time
}

// copyBytes copies until either connection fails, and then closes dst.
func (l *line) copyBytes(dst, src net.Conn) {
	defer dst.Close()
	if l.rate == 0 {
		io.Copy(dst, src)
		return
	}

	const slack = 20 * time.Millisecond // makes up for late wake-ups
	for buf := make([]byte, 8<<10); ; {
		n, err := src.Read(buf)
		if err != nil {
			return
		}
		l.mu.Lock()
		wait := max(time.Until(l.freeAt), -slack) + time.Duration(n)*time.Second/time.Duration(l.rate)
		l.freeAt = time.Now().Add(wait)
		l.mu.Unlock()
		time.Sleep(wait)
		if _, err := dst.Write(buf[:n]); err != nil {
			return
		}
	}
}
