package imap_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"granary/core/mail/imap"
	"granary/core/rt"
	"granary/sim/testtier"
	"granary/sim/world"
)

// roundTrip is the time between two zones.
const roundTrip = 100 * time.Millisecond

// cluster is a simulated world with an IMAP server in each of its three zones.
type cluster struct {
	*world.MailWorld
	servers []*imap.Server
	clients []*client
}

// newCluster returns a cluster that ends with the test.
func newCluster(t testing.TB) *cluster {
	c := openCluster(t)
	t.Cleanup(func() { c.Close() })
	return c
}

func openCluster(t testing.TB) *cluster {
	testtier.SkipSlow(t, "TestStories")
	w, err := world.NewMailWorld(world.ThreeZoneOptions(1, roundTrip))
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{MailWorld: w}
	for _, store := range w.Stores {
		c.servers = append(c.servers, imap.New(w.Env, store, imap.Options{Version: "1.0"}))
	}
	return c
}

// do runs f as a task of the world, and ends the connections that it has left.
func (c *cluster) do(t testing.TB, f func(ctx context.Context)) {
	t.Helper()
	err := c.Do(20*time.Minute, func(ctx context.Context) error {
		f(ctx)
		for _, cl := range c.clients {
			cl.hangUp()
		}
		c.clients = nil
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// client is both ends of a connection: its methods in upper case are the server's.
type client struct {
	env      rt.Env
	in, out  []byte
	readable rt.Waiter // the server waits here for input
	settled  rt.Waiter // the test waits here until the server waits
	reading  bool
	closed   bool // by the client
	stalled  bool // the client reads nothing
	ended    bool // Serve has returned
	err      error
	stop     func() // ends the context of Serve
	onWrite  func() // is called once, before the next write

	secure, canTLS bool
	largestWrite   int
}

// connect returns a client of the server in a zone, which has its greeting.
func (c *cluster) connect(ctx context.Context, zone int, secure bool) *client {
	cl := &client{
		env:      c.Env,
		readable: c.Env.NewWaiter(),
		settled:  c.Env.NewWaiter(),
		secure:   secure,
		canTLS:   !secure,
	}
	ctx, cl.stop = c.Env.WithCancel(ctx)
	c.clients = append(c.clients, cl)
	c.Env.Go("session", func() {
		cl.err, cl.ended = c.servers[zone].Serve(ctx, cl), true
		cl.settled.Unpark()
	})
	cl.send("")
	return cl
}

// login returns a client that is logged in.
func (c *cluster) login(ctx context.Context, zone int) *client {
	cl := c.connect(ctx, zone, true)
	cl.ask(`LOGIN ` + world.MailAddress + ` "` + world.MailPassword + `"`)
	return cl
}

// send sends bytes, and waits until the server wants more, or has ended.
func (c *client) send(text string) {
	c.in = append(c.in, text...)
	c.readable.Unpark()
	for !c.ended && (!c.reading || len(c.in) > 0 || c.closed) {
		_ = c.settled.Park(rt.Forever)
	}
}

// received returns what the server has sent since the last call.
func (c *client) received() string {
	text := string(c.out)
	c.out = nil
	return text
}

// ask sends a command with the tag t, and returns the responses.
func (c *client) ask(command string) string {
	c.send("t " + command + "\r\n")
	return c.received()
}

func (c *client) hangUp() {
	c.closed = true
	c.send("")
	c.stop()
}

func (c *client) Read(ctx context.Context, p []byte) (int, error) {
	defer func() { c.reading = false }()
	for len(c.in) == 0 {
		if c.closed {
			return 0, io.EOF
		}
		c.reading = true
		c.settled.Unpark()
		if err := c.readable.Park(ctx); err != nil {
			return 0, err
		}
	}
	n := copy(p, c.in)
	c.in = c.in[n:]
	return n, nil
}

func (c *client) Write(ctx context.Context, p []byte) error {
	if f := c.onWrite; f != nil {
		c.onWrite = nil
		f()
	}
	if c.stalled {
		return c.env.NewWaiter().Park(ctx)
	}
	if ctx.Err() == nil {
		c.out, c.largestWrite = append(c.out, p...), max(c.largestWrite, len(p))
	}
	return ctx.Err()
}

func (c *client) Secure() bool      { return c.secure }
func (c *client) CanStartTLS() bool { return c.canTLS }

func (c *client) StartTLS(context.Context) error {
	if !c.canTLS {
		return errors.New("no certificate")
	}
	c.secure = true
	c.canTLS = false
	c.out = append(c.out, "(TLS begins)\r\n"...)
	return nil
}

func (c *client) Compress(ahead []byte) {
	c.in, c.out = append(ahead, c.in...), append(c.out, "(DEFLATE begins)\r\n"...)
}
