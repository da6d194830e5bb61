package integration

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/world"
)

// doer is a function that carries requests.
type doer func(*http.Request) (*http.Response, error)

func (d doer) Do(r *http.Request) (*http.Response, error) { return d(r) }

// faulty returns a server in a zone whose requests to K2V pass a function first. Its answer, if any, counts.
func (s *scene) faulty(zone int, before func(r *http.Request) *http.Response) *mail.Store {
	c := s.MailConfig(s.Env, zone, s.Key)
	next := c.K2V.HTTP
	c.K2V.HTTP = doer(func(r *http.Request) (*http.Response, error) {
		if answer := before(r); answer != nil {
			return answer, nil
		}
		return next.Do(r)
	})
	return s.StartMailServer(s.Env, c)
}

// paused returns a server whose nth write of a row with a prefix waits until resume is called.
func (s *scene) paused(zone int, prefix string, nth int) (store *mail.Store, resume func()) {
	goOn := rt.NewFuture[struct{}](s.Env)
	return s.faulty(zone, func(r *http.Request) *http.Response {
		if r.Method == "PUT" && strings.Contains(r.URL.Path, "/box/") &&
			strings.HasPrefix(r.URL.Query().Get("sort_key"), prefix) {
			if nth--; nth == 0 {
				must(goOn.Get(s.ctx))
			}
		}
		return nil
	}), func() { goOn.Set(struct{}{}, nil) }
}

// beside runs f in a task of its own, with a lead, and returns what waits for it.
func (s *scene) beside(lead time.Duration, f func() error) (wait func()) {
	done := rt.NewFuture[struct{}](s.Env)
	s.Env.Go("beside", func() { done.Set(struct{}{}, f()) })
	s.sleep(lead)
	return func() { must(done.Get(s.ctx)) }
}

// TestLateMessageGetsNewUID lets a client see UID 2 while UID 1 is pending. Servers that never saw that
// client must give the first message a new UID exactly once.
func TestLateMessageGetsNewUID(t *testing.T) {
	for _, checkpoint := range []bool{false, true} {
		t.Run(map[bool]string{false: "rows", true: "checkpoint"}[checkpoint], func(t *testing.T) {
			playInFormat1(t, func(s *scene) {
				slow, resume := s.paused(0, "m", 2)
				delivered := s.beside(time.Second, func() error { return s.deliver(slow, "slow") })
				check(s.deliver(s.Stores[1], "fast"))
				first := s.login(1)
				s.want("before", s.show(first, mail.Inbox), "2 fast")
				m := s.open(first, mail.Inbox)
				if m.Close(); checkpoint {
					check(mail.CheckpointForTest(s.ctx, m))
				}
				resume()
				delivered()
				a := s.login(0)
				b := s.login(2)
				shown := ""
				other := s.beside(0, func() error { shown = s.show(b, mail.Inbox); return nil })
				s.want("after", strings.Count(s.show(a, mail.Inbox), "slow"), 1)
				other()
				s.want("at both", shown, s.show(a, mail.Inbox))
				s.want("its place", strings.HasPrefix(shown, "2 fast, "), true)
			})
		})
	}
}

// TestLateChangeGetsNewModSeq lets a client see a MODSEQ while an older change is in flight. Another server
// must give the changed message a higher MODSEQ.
func TestLateChangeGetsNewModSeq(t *testing.T) {
	play(t, func(s *scene) {
		slow, resume := s.paused(0, "c", 1)
		a, b := must(slow.Login(s.ctx, world.MailAddress, world.MailPassword)), s.login(1)
		s.add(a, mail.Inbox, "one", "two", "three")
		here, there := s.open(a, mail.Inbox), s.open(b, mail.Inbox)
		here.Close()
		stored := s.beside(time.Second, func() error {
			_, err := here.StoreFlags(s.ctx, uids(1, 1), mail.AddFlags, mail.Flagged)
			return err
		})
		told := must(there.StoreFlags(s.ctx, uids(2, 2), mail.AddFlags, mail.Seen)).HighestModSeq
		there.Close()
		resume()
		stored()
		var changed []mail.Flags
		for _, m := range s.open(s.login(2), mail.Inbox).View().Messages.Slice() {
			if m.ModSeq > told {
				changed = append(changed, m.Flags)
			}
		}
		s.want("changed since", changed, []mail.Flags{mail.Flagged})
	})
}

// TestStoreIfHasOneWinner checks that exactly one of three servers succeeds with the same conditional STORE.
func TestStoreIfHasOneWinner(t *testing.T) {
	play(t, func(s *scene) {
		s.add(s.login(0), mail.Inbox, "job")
		boxes := []*mail.Mailbox{s.open(s.login(0), "INBOX"), s.open(s.login(1), "INBOX"),
			s.open(s.login(2), "INBOX")}
		since, won := boxes[0].View().HighestModSeq, 0
		g := rt.NewGroup(s.Env, s.ctx)
		for i, m := range boxes {
			g.Go("store", func(ctx context.Context) error {
				_, modified, err := m.StoreFlagsIfUnchanged(ctx, uids(1, 1), mail.AddFlags,
					mail.Flags("abc"[i:i+1]), since)
				won += 1 - len(modified)
				return err
			})
		}
		check(g.Wait())
		s.want("winners, and flags", []int{won, len(must(boxes[0].Sync(s.ctx)).Keywords)}, []int{1, 1})
	})
}

// TestDelayedStoreIfFails delays a conditional change while a competing change takes its key and is
// checkpointed. The delayed change must still fail. Found by mail seed 23.
func TestDelayedStoreIfFails(t *testing.T) {
	play(t, func(s *scene) {
		slow, resume := s.paused(0, "u", 1)
		a, b := must(slow.Login(s.ctx, world.MailAddress, world.MailPassword)), s.login(1)
		s.add(b, mail.Inbox, "job")
		here, there := s.open(a, mail.Inbox), s.open(b, mail.Inbox)
		since := here.View().HighestModSeq
		var modified mail.UIDSet
		stored := s.beside(time.Second, func() (err error) {
			_, modified, err = here.StoreFlagsIfUnchanged(s.ctx, uids(1, 1), mail.AddFlags, "late", since)
			return err
		})
		second(there.StoreFlagsIfUnchanged(s.ctx, uids(1, 1), mail.AddFlags, "first", since))
		check(mail.CheckpointForTest(s.ctx, there))
		resume()
		stored()
		s.want("modified", modified.String(), "1")
		s.want("keywords", must(there.Sync(s.ctx)).Keywords, []string{"first"})
	})
}

// TestDelayedPointerSwapFails delays a checkpoint pointer swap by eight days, as if its node had been down.
// Garbage collection has deleted its checkpoint by then, so the swap must fail. Found by mail seed 34.
func TestDelayedPointerSwapFails(t *testing.T) {
	play(t, func(s *scene) {
		var value []byte
		late := s.MailConfig(s.Env, 0, s.Key).K2V
		slow := s.faulty(0, func(r *http.Request) *http.Response {
			if r.Method != "PUT" || r.URL.Query().Get("sort_key") != "s" || value != nil {
				return nil
			}
			value, late.Bucket = must(io.ReadAll(r.Body)), strings.Split(r.URL.Path, "/")[1]
			return &http.Response{StatusCode: 503, Body: http.NoBody}
		})
		a := must(slow.Login(s.ctx, world.MailAddress, world.MailPassword))
		s.add(a, mail.Inbox, "kept")
		s.want("the checkpoint fails", mail.CheckpointForTest(s.ctx, s.open(a, mail.Inbox)) != nil, true)
		s.Env.SetWallOffset(8 * 24 * time.Hour)
		for _, m := range s.Machines {
			m.SetWallOffset(8 * 24 * time.Hour)
		}
		s.sleep(time.Minute) // the sweep is due
		_, err := late.InsertIf(s.ctx, "box/1", "s", client.Condition{Absent: true}, value)
		s.want("the swap fails", errors.Is(err, client.ErrPrecondition), true)
		s.want("the mailbox", s.show(s.login(1), mail.Inbox), "1 kept")
	})
}

// TestSuspendedGCKeepsMovedMessage suspends a machine, including its timeouts, for eight days during garbage
// collection. A message that moves to an already scanned mailbox in that time must survive.
func TestSuspendedGCKeepsMovedMessage(t *testing.T) {
	play(t, func(s *scene) {
		setWall := func(d time.Duration) {
			s.Env.SetWallOffset(d)
			for _, m := range s.Machines {
				m.SetWallOffset(d)
			}
		}
		c, meanwhile := s.MailConfig(s.Env, 0, s.Key), func() {}
		next := c.K2V.HTTP
		c.K2V.HTTP = doer(func(r *http.Request) (*http.Response, error) {
			answer, err := next.Do(r)
			if strings.HasSuffix(r.URL.Path, "/box/2") { // Archive, which is read first
				meanwhile()
			}
			return answer, err
		})
		a, b := must(mail.New(s.Env, c).Login(s.ctx, world.MailAddress, world.MailPassword)), s.login(1)
		s.add(b, mail.Inbox, "kept")
		setWall(8 * 24 * time.Hour)
		meanwhile = func() {
			inbox := s.open(b, mail.Inbox)
			second(b.Move(s.ctx, inbox, "Archive", inbox.View().Messages.Slice()))
			setWall(16 * 24 * time.Hour)
			meanwhile = func() {}
		}
		s.want("the sweep fails", a.CollectGarbage(s.ctx) != nil, true)
		s.want("Archive", s.show(b, "Archive"), "1 kept")
	})
}

// After a restore, the store may have lost the references to messages, so nothing is collected during the pause.
func TestPauseStopsGC(t *testing.T) {
	play(t, func(s *scene) {
		c, paused := s.MailConfig(s.Env, 0, s.Key), errors.New("paused")
		c.CheckResumed = func() error { return paused }
		a := must(mail.New(s.Env, c).Login(s.ctx, world.MailAddress, world.MailPassword))
		s.want("the sweep is refused", errors.Is(a.CollectGarbage(s.ctx), paused), true)
		_, _, err := a.PurgeUnreferenced(s.ctx)
		s.want("the purge is refused", errors.Is(err, paused), true)
	})
}

// A node may be restored while a collection is running. The references that it has lost must not count as garbage.
func TestPauseStopsRunningGC(t *testing.T) {
	play(t, func(s *scene) {
		c, paused := s.MailConfig(s.Env, 0, s.Key), errors.New("paused")
		var sweeping bool
		var pause error
		c.CheckResumed = func() error { return pause }
		next := c.K2V.HTTP
		c.K2V.HTTP = doer(func(r *http.Request) (*http.Response, error) {
			if sweeping && strings.Contains(r.URL.Path, "/box/") {
				pause = paused
			}
			return next.Do(r)
		})
		a := must(mail.New(s.Env, c).Login(s.ctx, world.MailAddress, world.MailPassword))
		sweeping = true
		s.want("the sweep is stopped", errors.Is(a.CollectGarbage(s.ctx), paused), true)
		pause = nil
		_, _, err := a.PurgeUnreferenced(s.ctx)
		s.want("the purge is stopped", errors.Is(err, paused), true)
	})
}

// TestListingFallback checks that a mailbox is still read and watched, across checkpoints, when K2V rejects
// polls.
func TestListingFallback(t *testing.T) {
	play(t, func(s *scene) {
		store := s.faulty(0, func(r *http.Request) *http.Response {
			if !r.URL.Query().Has("poll_range") {
				return nil
			}
			return &http.Response{
				StatusCode: 400,
				Body:       io.NopCloser(bytes.NewBufferString(`{"code":"InvalidRequest"}`)),
			}
		})
		a, b := must(store.Login(s.ctx, world.MailAddress, world.MailPassword)), s.login(1)
		here, there := s.open(a, mail.Inbox), s.open(b, mail.Inbox)
		for _, op := range []mail.FlagOp{mail.AddFlags, mail.RemoveFlags, mail.AddFlags} {
			s.add(b, mail.Inbox, "x")
			must(there.Sync(s.ctx))
			must(there.StoreFlags(s.ctx, uids(1, 9), op, mail.Seen))
			for range 2 {
				s.sleep(11 * time.Second)
				s.want("messages", here.View().Messages.Slice(), there.View().Messages.Slice())
				check(mail.CheckpointForTest(s.ctx, there))
			}
		}
	})
}

// TestQuorumLossIsTransient checks that without a quorum, delivery is deferred and login does not report a
// wrong password.
func TestQuorumLossIsTransient(t *testing.T) {
	play(t, func(s *scene) {
		check(s.Net.Model().Isolate(s.Machines[1].Name))
		err := s.deliver(s.Stores[1], "x")
		code, _ := mail.SMTPReply(err)
		s.want("the reply", []any{code, errors.As(err, new(*client.Error))}, []any{451, true})
		err = s.tryLogin(s.Stores[1], world.MailAddress, world.MailPassword)
		s.want("the login", err != nil && !errors.Is(err, mail.ErrPassword), true)
		check(s.deliver(s.Stores[0], "elsewhere"))
		s.want("the other zones", s.show(s.login(2), mail.Inbox), "1 elsewhere")
	})
}

// TestSummaryFallsBackToQuorum checks that a summary missing from the nearest replica is read from a quorum.
func TestSummaryFallsBackToQuorum(t *testing.T) {
	play(t, func(s *scene) {
		a, b := s.login(0), s.login(1)
		check(s.Net.Model().Isolate(s.Machines[1].Name))
		s.add(a, mail.Inbox, "new")
		msg := s.open(a, mail.Inbox).View().Messages.Slice()[0]
		_, err := b.Summaries(s.ctx, []mail.BlobID{msg.Blob})
		s.want("an error without a quorum", err != nil, true)
		check(s.Net.Model().EndIsolation(s.Machines[1].Name))
		s.sleep(time.Minute)
		s.want("the message", s.read(b, msg, 0, 9), "new")
	})
}

// TestAccountCopyLimit checks that neither copying into many mailboxes nor moving back and forth creates an
// unbounded number of messages.
func TestAccountCopyLimit(t *testing.T) {
	play(t, func(s *scene) {
		c := s.MailConfig(s.Env, 0, s.Key)
		c.MailboxMax = 2
		a := must(s.StartMailServer(s.Env, c).Login(s.ctx, world.MailAddress, world.MailPassword))
		s.add(a, mail.Inbox, "a")
		names, moves := []string{mail.Inbox, "Sent"}, 0
		var err error
		for ; err == nil && moves < 9; moves++ {
			from := s.open(a, names[moves%2])
			_, _, err = a.Move(s.ctx, from, names[1-moves%2], must(from.Sync(s.ctx)).Messages.Slice())
		}
		s.want("the refused move", moves, 4)
		s.want("its error", errors.Is(err, mail.ErrLimit), true)
	})
}

// TestMailboxMessageLimit checks that copies cannot grow a mailbox without bound, that an expunge frees
// capacity, and that delivery to a full mailbox still works.
func TestMailboxMessageLimit(t *testing.T) {
	play(t, func(s *scene) {
		c := s.MailConfig(s.Env, 0, s.Key)
		c.MailboxMax = 4
		store := s.StartMailServer(s.Env, c)
		a := must(store.Login(s.ctx, world.MailAddress, world.MailPassword))
		s.add(a, mail.Inbox, "a")
		inbox := s.open(a, mail.Inbox)
		double := func() error {
			_, _, err := a.Copy(s.ctx, mail.Inbox, must(inbox.Sync(s.ctx)).Messages.Slice())
			return err
		}
		check(errors.Join(double(), double()))
		s.want("a copy too many", errors.Is(double(), mail.ErrLimit), true)
		_, _, err := a.Append(s.ctx, mail.Inbox, mail.MessageToAppend{Bytes: []byte("b")})
		s.want("a message too many", errors.Is(err, mail.ErrLimit), true)
		check(s.deliver(store, "c"))
		must(inbox.Expunge(s.ctx, uids(1, 3)))
		check(double())
		s.want("INBOX", s.show(a, mail.Inbox), "4 a, 5 c, 6 a, 7 c")
	})
}

// TestSyncIgnoresSlowZone checks that a Sync without new rows waits only for a quorum.
func TestSyncIgnoresSlowZone(t *testing.T) {
	play(t, func(s *scene) {
		inbox := s.open(s.login(0), mail.Inbox)
		check(s.Net.Model().Degrade(s.Machines[2].Name, s.Machines[0].Name, netsim.Degradation{Delay: roundTrip}))
		s.sleep(time.Second)
		began := s.Env.Now()
		must(inbox.Sync(s.ctx))
		s.want("time", (s.Env.Now() - began).Round(roundTrip/10), roundTrip)
	})
}
