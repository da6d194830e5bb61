// Package messages simulates one user's mail workload: a mail server on every node, incoming deliveries, and
// clients that keep caches and switch servers. It records a history for package check.
package messages

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/mail"
	"granary/core/rt"
	"granary/core/store/identity"
	"granary/sim/check"
	"granary/sim/world"
)

// Config holds the cluster, the client steps and the request fault rate of a mail workload, and the history
// in which it is recorded.
type Config struct {
	World   *world.World // the cluster must already be formed
	Steps   []Step
	Faults  int // per mille of the servers' reads that are delayed, lost or crash the server; higher for writes
	Repeats int // per mille of the servers' requests that a proxy sends a second time
	History *check.MailHistory
	// SlowCommits delays a third of the writes that end a UID claim, so that many claims stall.
	SlowCommits bool
	// Format2 lets the account reach mail format 2, at about the time UpgradeAt after the start. Until then, the
	// servers do not learn the cluster's feature level.
	Format2   bool
	UpgradeAt time.Duration
}

// Workload is a running mail workload. Call RunDay for each of its Days, and Verify once all faults are
// healed. These methods advance the simulation.
type Workload struct {
	Config
	key        identity.Key
	inbox      mail.MailboxInfo
	servers    []*server // by node
	clients    []*client
	views      []recordedView // in the order of the history
	household  household
	startedAt  time.Duration
	lastDay    int
	healed     bool // disables request faults
	violations []check.Violation

	// The proxy holds repeated requests back only until flushRepeats cancels holdRepeats.
	holdRepeats  context.Context
	flushRepeats context.CancelFunc
}

const (
	// phaseTimeout is the virtual time allowed for each phase.
	phaseTimeout = 30 * time.Minute
	// latenessMax is how late a step may start before it is skipped. Clients of a hung node wait a long time
	// for each step.
	latenessMax = 30 * time.Second
	// settleTime is the virtual time allowed for nodes to reconnect and for servers to agree on an open
	// mailbox.
	settleTime = 20 * time.Second
)

// Start creates the mail user and returns the workload, ready for RunDay.
func Start(c Config) (r *Workload, err error) {
	r = &Workload{Config: c, servers: make([]*server, len(c.World.Machines)), healed: true}
	r.startedAt = c.World.Sched.Now()
	r.holdRepeats, r.flushRepeats = c.World.Env.WithCancel(c.World.Env.Background())
	for _, s := range c.Steps {
		for len(r.clients) <= s.Client {
			r.clients = append(r.clients, newClient(fmt.Sprint("client ", len(r.clients))))
		}
		r.lastDay = max(r.lastDay, s.Day)
	}
	if r.key, err = c.World.MakeMailKey(); err != nil {
		return nil, err
	}
	err = r.World.Do(phaseTimeout, func(context.Context) error {
		return r.callServer(newClient("operator"), r.serverAt(0), phaseTimeout, (*session).addUser)
	})
	r.healed = false
	return r, err
}

func newClient(name string) *client { return &client{name: name, caches: map[string]*mailboxCache{}} }

func (s *session) addUser() error {
	defer s.close()
	if _, err := s.server.AddUser(s.ctx, world.MailAddress, world.MailPassword, 0); err != nil {
		return err
	}
	if err := s.login(); err != nil {
		return err
	}
	_, _, err := s.fetchView(mail.Inbox, false)
	if s.inbox = s.info; err != nil {
		return err
	}
	return s.setUpHousehold()
}

// Days returns the days that have steps, ascending. Day 0 is always among them.
func (w *Workload) Days() []int {
	days := []int{0}
	for _, s := range w.Steps {
		days = append(days, s.Day)
	}
	slices.Sort(days)
	return slices.Compact(days)
}

// RunDay runs the steps of one simulated day, with the clients in parallel, and advances the simulation until
// they finish. Sessions stay open afterwards.
func (w *Workload) RunDay(day int) error {
	env, begun := w.World.Env, w.World.Sched.Now()
	return w.World.Do(phaseTimeout, func(ctx context.Context) error {
		n := len(w.clients)
		return rt.Each(ctx, env, "mail client", n, n, func(ctx context.Context, i int) error {
			for _, step := range w.Steps {
				wait := begun + step.At - w.World.Sched.Now()
				if step.Client != i || step.Day != day || wait < -latenessMax {
					continue
				}
				if err := env.Sleep(ctx, wait); err != nil {
					return err
				}
				w.runStep(step)
			}
			return nil
		})
	})
}

// runStep executes a step in its client's session. Transient errors are ignored; a permanent error is
// recorded as a violation.
func (w *Workload) runStep(step Step) {
	step.Limit = cmp.Or(step.Limit, stepTimeout)
	_ = w.callServer(w.clients[step.Client], w.serverAt(step.Node), step.Limit, func(s *session) error {
		err := s.executeStep(step)
		s.server.env.Debug("mail step", "id", step.ID, "kind", step.Kind, "who", s.who, "error", err)
		s.checkStepError(step, err)
		return err
	})
}
