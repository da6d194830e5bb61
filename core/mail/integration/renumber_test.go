package integration

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/mail"
	"granary/sim/world"
)

// appendLate adds messages to the INBOX after a client has seen the higher UID of the message "fast". No server has
// renumbered them when it returns.
func (s *scene) appendLate(list ...mail.MessageToAppend) {
	slow, resume := s.paused(0, "m", 2)
	a := must(slow.Login(s.ctx, world.MailAddress, world.MailPassword))
	appended := s.beside(3*time.Second, func() error {
		_, _, err := a.Append(s.ctx, mail.Inbox, list...)
		return err
	})
	check(s.deliver(s.Stores[1], "fast"))
	s.want("before", s.show(s.login(1), mail.Inbox), fmt.Sprint(len(list)+1, " fast"))
	resume()
	appended()
}

// openBeside starts to open the INBOX on a server, and returns a function that waits for that to succeed.
func (s *scene) openBeside(server *mail.Store) (wait func()) {
	a := must(server.Login(s.ctx, world.MailAddress, world.MailPassword))
	return s.beside(5*time.Second, func() error {
		_, _, err := a.OpenMailbox(s.ctx, mail.Inbox)
		return err
	})
}

func (s *scene) wantCopies(text string, n int) {
	shown := s.show(s.login(1), mail.Inbox)
	s.want("copies in "+shown, strings.Count(shown, text), n)
}

var slowMessage = mail.MessageToAppend{Bytes: []byte("slow")}

// Two servers renumber a late message, and the commit of the first takes longer than the second waits. No request
// fails, so the message must neither double, nor return after its expunge.
func TestSlowRenumbering(t *testing.T) {
	for _, c := range []struct {
		name       string
		copies     int
		checkpoint bool
	}{
		{name: "kept", copies: 1},
		{name: "expunged"},
		{name: "expunged and checkpointed", checkpoint: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			playInFormat1(t, func(s *scene) {
				s.appendLate(slowMessage)
				first, resumeCommit := s.paused(0, "m", 2)
				opened := s.openBeside(first)

				inbox := s.open(s.login(2), mail.Inbox)
				if c.copies == 0 {
					uid := inbox.View().Messages.Slice()[1].UID
					must(inbox.Expunge(s.ctx, uids(uid, uid)))
				}
				if c.checkpoint {
					s.checkpointTwice(inbox)
				}
				inbox.Close()

				resumeCommit()
				opened()
				s.wantCopies("slow", c.copies)
			}, "mail: a slow renumbering is not aborted")
		})
	}
}

// A slow renumbering commits just before another server aborts it. The commit must stand, and not be repeated.
func TestRenumberingOvertakesItsAbort(t *testing.T) {
	playInFormat1(t, func(s *scene) {
		s.appendLate(slowMessage)
		first, resumeCommit := s.paused(0, "m", 2)
		firstOpened := s.openBeside(first)
		second, resumeAbort := s.paused(2, "m", 2)
		secondOpened := s.openBeside(second)

		resumeCommit()
		firstOpened()
		resumeAbort()
		secondOpened()
		s.want("INBOX", s.show(s.login(1), mail.Inbox), "2 fast, 3 slow")
	})
}

// A server fails between the claim and the commit of a renumbering, and a proxy then repeats the claim after the
// server has cached it. The mailbox must open at the next attempt.
func TestFailedRenumberingIsRepeated(t *testing.T) {
	playInFormat1(t, func(s *scene) {
		s.appendLate(slowMessage)
		var writes []rowWrite
		server := s.observeRows(0, "m", func(w rowWrite) bool {
			writes = append(writes, w)
			return len(writes) != 2
		})
		a := must(server.Login(s.ctx, world.MailAddress, world.MailPassword))
		_, _, err := a.OpenMailbox(s.ctx, mail.Inbox)
		s.want("the first attempt fails", err != nil, true)
		s.send(writes[0])
		s.want("INBOX", s.show(a, mail.Inbox), "2 fast, 4 slow")
	})
}

// In format 1, the claim of a delivery may be committed without a condition, so no renumbering may abort it.
func TestRenumberingSparesSlowDelivery(t *testing.T) {
	playInFormat1(t, func(s *scene) {
		s.appendLate(slowMessage)
		sender, resume := s.paused(0, "m", 2)
		delivered := s.beside(time.Second, func() error { return s.deliver(sender, "pending") })
		conditionalWrites := 0
		s.openBeside(s.faulty(2, func(r *http.Request) *http.Response {
			if r.Header.Get("If-Match") != "" && strings.HasPrefix(r.URL.Query().Get("sort_key"), "m") {
				conditionalWrites++
			}
			return nil
		}))()
		s.want("conditional writes", conditionalWrites, 1)

		resume()
		delivered()
		s.wantCopies("pending", 1)
	})
}

// Late messages whose entries may exceed the size of a conditional write are renumbered in several steps.
func TestLargeRenumbering(t *testing.T) {
	playInFormat1(t, func(s *scene) {
		var steps []func()
		for range 2 {
			slow, resume := s.paused(0, "m", 2)
			a := must(slow.Login(s.ctx, world.MailAddress, world.MailPassword))
			steps = append(steps, resume, s.beside(2*time.Second, func() error {
				_, _, err := a.Append(s.ctx, mail.Inbox, withLongKeywords(3)...)
				return err
			}))
		}
		check(s.deliver(s.Stores[1], "fast"))
		s.wantCopies("slow", 0)
		for _, step := range steps {
			step()
		}

		// These keywords compress well, so the store would accept them all at once.
		var writes []rowWrite
		s.openBeside(s.recordRows("m", &writes))()
		s.want("claims and commits", len(writes), 4)
		s.wantCopies("slow", 6)
	})
}
