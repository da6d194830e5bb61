//go:build linux

package wan

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"granary/netsim"
)

// socketAddr returns the address of a network's control socket. The socket is abstract, so it has no file and
// disappears with its process.
func socketAddr(name string) *net.UnixAddr {
	return &net.UnixAddr{Net: "unix", Name: "@netsim-wan/" + name}
}

const (
	messageMax      = 64 << 10
	responseTimeout = 10 * time.Second
)

// A client sends one request per connection and receives a response. The response to "space" carries the
// namespace as a file descriptor.
type (
	controlRequest struct {
		Op       string
		A, B     string            // names of nodes or zones
		Settings map[string]string // path settings, for "set"
		Reset    bool
		Timeout  time.Duration  // for "nat-timeout"
		Up, Down netsim.BitRate // for "rates"
		Seed     uint64         // for "synchronize"
		Position time.Duration  // for "synchronize"
	}
	controlResponse struct {
		Error  string     `json:",omitempty"`
		Places []NodeInfo `json:",omitempty"`
		Stats  *Stats     `json:",omitempty"`
	}
)

// ErrAlreadyRunning means that a network with the same name is already running.
var ErrAlreadyRunning = errors.New("a network with that name is already up")

// ServeControl lets other processes control the network under the given name. It returns when ctx is done, a client
// shuts the network down, or the router stops; the caller must then close the network. Only root and this
// process's user may connect. Errors: ErrAlreadyRunning, or a system error.
func ServeControl(ctx context.Context, name string, n *Network) error {
	l, err := net.ListenUnix("unix", socketAddr(name))
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("%s: %w: stop it with wan down", name, ErrAlreadyRunning)
	}
	if err != nil {
		return err
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	go func() {
		<-n.ended
		end()
	}()
	for {
		c, err := l.AcceptUnix()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		go n.serveConn(c, end)
	}
}

// serveConn handles the single request of a control connection.
func (n *Network) serveConn(c *net.UnixConn, end context.CancelFunc) {
	defer c.Close()
	c.SetDeadline(time.Now().Add(responseTimeout))
	if !isTrustedPeer(c) {
		return
	}
	buf := make([]byte, messageMax)
	size, err := c.Read(buf)
	if err != nil {
		return
	}
	var (
		q      controlRequest
		a      controlResponse
		rights []byte
	)
	if err := json.Unmarshal(buf[:size], &q); err != nil {
		a.Error = err.Error()
	} else if err := n.handleRequest(q, &a, &rights); err != nil {
		a = controlResponse{Error: err.Error()}
	}
	text, err := json.Marshal(a)
	if err != nil {
		return
	}
	c.WriteMsgUnix(text, rights, nil)
	if q.Op == "down" {
		end()
	}
}

// isTrustedPeer reports whether the peer process runs as root or as this process's user.
func isTrustedPeer(c *net.UnixConn) bool {
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}
	var who *unix.Ucred
	controlErr := raw.Control(func(fd uintptr) {
		who, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	return controlErr == nil && err == nil && (who.Uid == 0 || int(who.Uid) == os.Getuid())
}

func (n *Network) handleRequest(q controlRequest, a *controlResponse, rights *[]byte) error {
	a.Places = n.Nodes()
	switch q.Op {
	case "places", "down":
		return nil
	case "space":
		one, err := n.findNode(q.A)
		if err == nil {
			*rights = unix.UnixRights(int(one.ns.file.Fd()))
		}
		return err
	case "cut":
		return n.Cut(q.A, q.B)
	case "heal":
		return n.Heal(q.A, q.B)
	case "set":
		path, err := n.Path(q.A, q.B)
		for setting, value := range q.Settings {
			if err == nil {
				path, err = path.WithSetting(setting, value)
			}
		}
		if err != nil {
			return err
		}
		return n.SetLink(netsim.Link{From: q.A, To: q.B, Path: path})
	case "rates":
		return n.SetZoneRates(q.A, q.Up, q.Down)
	case "hold-rates":
		return n.HoldRates()
	case "synchronize":
		return n.Synchronize(q.Seed, q.Position)
	case "nat-timeout":
		return n.SetNATTimeout(q.A, q.Timeout)
	case "renumber":
		return n.ChangePublicAddress(q.A)
	case "stats":
		s := n.Stats(q.Reset)
		a.Stats = &s
		return nil
	}
	return fmt.Errorf("operation %q: %w", q.Op, errors.ErrUnsupported)
}
