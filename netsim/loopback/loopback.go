// Package loopback reserves loopback ports for servers that tests start as separate processes.
//
// Asking the kernel for port 0 and closing the listener is not enough. That port lies in the ephemeral range, so
// any other socket may take it before the server starts, or while the server is being restarted.
//
// This package is not public API, and may change at any time.
package loopback

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// The range of ports to reserve from. It lies below the default ephemeral ranges of Linux and macOS.
const portFirst, portCount = 20_000, 12_768

// reservations holds a UDP socket for each reserved port number. The socket does not hinder a TCP listener, but it
// acts as a lock among all processes that use this package, and the kernel releases it when this process exits.
var reservations struct {
	sync.Mutex
	sockets []net.PacketConn
}

// Reserve returns count addresses of the form 127.0.0.1:PORT with free TCP ports. As long as this process runs, no
// other call returns them, in any process. It is safe for concurrent use.
func Reserve(count int) (addrs []string, err error) {
	start := rand.IntN(portCount)
	for i := 0; len(addrs) < count; i++ {
		if i == portCount {
			return nil, fmt.Errorf("no free loopback port: %w", err)
		}
		addr := fmt.Sprint("127.0.0.1:", portFirst+(start+i)%portCount)
		if err = reserveAddress(addr); err == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs, nil
}

func reserveAddress(addr string) error {
	socket, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	// Look for a server by connecting. A trial listener would be inherited by any process that is being forked at
	// this moment, and would keep the port busy until that process has called exec.
	if conn, err := net.Dial("tcp", addr); err == nil {
		conn.Close()
		socket.Close()
		return fmt.Errorf("another server listens at %s", addr)
	}
	reservations.Lock()
	defer reservations.Unlock()
	reservations.sockets = append(reservations.sockets, socket)
	return nil
}
