package messages

import (
	"context"
	"fmt"
	"slices"

	"granary/core/mail"
	"granary/core/rt"
	"granary/sim/check"
	"granary/sim/world"
)

// End records the final state, and returns all violations. Every request must succeed now.
//
//  1. Every server opens every mailbox, and rests. Then it must show the final state without being asked.
//  2. A new server shows every mailbox, and reads every message.
//  3. Every client brings its caches up to date, once.
//  4. No disk may have text of the user.
func (r *Run) End() ([]check.Violation, error) {
	r.healed = true
	err := r.World.Do(limit, func(ctx context.Context) error {
		if err := r.World.Env.Sleep(ctx, 2*delayMax); err != nil {
			return err
		}
		var boxes []mail.Info
		cold, reader := r.start(0), newClient("reader")
		err := r.call(newClient("lister"), r.server(0), limit, func(s *session) (err error) {
			if err = s.login(); err == nil {
				boxes, err = s.mailboxes()
			}
			return err
		})
		if err != nil {
			return err
		}
		n := len(boxes) * len(r.servers)
		err = rt.Each(ctx, r.World.Env, "mail watcher", n, n, func(_ context.Context, i int) error {
			return r.call(newClient("watcher"), r.server(i), limit,
				func(s *session) error { return s.watch(boxes[i/len(r.servers)].Name) })
		})
		for _, box := range boxes {
			if err == nil {
				err = r.call(reader, cold, limit, func(s *session) error { return s.readAll(box.Name) })
			}
		}
		if err != nil {
			return err
		}
		n = len(r.clients)
		return rt.Each(ctx, r.World.Env, "mail client", n, n, func(_ context.Context, i int) error {
			return r.call(r.clients[i], r.server(i), limit, func(s *session) error { return s.catchUp(boxes) })
		})
	})
	if err != nil {
		return r.found, err
	}
	return slices.Concat(r.found, check.Mail(r.History), r.exposed()), nil
}

// watch opens a mailbox, rests, and records what the server shows then.
func (s *session) watch(name string) error {
	if err := s.login(); err != nil {
		return err
	}
	if _, _, err := s.view(name, false); err != nil {
		return err
	}
	if err := s.server.env.Sleep(s.ctx, rest); err != nil {
		return err
	}
	_, err := s.final(name, true)
	return err
}

// final records a final view.
func (s *session) final(name string, stale bool) (*mail.View, error) {
	v, _, err := s.view(name, stale)
	if err == nil {
		s.History.Ops[len(s.History.Ops)-1].Final = true
	}
	return v, err
}

// readAll records a final view, and reads its messages.
func (s *session) readAll(name string) error {
	if err := s.login(); err != nil {
		return err
	}
	v, err := s.final(name, false)
	if err != nil {
		return err
	}
	return s.read(v.Messages, true)
}

// catchUp brings the client's caches of some mailboxes up to date, and records them.
func (s *session) catchUp(boxes []mail.Info) error {
	if err := s.login(); err != nil {
		return err
	}
	for _, box := range boxes {
		if s.client.caches[box.Name] == nil {
			continue
		}
		s.unselect() // the name may have another mailbox by now
		if _, err := s.final(box.Name, false); err != nil {
			return err
		}
		c, op := s.client.caches[box.Name], s.op(check.MailCache, box)
		op.Final, op.Return, op.UIDNext, op.ModSeq = true, s.History.Tick(), uint32(c.next), c.modSeq
		s.begin(op, c.messages...)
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
