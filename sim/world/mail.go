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
	"granary/core/store/bucket"
	"granary/netsim"
	"granary/sim/outside"
	"granary/sim/sched"
)

// The user that NewMail adds.
const (
	MailAddress  = "alice@example.org"
	MailPassword = "correct horse"
)

// Mail is a world with mail servers, for tests. The servers run in World.Env, beside the cluster: so the
// tasks of World.Do may call them, and they outlive the nodes.
type Mail struct {
	*World
	Key    bucket.Key    // of all servers
	Stores []*mail.Store // one for each machine, running
}

// NewMail returns a formed world with a mail server for each machine, and the user MailAddress. Close it.
func NewMail(o Options) (m *Mail, err error) {
	w, err := New(o)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			w.Close()
		}
	}()
	if err := w.Form(); err != nil {
		return nil, err
	}
	m = &Mail{World: w}
	if m.Key, err = w.MakeKey(); err != nil {
		return nil, err
	}
	for i := range w.Machines {
		m.Stores = append(m.Stores, w.RunMail(w.Env, w.MailConfig(w.Env, i, m.Key)))
	}
	return m, w.Do(time.Minute, func(ctx context.Context) error {
		_, err := m.Stores[0].AddUser(ctx, MailAddress, MailPassword, 0)
		return err
	})
}

// Sites returns the options of a world with three sites of one machine each, and a round trip between them.
func Sites(seed uint64, roundTrip time.Duration) Options {
	o := Default(seed, netsim.Regular("sites", 3, 1, netsim.Path{Delay: roundTrip / 2}, netsim.Path{}))
	o.Net.TCP.Initial, o.Net.TCP.KeepWindow = 1<<16, true // rounds of the protocols, not of TCP's slow start
	return o
}

// MakeKey creates the access key of mail, which may create buckets.
func (w *World) MakeKey() (key bucket.Key, err error) {
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.On(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) (err error) {
			key, err = n.Buckets().PutKey(ctx, bucket.Key{ID: bucket.MailKey, Name: "of the world",
				Secret: "secret of the mail key", CreateBuckets: true})
			return err
		})
	})
	return key, err
}

// MailConfig returns the configuration of a mail server that runs in env, and sends its requests to machine
// i. With the machine's own Env the server is a part of the node: it shares its clock, and ends with it.
func (w *World) MailConfig(env *sched.Env, i int, key bucket.Key) mail.Config {
	return mail.Config{Vault: Vault{},
		K2V: k2v.Client{HTTP: endpoint{env, i, w.ServeK2V}, Endpoint: "http://sim", Region: Region,
			Key: auth.KeyID(key.ID), Secret: auth.Secret(key.Secret), Now: env.Wall},
		S3: s3client.Bucket{Env: env, HTTP: endpoint{env, i, w.Serve}, Endpoint: "http://sim", Region: Region,
			Key: string(key.ID), Secret: string(key.Secret)}}
}

// RunMail returns a mail server whose background work runs as long as env.
func (w *World) RunMail(env *sched.Env, c mail.Config) *mail.Store {
	s := mail.New(env, c)
	env.Go("mail", func() {
		if err := s.Run(env.Background()); env.Background().Err() == nil {
			w.Sched.Fail(fmt.Errorf("the mail server of %s has ended: %v", env.Name(), err))
		}
	})
	return s
}

// endpoint carries the requests of an Env to a machine, without delay.
type endpoint struct {
	from    *sched.Env
	machine int
	serve   func(int) (*sched.Env, http.Handler, bool)
}

// Do implements client.Doer and outbound.Client. The handler's context ends with that of the request. A
// request fails if the node ends before it has answered.
func (e endpoint) Do(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	at, handler, up := e.serve(e.machine)
	switch {
	case r.Context().Err() != nil:
		return nil, r.Context().Err()
	case !up:
		return nil, fmt.Errorf("machine %d is down", e.machine)
	case at == e.from:
		answer, err := outside.Serve(r.Context(), handler, r)
		if r.Context().Err() != nil {
			return nil, r.Context().Err()
		}
		return answer, err
	}
	ctx, cancel := at.WithCancel(at.Background())
	defer cancel()
	done := rt.NewFuture[*http.Response](e.from)
	at.Go("request", func() { done.Set(outside.Serve(ctx, handler, r)) })
	e.from.Go("connection", func() {
		_ = e.from.NewWaiter().Park(ctx) // until the request or the node ends
		done.Set(nil, outside.ErrBroken)
	})
	return done.Get(r.Context())
}
