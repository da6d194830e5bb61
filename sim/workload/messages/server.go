package messages

import (
	"context"
	"errors"

	"granary/core/mail"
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
