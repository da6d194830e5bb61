package messages

import (
	"context"
	"errors"

	"granary/core/mail"
	"granary/sim/sched"
)

// server is one incarnation of a node's mail server. It dies with the node, or crashes on its own at a
// request.
type server struct {
	*mail.Store
	env   *sched.Env
	ctx   context.Context // cancelled when the server dies
	crash func()
}

// serverAt returns a node's mail server, starting it if necessary, or nil if the node is down.
func (r *Workload) serverAt(node int) *server {
	node %= len(r.servers)
	if r.World.Machines[node].Down() {
		return nil
	}
	if s := r.servers[node]; s == nil || s.ctx.Err() != nil {
		r.servers[node] = r.startServer(node)
	}
	return r.servers[node]
}

// startServer starts a mail server with empty caches on a node.
func (r *Workload) startServer(node int) *server {
	s := &server{env: r.World.Machines[node].Env}
	s.ctx, s.crash = s.env.WithCancel(s.env.Background())
	c := r.World.MailConfig(s.env, node, r.key)
	c.K2V.HTTP, c.S3.HTTP = faultyLink{r, s, c.K2V.HTTP}, faultyLink{r, s, c.S3.HTTP}
	s.Store = mail.New(s.env, c)
	s.env.Go("mail", func() {
		if err := s.Run(s.ctx); s.ctx.Err() == nil {
			r.World.Sched.Fail(errors.Join(errors.New("a mail server has ended"), err))
		}
	})
	return s
}
