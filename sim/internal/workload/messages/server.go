package messages

import (
	"context"
	"errors"
	"time"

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
	node  int
	// hasFormat2 is set once all further claims of the server must have format 2.
	hasFormat2 bool
}

// isUpgraded reports whether a node's mail server may learn the cluster's feature level. The servers do so one after
// another, so that claims of both formats meet.
func (w *Workload) isUpgraded(node int) bool {
	return w.Format2 && w.World.Sched.Now()-w.startedAt >= w.UpgradeAt+w.UpgradeAt*time.Duration(node)/2
}

// serverAt returns a node's mail server, starting it if necessary, or nil if the node is down.
func (w *Workload) serverAt(node int) *server {
	node %= len(w.servers)
	if w.World.Machines[node].Down() {
		return nil
	}
	if s := w.servers[node]; s == nil || s.ctx.Err() != nil {
		w.servers[node] = w.startServer(node, 0)
	}
	return w.servers[node]
}

// startServer starts a mail server with empty caches on a node. It expires deleted mail as if the date were
// later by ahead.
func (w *Workload) startServer(node int, ahead time.Duration) *server {
	s := &server{env: w.World.Machines[node].Env, node: node, hasFormat2: w.isUpgraded(node)}
	s.ctx, s.crash = s.env.WithCancel(s.env.Background())
	c := w.World.MailConfig(s.env, node, w.key)
	proxy := w.World.MailConfig(w.World.Env, node, w.key)
	c.K2V.HTTP = faultyLink{run: w, from: s, to: c.K2V.HTTP, proxy: proxy.K2V.HTTP}
	c.S3.HTTP = faultyLink{run: w, from: s, to: c.S3.HTTP, proxy: proxy.S3.HTTP}
	c.ConfirmedDate = func() time.Time { return s.env.Wall().Add(ahead) }
	s.Store = mail.New(s.env, c)
	s.env.Go("mail", func() {
		if err := s.Run(s.ctx); s.ctx.Err() == nil {
			w.World.Sched.Fail(errors.Join(errors.New("a mail server has ended"), err))
		}
	})
	return s
}
