package world

import (
	"context"
	"fmt"
	"net/http"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/outside"
	"granary/sim/sched"
)

// Credentials of the mail user that NewMailWorld creates.
const (
	MailAddress  = "alice@example.org"
	MailPassword = "correct horse"
)

// MailWorld is a World with mail servers, for tests. The servers run in World.Env rather than on the nodes, so
// tasks of World.Do can call them and they survive node crashes.
type MailWorld struct {
	*World
	Key    identity.Key  // access key shared by all servers
	Stores []*mail.Store // one running server per machine
}

// NewMailWorld returns a formed cluster with one mail server per machine and the user MailAddress. The caller must
// close it.
func NewMailWorld(o Options) (m *MailWorld, err error) {
	w, err := New(o)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			w.Close()
		}
	}()
	if err := w.FormCluster(); err != nil {
		return nil, err
	}
	m = &MailWorld{World: w}
	if m.Key, err = w.MakeMailKey(); err != nil {
		return nil, err
	}
	for i := range w.Machines {
		m.Stores = append(m.Stores, w.StartMailServer(w.Env, w.MailConfig(w.Env, i, m.Key)))
	}
	return m, w.Do(time.Minute, func(ctx context.Context) error {
		_, err := m.Stores[0].AddUser(ctx, MailAddress, MailPassword, 0)
		return err
	})
}

// ThreeZoneOptions returns the options for three zones of one machine each, with the given round-trip time between
// zones.
func ThreeZoneOptions(seed uint64, roundTrip time.Duration) Options {
	o := DefaultOptions(seed, netsim.UniformTopology("sites", 3, 1, netsim.Path{Delay: roundTrip / 2}, netsim.Path{}))
	o.Net.TCP.InitialWindow, o.Net.TCP.KeepWindow = 1<<16, true // count protocol round trips without TCP slow start
	return o
}

// MakeMailKey creates the access key used by mail servers, with permission to create buckets.
func (w *World) MakeMailKey() (key identity.Key, err error) {
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) (err error) {
			key, err = n.Identities().PutKey(ctx, identity.Key{
				ID:            mail.AccessKeyID,
				Name:          "of the world",
				Secret:        "secret of the mail key",
				CreateBuckets: true,
			})
			return err
		})
	})
	return key, err
}

// MailConfig returns the configuration of a mail server that runs in env and sends its requests to machine i.
// If env is that machine's Env, the server is part of the node: it shares the node's clock and dies with it.
func (w *World) MailConfig(env *sched.Env, i int, key identity.Key) mail.Config {
	return mail.Config{
		Vault: FakeVault{},
		K2V: k2v.Client{
			HTTP:     directClient{env, i, w.ServeK2V},
			Endpoint: "http://sim",
			Region:   Region,
			Key:      auth.KeyID(key.ID),
			Secret:   auth.Secret(key.Secret),
			Now:      env.Wall,
		},
		S3: s3client.Bucket{
			Env:      env,
			HTTP:     directClient{env, i, w.ServeS3},
			Endpoint: "http://sim",
			Region:   Region,
			Key:      string(key.ID),
			Secret:   string(key.Secret),
		},
	}
}

// StartMailServer creates a mail server and runs its background work until env dies.
func (w *World) StartMailServer(env *sched.Env, c mail.Config) *mail.Store {
	s := mail.New(env, c)
	env.Go("mail", func() {
		if err := s.Run(env.Background()); env.Background().Err() == nil {
			w.Sched.Fail(fmt.Errorf("the mail server of %s has ended: %v", env.Name(), err))
		}
	})
	return s
}

// directClient delivers HTTP requests from an Env to a machine's handler without network delay.
type directClient struct {
	from    *sched.Env
	machine int
	serve   func(int) (*sched.Env, http.Handler, bool)
}

// Do implements client.HTTPDoer and outbound.Client. Cancelling the request cancels the handler's context. The
// request fails if the node dies before responding.
func (c directClient) Do(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	at, handler, up := c.serve(c.machine)
	switch {
	case r.Context().Err() != nil:
		return nil, r.Context().Err()
	case !up:
		return nil, fmt.Errorf("machine %d is down", c.machine)
	case at == c.from:
		answer, err := outside.CallHandler(r.Context(), handler, r)
		if r.Context().Err() != nil {
			return nil, r.Context().Err()
		}
		return answer, err
	}
	ctx, cancel := at.WithCancel(at.Background())
	defer cancel()
	done := rt.NewFuture[*http.Response](c.from)
	at.Go("request", func() { done.Set(outside.CallHandler(ctx, handler, r)) })
	c.from.Go("connection", func() {
		_ = c.from.NewWaiter().Park(ctx) // until the request or the node ends
		done.Set(nil, outside.ErrBroken)
	})
	return done.Get(r.Context())
}
