package world

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"granary/core/api/admin"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/sim/model/checker"
	"granary/sim/model/driver"
	"granary/sim/sched"
	"granary/sim/wire"
)

// Clients connects the driver of the reference model to a world. It must be used from tasks outside the cluster.
type Clients struct {
	w       *World
	started time.Duration
	// Timeout is the time after which a client abandons a request.
	Timeout time.Duration
	// Delay is the one-way latency between a client and a node.
	Delay time.Duration
	// Silent makes a client wait for its timeout, instead of seeing a reset, when its node is killed.
	Silent bool
}

// NewClients returns clients whose run starts now.
func (w *World) NewClients() *Clients {
	return &Clients{w: w, started: w.Sched.Now(), Timeout: 30 * time.Second, Delay: time.Millisecond}
}

// CreateOwner creates the access key with which a driver creates and uses its buckets. It runs the simulation until the
// key exists.
func (w *World) CreateOwner() (owner driver.Credentials, err error) {
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			key, err := n.Identities().PutKey(ctx, keyWithAllRights("owner"))
			owner = driver.Credentials{ID: string(key.ID), Secret: string(key.Secret)}
			return err
		})
	})
	return owner, err
}

// HeldBy returns a function that lists the versions which the model must hold at the time of the call.
func HeldBy(h *checker.History) func() []HeldVersion {
	var held []HeldVersion
	revision := 0
	return func() []HeldVersion {
		if revision != h.Revision {
			held, revision = nil, h.Revision
			for _, v := range h.Held() {
				held = append(held, HeldVersion(v))
			}
		}
		return held
	}
}

// Nodes implements driver.Cluster.
func (c *Clients) Nodes() int { return len(c.w.Machines) }

// Now implements driver.Cluster.
func (c *Clients) Now() (elapsed time.Duration, start time.Time) {
	elapsed = c.w.Sched.Now() - c.started
	return elapsed, c.w.Env.Wall().Add(-elapsed)
}

// Sleep implements driver.Cluster.
func (c *Clients) Sleep(d time.Duration) {
	c.w.Env.Sleep(c.w.Env.Background(), d) // this context never ends
}

// Go implements driver.Cluster.
func (c *Clients) Go(f func()) (wait func()) {
	g := rt.NewGroup(c.w.Env, c.w.Env.Background())
	g.Go("client", func(context.Context) error { f(); return nil })
	return func() { g.Wait() } // the task returns no error
}

// Send implements driver.Cluster.
func (c *Clients) Send(m driver.Message) (driver.Reply, error) {
	env, handler, up := c.endpoint(m)
	if !up {
		return driver.Reply{}, driver.ErrNotSent
	}
	client := wire.S3Client{
		Host:   "sim",
		Client: wire.Client{Sched: c.w.Sched, Env: c.w.Env, Link: wire.Link{Delay: c.Delay, Silent: c.Silent}},
		Signer: auth.Signer{
			Key:       auth.KeyID(m.Key.ID),
			Secret:    auth.Secret(m.Key.Secret),
			Region:    Region,
			Service:   string(m.API),
			PathTwice: m.API == driver.K2V,
		},
	}

	req := wire.Request{Method: m.Method, Target: m.Target, Host: client.Host, Header: m.Header}
	if n := len(m.Body); n > 0 {
		req.Length = int64(n)
		req.Body = io.MultiReader(bytes.NewReader(m.Body[:n-1]), stall{c, m.Stall}, bytes.NewReader(m.Body[n-1:]))
	}
	if m.Key.ID != "" {
		var err error
		if req, err = client.Sign(req, auth.PayloadHash(auth.Unsigned, [32]byte{})); err != nil {
			return driver.Reply{}, errors.Join(driver.ErrNotSent, err)
		}
	}

	resp, err := client.Client.Do(env, handler, req, c.Timeout+m.Stall+m.Wait)
	if err != nil {
		if failure := (*wire.Error)(nil); errors.As(err, &failure) && !failure.RequestSent {
			err = errors.Join(driver.ErrNotSent, err)
		}
		return driver.Reply{}, err
	}
	defer resp.Close()
	if len(m.Body) == 0 && m.Stall > 0 {
		c.Sleep(m.Stall)
	}
	body, err := io.ReadAll(resp.Body)
	return driver.Reply{Status: resp.Status, Header: resp.Header, Body: body}, err
}

// endpoint is like World.ServeS3, for the API and the node of a message.
func (c *Clients) endpoint(m driver.Message) (*sched.Env, http.Handler, bool) {
	machine := c.w.Machines[m.Node]
	switch {
	case m.API == driver.S3 || machine.Down():
		return c.w.ServeS3(m.Node)
	case m.API == driver.K2V:
		return c.w.ServeK2V(m.Node)
	}
	config := admin.Config{ProcessInfo: c.w.processInfoOf(machine), Ready: machine.Node.Ready, Audit: c.w.opts.Audit}
	return machine.Env, machine.Node.Admin(config).WithoutAuth(), true
}

// stall is an empty reader that takes some time.
type stall struct {
	clients  *Clients
	duration time.Duration
}

// Read implements io.Reader.
func (s stall) Read([]byte) (int, error) {
	if s.duration > 0 {
		s.clients.Sleep(s.duration)
	}
	return 0, io.EOF
}
