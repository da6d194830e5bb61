package messages

import (
	"context"
	"errors"
	"net/http"
	"time"

	"granary/core/mail"
	"granary/core/outbound"
	"granary/sim/sched"
)

// server is one run of a node's mail server. It ends with the node, or crashes alone at a request.
type server struct {
	*mail.Store
	env   *sched.Env
	life  context.Context // ends with the server
	crash func()
}

// server returns the mail server of a node, and starts it if necessary. It is nil if the node is down.
func (r *Run) server(node int) *server {
	node %= len(r.servers)
	if r.World.Machines[node].Down() {
		return nil
	}
	if s := r.servers[node]; s == nil || s.life.Err() != nil {
		r.servers[node] = r.start(node)
	}
	return r.servers[node]
}

// start starts a mail server that knows nothing yet.
func (r *Run) start(node int) *server {
	s := &server{env: r.World.Machines[node].Env}
	s.life, s.crash = s.env.WithCancel(s.env.Background())
	c := r.World.MailConfig(s.env, node, r.key)
	c.K2V.HTTP, c.S3.HTTP = link{r, s, c.K2V.HTTP}, link{r, s, c.S3.HTTP}
	s.Store = mail.New(s.env, c)
	s.env.Go("mail", func() {
		if err := s.Run(s.life); s.life.Err() == nil {
			r.World.Sched.Fail(errors.Join(errors.New("a mail server has ended"), err))
		}
	})
	return s
}

// link is the way from a mail server to its node. Faults of the cluster seldom fall between two steps of a
// protocol. So the link adds faults to single requests.
type link struct {
	run  *Run
	from *server
	to   outbound.Client
}

// errLink is the error of a request that a link has failed.
var errLink = errors.New("the request failed on purpose")

// delayMax bounds the delay of a request. It is more than servers wait for each other.
const delayMax = 8 * time.Second

// Do implements client.Doer and outbound.Client.
func (l link) Do(r *http.Request) (*http.Response, error) {
	if err := l.disturb(r.Context()); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	answer, err := l.to.Do(r)
	if err != nil {
		return nil, err
	}
	if err := l.disturb(r.Context()); err != nil {
		return nil, err
	}
	return answer, nil
}

// disturb sometimes delays or loses a request or an answer, or crashes the server.
func (l link) disturb(ctx context.Context) error {
	env := l.from.env
	if r := env.Rand("mail link"); !l.run.healed && r.IntN(1000) < l.run.Faults {
		switch r.IntN(8) {
		case 0:
			env.Sometimes("a mail server crashed at a request", true)
			l.from.crash()
		case 1, 2:
			return errLink
		default:
			if err := env.Sleep(ctx, time.Duration(r.Int64N(int64(delayMax)))>>r.IntN(4)); err != nil {
				return err
			}
		}
	}
	return l.from.life.Err()
}
