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

// Verify records the final state and returns all violations. All requests must succeed by now.
//
//  1. Every server opens every mailbox and idles while one more message is delivered. It must then show the
//     final state without an explicit synchronization.
//  2. A freshly started server lists every mailbox and reads every message.
//  3. Every client updates its caches once, and so do hypothetical clients; see checkHypotheticalClients.
//  4. No disk may contain the user's data in plaintext.
//  5. Garbage collection must delete exactly the deleted messages; see verifyGarbageCollection.
func (w *Workload) Verify() ([]check.Violation, error) {
	w.healed = true
	w.flushRepeats()
	if err := w.World.Do(phaseTimeout, w.verifyFinalState); err != nil {
		return w.violations, err
	}
	if all := slices.Concat(w.violations, check.Mail(w.History), w.findPlaintext()); len(all) > 0 {
		return all, nil
	}
	err := w.World.Do(phaseTimeout, w.verifyGarbageCollection)
	return w.violations, err
}

func (w *Workload) verifyFinalState(ctx context.Context) error {
	if err := w.World.Env.Sleep(ctx, settleTime); err != nil {
		return err
	}
	var boxes []mail.MailboxInfo
	// together logs in n clients and runs f for them concurrently.
	together := func(n int, who func(int) (*client, *server), f func(*session, int) error) error {
		return rt.Each(ctx, w.World.Env, "mail client", n, n, func(_ context.Context, i int) error {
			c, at := who(i)
			return w.callServer(c, at, phaseTimeout, func(s *session) error {
				if err := s.login(); err != nil {
					return err
				}
				return f(s, i)
			})
		})
	}
	cold := w.startServer(0, 0)
	reader := func(int) (*client, *server) { return newClient("reader"), cold }
	watcher := func(i int) (*client, *server) { return newClient("watcher"), w.serverAt(i) }
	known := func(i int) (*client, *server) { return w.clients[i], w.serverAt(i) }
	err := together(1, watcher, func(s *session, _ int) (err error) {
		boxes, err = s.listMailboxes()
		return err
	})
	if nodes := len(w.servers); err == nil {
		err = together(len(boxes)*nodes, watcher,
			func(s *session, i int) error { return s.recordViewAfterIdle(boxes[i/nodes].Name) })
	}
	if err == nil {
		err = together(len(boxes), reader, func(s *session, i int) error { return s.verifyMailbox(boxes[i].Name) })
	}
	if err == nil {
		err = together(len(w.clients), known, func(s *session, _ int) error { return s.recordFinalCaches(boxes) })
	}
	if err == nil && w.household.enabled {
		err = together(1, reader, func(s *session, _ int) error { return s.verifyHousehold() })
	}
	return err
}

// recordViewAfterIdle opens a mailbox, idles, and then records the server's view as final.
func (s *session) recordViewAfterIdle(name string) error {
	if _, _, err := s.fetchView(name, false); err != nil {
		return err
	}
	if name == mail.Inbox && s.server == s.servers[0] {
		if err := errors.Join(s.server.env.Sleep(s.ctx, time.Second), s.deliverMessage(textMin-1)); err != nil {
			return err
		}
	}
	if err := s.server.env.Sleep(s.ctx, settleTime); err != nil {
		return err
	}
	_, err := s.recordFinalView(name, true)
	return err
}

// recordFinalView fetches a view of a mailbox and marks it as final in the history.
func (s *session) recordFinalView(name string, stale bool) (recordedView, error) {
	_, op, err := s.fetchView(name, stale)
	if err != nil {
		return recordedView{}, err
	}
	v := s.views[slices.IndexFunc(s.views, func(v recordedView) bool { return v.Call == op.Call })]
	v.Final = true
	return v, nil
}

// verifyMailbox records the final view of a mailbox in the history, and verifies the content of all its
// messages.
func (s *session) verifyMailbox(name string) error {
	v, err := s.recordFinalView(name, false)
	if err != nil {
		return err
	}
	s.checkHypotheticalClients(v)
	s.verifyIndex(v.view.Messages.Slice())
	return s.verifyContent(v.view.Messages.Slice(), true)
}

// recordFinalCaches brings the client's caches of some mailboxes up to date, and records them.
func (s *session) recordFinalCaches(boxes []mail.MailboxInfo) error {
	for _, box := range boxes {
		if s.client.caches[box.Name] == nil {
			continue
		}
		s.closeMailbox() // the name may refer to a different mailbox by now
		v, err := s.recordFinalView(box.Name, false)
		if err != nil {
			return err
		}
		s.recordCache(s.who, s.client.caches[box.Name], v)
	}
	return nil
}

// findPlaintext searches all disks for unencrypted user data.
func (w *Workload) findPlaintext() (all []check.Violation) {
	for _, m := range w.World.Machines {
		for _, text := range []string{plaintextMarker, world.MailPassword} {
			if m.ContainsText(text) {
				all = append(all, check.Violation{
					Kind: check.MailExposed,
					Op:   -1,
					By:   -1,
					Text: fmt.Sprintf("%s has %q", m.Name, text),
				})
			}
		}
	}
	return all
}
