// Package messages simulates the mail of one user: a mail server in every node, deliveries, and clients that
// keep caches and change servers. It records a history for package check.
package messages

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/mail"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/sim/check"
	"granary/sim/world"
)

// Config describes a workload.
type Config struct {
	World   *world.World // formed
	Steps   []Step
	Faults  int // per mille of the servers' reads that are delayed, lost or fatal; writes have more
	History *check.MailHistory
}

// Run is a running workload. Call Work for each of its Days, and End when all faults are healed. The methods
// run the world.
type Run struct {
	Config
	key     bucket.Key
	inbox   mail.Info
	servers []*server // by node
	clients []*client
	views   []shown // in the order of the history
	lastDay int
	healed  bool // links have no more faults
	found   []check.Violation
}

const (
	// limit is the virtual time in which a phase must end.
	limit = 30 * time.Minute
	// overtime is how long after its time a step may begin. Clients of a node that hangs wait long for each.
	overtime = 30 * time.Second
	// rest is the virtual time in which nodes reconnect, and in which servers must agree on an open mailbox.
	rest = 20 * time.Second
)

// Start adds the user.
func Start(c Config) (r *Run, err error) {
	r = &Run{Config: c, servers: make([]*server, len(c.World.Machines)), healed: true}
	for _, s := range c.Steps {
		for len(r.clients) <= s.Client {
			r.clients = append(r.clients, newClient(fmt.Sprint("client ", len(r.clients))))
		}
		r.lastDay = max(r.lastDay, s.Day)
	}
	if r.key, err = c.World.MakeKey(); err != nil {
		return nil, err
	}
	err = r.World.Do(limit, func(context.Context) error {
		return r.call(newClient("operator"), r.server(0), limit, (*session).addUser)
	})
	r.healed = false
	return r, err
}

func newClient(name string) *client { return &client{name: name, caches: map[string]*cache{}} }

func (s *session) addUser() error {
	defer s.close()
	if _, err := s.server.AddUser(s.ctx, world.MailAddress, world.MailPassword, 0); err != nil {
		return err
	}
	if err := s.login(); err != nil {
		return err
	}
	_, _, err := s.view(mail.Inbox, false)
	s.inbox = s.info
	return err
}

// Days returns the days that have steps, ascending. Day 0 is always among them.
func (r *Run) Days() []int {
	days := []int{0}
	for _, s := range r.Steps {
		days = append(days, s.Day)
	}
	slices.Sort(days)
	return slices.Compact(days)
}

// Work runs the steps of a day. Sessions stay open afterwards.
func (r *Run) Work(day int) error {
	env, begun := r.World.Env, r.World.Sched.Now()
	return r.World.Do(limit, func(ctx context.Context) error {
		n := len(r.clients)
		return rt.Each(ctx, env, "mail client", n, n, func(ctx context.Context, i int) error {
			for _, step := range r.Steps {
				wait := begun + step.At - r.World.Sched.Now()
				if step.Client != i || step.Day != day || wait < -overtime {
					continue
				}
				if err := env.Sleep(ctx, wait); err != nil {
					return err
				}
				r.step(step)
			}
			return nil
		})
	})
}

// step has a client carry out a step. It may fail, but not for good.
func (r *Run) step(step Step) {
	if step.Limit == 0 {
		step.Limit = stepMax
	}
	_ = r.call(r.clients[step.Client], r.server(step.Node), step.Limit, func(s *session) error {
		err := s.do(step)
		s.server.env.Debug("mail step", "id", step.ID, "kind", step.Kind, "who", s.who, "error", err)
		s.judge(step, err)
		return err
	})
}
