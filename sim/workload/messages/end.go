package messages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/mail"
	"granary/core/rt"
	"granary/sim/check"
	"granary/sim/world"
)

// End records the final state, and returns all violations. Every request must succeed now.
//
//  1. Every server opens every mailbox, and rests. One more message is delivered meanwhile. Then the server
//     must show the final state without being asked.
//  2. A new server shows every mailbox, and reads every message.
//  3. Every client brings its caches up to date, once. So do imagined clients: see imagine.
//  4. No disk may have text of the user.
func (r *Run) End() ([]check.Violation, error) {
	r.healed = true
	if err := r.World.Do(limit, r.verify); err != nil {
		return r.found, err
	}
	return slices.Concat(r.found, check.Mail(r.History), r.exposed()), nil
}

func (r *Run) verify(ctx context.Context) error {
	if err := r.World.Env.Sleep(ctx, rest); err != nil {
		return err
	}
	var boxes []mail.Info
	// together has n clients work at the same time, after a login.
	together := func(n int, who func(int) (*client, *server), f func(*session, int) error) error {
		return rt.Each(ctx, r.World.Env, "mail client", n, n, func(_ context.Context, i int) error {
			c, at := who(i)
			return r.call(c, at, limit, func(s *session) error {
				if err := s.login(); err != nil {
					return err
				}
				return f(s, i)
			})
		})
	}
	cold := r.start(0)
	reader := func(int) (*client, *server) { return newClient("reader"), cold }
	watcher := func(i int) (*client, *server) { return newClient("watcher"), r.server(i) }
	known := func(i int) (*client, *server) { return r.clients[i], r.server(i) }
	err := together(1, watcher, func(s *session, _ int) (err error) {
		boxes, err = s.mailboxes()
		return err
	})
	if nodes := len(r.servers); err == nil {
		err = together(len(boxes)*nodes, watcher,
			func(s *session, i int) error { return s.watch(boxes[i/nodes].Name) })
	}
	if err == nil {
		err = together(len(boxes), reader, func(s *session, i int) error { return s.readAll(boxes[i].Name) })
	}
	if err == nil {
		err = together(len(r.clients), known, func(s *session, _ int) error { return s.catchUp(boxes) })
	}
	return err
}

// watch opens a mailbox, rests, and records what the server shows then.
func (s *session) watch(name string) error {
	if _, _, err := s.view(name, false); err != nil {
		return err
	}
	if name == mail.Inbox && s.server == s.servers[0] {
		if err := errors.Join(s.server.env.Sleep(s.ctx, time.Second), s.deliver(textMin-1)); err != nil {
			return err
		}
	}
	if err := s.server.env.Sleep(s.ctx, rest); err != nil {
		return err
	}
	_, err := s.final(name, true)
	return err
}

// final records a final view.
func (s *session) final(name string, stale bool) (shown, error) {
	_, op, err := s.view(name, stale)
	if err != nil {
		return shown{}, err
	}
	v := s.views[slices.IndexFunc(s.views, func(v shown) bool { return v.Call == op.Call })]
	v.Final = true
	return v, nil
}

// readAll records a final view, and reads its messages.
func (s *session) readAll(name string) error {
	v, err := s.final(name, false)
	if err != nil {
		return err
	}
	s.imagine(v)
	return s.read(v.view.Messages.Slice(), true)
}

// catchUp brings the client's caches of some mailboxes up to date, and records them.
func (s *session) catchUp(boxes []mail.Info) error {
	for _, box := range boxes {
		if s.client.caches[box.Name] == nil {
			continue
		}
		s.unselect() // the name may have another mailbox by now
		v, err := s.final(box.Name, false)
		if err != nil {
			return err
		}
		s.recordCache(s.who, s.client.caches[box.Name], v)
	}
	return nil
}

// exposed looks for text of the user on all disks.
func (r *Run) exposed() (all []check.Violation) {
	for _, m := range r.World.Machines {
		for _, text := range []string{secret, world.MailPassword} {
			if m.Holds(text) {
				all = append(all, check.Violation{Fault: check.MailExposed, Op: -1, By: -1,
					Text: fmt.Sprintf("%s has %q", m.Name, text)})
			}
		}
	}
	return all
}
