package s3test

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
)

// listeners holds the loopback addresses of a cluster, and keeps those of crashed nodes from listening. It has a lock
// of its own, because both the application and the simulation use it.
type listeners struct {
	mu        sync.Mutex
	byNode    map[int]*listener // also has AnyNode and calmNode
	isCrashed []bool            // by node
	isClosed  bool
	err       error // of the addresses that could not listen again
}

// listener serves one address.
type listener struct {
	server  *http.Server
	address string
	socket  net.Listener // nil while the address refuses connections
	// anchor holds both ends of a connection to the address. The kernel does not hand out a port that has one, so no
	// other program gets it while socket is nil.
	anchor [2]net.Conn
}

// open returns the address of a node. The first call creates it, with the handler that newHandler returns.
func (ls *listeners) open(node int, newHandler func() http.Handler) (string, error) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.isClosed {
		return "", errClosed
	}
	if ls.byNode[node] == nil {
		l, err := newListener(newHandler())
		if err != nil {
			return "", fmt.Errorf("s3test: %w", err)
		}
		ls.byNode[node] = l
		ls.updateSocket(node, l)
	}
	return ls.byNode[node].address, nil
}

func newListener(handler http.Handler) (*listener, error) {
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	l := &listener{server: &http.Server{Handler: handler}, address: socket.Addr().String(), socket: socket}
	l.anchor[0], err = net.Dial("tcp", l.address)
	if err == nil {
		l.anchor[1], err = socket.Accept()
	}
	if err != nil {
		l.close()
		return nil, err
	}
	go l.server.Serve(socket)
	return l, nil
}

func (ls *listeners) setCrashed(node int, isCrashed bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.isCrashed[node] = isCrashed
	for node, l := range ls.byNode {
		ls.updateSocket(node, l)
	}
}

// updateSocket makes an address listen or refuse connections, according to the state of its nodes.
func (ls *listeners) updateSocket(node int, l *listener) {
	mustRefuse := false
	switch node {
	case calmNode:
	case AnyNode:
		mustRefuse = !slices.Contains(ls.isCrashed, false)
	default:
		mustRefuse = ls.isCrashed[node]
	}

	switch {
	case mustRefuse && l.socket != nil:
		l.socket.Close()
		l.socket = nil
	case !mustRefuse && l.socket == nil:
		socket, err := net.Listen("tcp", l.address)
		if err != nil {
			ls.err = errors.Join(ls.err, fmt.Errorf("s3test: listen again after a crash: %w", err))
			return
		}
		l.socket = socket
		go l.server.Serve(socket)
	}
}

func (ls *listeners) isEmpty() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return len(ls.byNode) == 0
}

// close ends all connections, without waiting for stalled clients.
func (ls *listeners) close() error {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.isClosed = true
	for _, l := range ls.byNode {
		l.close()
	}
	return ls.err
}

func (l *listener) close() {
	l.server.Close()
	if l.socket != nil {
		l.socket.Close() // in case the server has not begun to serve it
	}
	for _, end := range l.anchor {
		if end != nil {
			end.Close()
		}
	}
}

// breakConnection ends the connection of a request without a response, with a reset unless it is to be orderly.
func breakConnection(w http.ResponseWriter, isOrderly bool) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	if !isOrderly {
		conn.(*net.TCPConn).SetLinger(0)
	}
	conn.Close()
}
