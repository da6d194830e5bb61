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

// rowWrite is a mail server's request to write a log row of the INBOX.
type rowWrite struct {
	key   string
	token client.CausalityToken
	value []byte
}

// observeRows returns a mail server that passes each write of a row with a prefix to f. The write fails without
// being sent if f returns false.
func (s *scene) observeRows(zone int, prefix string, f func(rowWrite) bool) *mail.Store {
	return s.faulty(zone, func(r *http.Request) *http.Response {
		key := r.URL.Query().Get("sort_key")
		if r.Method != "PUT" || !strings.HasSuffix(r.URL.Path, "/box/1") || !strings.HasPrefix(key, prefix) {
			return nil
		}
		value := must(io.ReadAll(r.Body))
		r.Body = io.NopCloser(bytes.NewReader(value))
		if !f(rowWrite{key, client.CausalityToken(r.Header.Get("X-Garage-Causality-Token")), value}) {
			return &http.Response{StatusCode: 503, Body: http.NoBody}
		}
		return nil
	})
}

// recordRows returns a mail server that appends its writes of rows with a prefix to a list.
func (s *scene) recordRows(prefix string, writes *[]rowWrite) *mail.Store {
	return s.observeRows(0, prefix, func(w rowWrite) bool {
		*writes = append(*writes, w)
		return true
	})
}

// send executes a recorded write.
func (s *scene) send(w rowWrite) {
	must(new(s.bucket().K2V).Insert(s.ctx, "box/1", w.key, w.token, w.value))
}

// skipTime sets all clocks ahead of the simulated time.
func (s *scene) skipTime(d time.Duration) {
	s.Env.SetWallOffset(d)
	for _, m := range s.Machines {
		m.SetWallOffset(d)
	}
	s.sleep(time.Minute)
}

// checkpointTwice makes a mailbox delete its rows, and then write a checkpoint that need not list them.
func (s *scene) checkpointTwice(m *mail.Mailbox) {
	check(mail.CheckpointForTest(s.ctx, m))
	check(mail.CheckpointForTest(s.ctx, m))
}

// TestRepeatedClaimIsIgnored executes the commits of deliveries again after two checkpoints, as a proxy might.
// The expunged message must not return, and the kept one must keep its UID.
func TestRepeatedClaimIsIgnored(t *testing.T) {
	play(t, func(s *scene) {
		var writes []rowWrite
		server := s.recordRows("m", &writes)
		for _, text := range []string{"expunged", "kept", "last"} {
			check(s.deliver(server, text))
		}
		inbox := s.open(s.login(1), mail.Inbox)
		must(inbox.Expunge(s.ctx, uids(1, 1)))
		s.checkpointTwice(inbox)

		for _, w := range writes {
			s.send(w)
		}
		s.want("INBOX", s.show(s.login(2), mail.Inbox), "2 kept, 3 last")
	}, "mail: a claim is recognized only by its key")
}

// TestRepeatedClaimHidesNoDeletion repeats the first write of a deleted claim before a server has seen the
// deletion. That server must not replay its cached row once the message has been collected. Found by mail seed
// 2504175 with tiny limits.
func TestRepeatedClaimHidesNoDeletion(t *testing.T) {
	play(t, func(s *scene) {
		var writes []rowWrite
		server, behind := s.recordRows("m", &writes), s.login(2)
		check(s.deliver(server, "expunged"))
		check(s.deliver(server, "kept"))
		s.want("INBOX", s.show(behind, mail.Inbox), "1 expunged, 2 kept")
		inbox := s.open(s.login(1), mail.Inbox)
		must(inbox.Expunge(s.ctx, uids(1, 1)))
		s.checkpointTwice(inbox)

		s.send(writes[0])
		check(must(s.loginNextWeek()).CollectGarbage(s.ctx))
		s.want("messages afterwards", s.open(behind, mail.Inbox).View().Messages.Len(), 1)
	}, "mail: a repeated claim hides a deletion")
}

// TestRepeatedChangeIsIgnored executes a STORE again after it was undone and several checkpoints were written.
func TestRepeatedChangeIsIgnored(t *testing.T) {
	play(t, func(s *scene) {
		var writes []rowWrite
		a := must(s.recordRows("c", &writes).Login(s.ctx, world.MailAddress, world.MailPassword))
		s.add(a, mail.Inbox, "precious")
		inbox := s.open(a, mail.Inbox)
		must(inbox.StoreFlags(s.ctx, uids(1, 1), mail.AddFlags, mail.Deleted))
		must(inbox.StoreFlags(s.ctx, uids(1, 1), mail.RemoveFlags, mail.Deleted))
		s.checkpointTwice(inbox)
		check(mail.CheckpointForTest(s.ctx, inbox))

		s.send(writes[0])
		s.want("INBOX", s.show(s.login(2), mail.Inbox), "1 precious")

		s.skipTime(2 * time.Hour)
		s.checkpointTwice(inbox)
		must(inbox.Sync(s.ctx))
		s.want("rows listed after two hours", mail.CheckpointedRowsForTest(inbox), 1) // the highest claim
	}, "mail: a checkpoint forgets recent changes")
}

// TestKeptClaimStaysListed lets later checkpoints see the highest claim as pending, although an earlier one has
// incorporated it, as if the only replica with the commit were offline. The commit returns when the checkpoint
// no longer has the expunged message.
func TestKeptClaimStaysListed(t *testing.T) {
	play(t, func(s *scene) {
		var writes []rowWrite
		check(s.deliver(s.recordRows("m", &writes), "expunged"))
		pending, commit := writes[0], writes[1]
		first := s.open(s.login(0), mail.Inbox)
		must(first.Expunge(s.ctx, uids(1, 1)))
		check(mail.CheckpointForTest(s.ctx, first))
		first.Close()

		pending.token = must(new(s.bucket().K2V).Read(s.ctx, "box/1", commit.key)).Token
		s.send(pending)
		a := s.login(1)
		s.add(a, mail.Inbox, "kept")
		s.skipTime(8 * 24 * time.Hour)
		s.checkpointTwice(s.open(a, mail.Inbox))

		s.send(commit)
		s.want("INBOX", s.show(s.login(2), mail.Inbox), "2 kept")
	}, "mail: a checkpoint forgets a kept row")
}

// TestRetriedRowsStayDeleted crashes a replica just after it has committed a row, which a gateway then writes at
// another replica. The replica returns with its copy long after the row was deleted.
func TestRetriedRowsStayDeleted(t *testing.T) {
	for _, c := range []struct {
		name, prefix string
		nth          int // the write of a row with the prefix that the crash interrupts
		mutants      []string
	}{
		{name: "delivery", prefix: "m", nth: 2},
		{name: "flag", prefix: "c", nth: 1, mutants: []string{"k2v: a poll takes silence for agreement"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			sites := netsim.UniformTopology("sites", 4, 1, netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{})
			o := world.DefaultOptions(1, sites)
			o.Gateways = []string{sites.Nodes[3].Name}
			var loseMerge func(from rt.NodeID) bool
			o.Intercept = func(ctx context.Context, from rt.NodeID, _ *world.Machine, method string,
				handle func(context.Context) error) error {
				if method == "k2v.merge" && loseMerge != nil && loseMerge(from) {
					return errors.New("lost")
				}
				return handle(ctx)
			}

			playIn(t, o, func(s *scene) {
				var victim *world.Machine
				crashSender := func(from rt.NodeID) bool {
					for _, m := range s.Machines {
						if victim == nil && m.ID == from {
							victim = m
							s.Sched.After(0, func() { s.Crash(m) })
						}
					}
					return from == victim.ID
				}
				writes := 0
				server := s.observeRows(3, c.prefix, func(rowWrite) bool {
					if writes++; writes == c.nth {
						loseMerge = crashSender
					}
					return true
				})

				a := must(server.Login(s.ctx, world.MailAddress, world.MailPassword))
				inbox := s.open(a, mail.Inbox)
				check(s.deliver(server, "expunged"))
				check(s.deliver(server, "kept"))
				must(inbox.Sync(s.ctx))
				must(inbox.StoreFlags(s.ctx, uids(2, 2), mail.AddFlags, mail.Deleted))
				must(inbox.StoreFlags(s.ctx, uids(2, 2), mail.RemoveFlags, mail.Deleted))
				must(inbox.Expunge(s.ctx, uids(1, 1)))
				s.skipTime(2 * time.Hour)
				s.checkpointTwice(inbox)

				loseMerge = nil
				s.Boot(victim)
				s.sleep(time.Minute)
				check(s.deliver(server, "new"))
				s.want("INBOX", s.show(a, mail.Inbox), "2 kept, 3 new")
				s.want("INBOX on another server", s.show(s.login(1), mail.Inbox), "2 kept, 3 new")
			}, c.mutants...)
		})
	}
}

// TestListingOvertakenByCheckpoints writes two checkpoints after a server has listed the rows, and before it reads
// the pointer. It must not replay the listed rows.
func TestListingOvertakenByCheckpoints(t *testing.T) {
	play(t, func(s *scene) {
		var beforePointerRead func()
		store := s.faulty(0, func(r *http.Request) *http.Response {
			if r.URL.Query().Has("poll_range") {
				return &http.Response{
					StatusCode: 400,
					Body:       io.NopCloser(strings.NewReader(`{"code":"InvalidRequest"}`)),
				}
			}
			if f := beforePointerRead; f != nil && r.URL.Query().Has("search") {
				body := must(io.ReadAll(r.Body))
				r.Body = io.NopCloser(bytes.NewReader(body))
				if bytes.Contains(body, []byte(`"box/1","start":"s"`)) {
					beforePointerRead = nil
					f()
				}
			}
			return nil
		})

		b := s.login(1)
		s.add(b, mail.Inbox, "precious")
		there := s.open(b, mail.Inbox)
		must(there.StoreFlags(s.ctx, uids(1, 1), mail.AddFlags, mail.Deleted))
		s.skipTime(2 * time.Hour)

		a := must(store.Login(s.ctx, world.MailAddress, world.MailPassword))
		beforePointerRead = func() {
			must(there.StoreFlags(s.ctx, uids(1, 1), mail.RemoveFlags, mail.Deleted))
			s.checkpointTwice(there)
		}
		s.want("INBOX", s.show(a, mail.Inbox), "1 precious")
	}, "mail: a listing outlives its checkpoint")
}

// TestLateRowKeepsTimeOfExpunges lets a change arrive three days late. Clients must still learn of the expunges
// that its writer had not seen, but a restore of the last hour must not bring those messages back.
func TestLateRowKeepsTimeOfExpunges(t *testing.T) {
	play(t, func(s *scene) {
		var late rowWrite
		slow := s.observeRows(0, "c", func(w rowWrite) bool {
			late = w
			return false
		})
		a, b := must(slow.Login(s.ctx, world.MailAddress, world.MailPassword)), s.login(1)
		s.add(b, mail.Inbox, "kept", "checkpointed", "logged")
		here, there := s.open(a, mail.Inbox), s.open(b, mail.Inbox)
		here.Close() // so that it does not see the following changes
		s.sleep(time.Second)
		must(here.Sync(s.ctx))

		must(there.Expunge(s.ctx, uids(2, 2)))
		check(mail.CheckpointForTest(s.ctx, there))
		_, err := here.StoreFlags(s.ctx, uids(1, 3), mail.AddFlags, mail.Flagged)
		s.want("the change fails", err != nil, true)
		before := must(there.StoreFlags(s.ctx, uids(1, 1), mail.AddFlags, mail.Seen)).HighestModSeq
		must(there.Expunge(s.ctx, uids(3, 3)))

		s.skipTime(3 * 24 * time.Hour)
		s.send(late)
		s.want("vanished", must(there.Sync(s.ctx)).Vanished(before).String(), "2:3")
		s.want("restored", must(b.RestoreDeleted(s.ctx, s.Env.Wall().Add(-time.Hour))), 0)
		s.want("INBOX", s.show(b, mail.Inbox), `1 kept \Flagged \Seen`)
	}, "mail: a late row renews expunges")
}
