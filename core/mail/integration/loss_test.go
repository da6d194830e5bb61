package integration

import (
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/zeebo/blake3"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/store/block"
	"granary/sim/world"
)

// loginNextWeek logs in at a server to which everything stored so far is older than the retention of deleted mail.
func (s *scene) loginNextWeek() (*mail.Account, error) {
	c := s.MailConfig(s.Env, 0, s.Key)
	c.ConfirmedDate = func() time.Time { return s.Env.Wall().Add(8 * 24 * time.Hour) }
	return mail.New(s.Env, c).Login(s.ctx, world.MailAddress, world.MailPassword)
}

// addAndCheckpoint appends messages one by one, so that the checkpoint deletes the rows of all but the last.
func (s *scene) addAndCheckpoint(a *mail.Account, name string, texts ...string) {
	for _, text := range texts {
		s.add(a, name, text)
	}
	m := s.open(a, name)
	defer m.Close()
	check(mail.CheckpointForTest(s.ctx, m))
}

func (s *scene) countObjects(raw mail.Config, prefix string) int {
	return len(must(raw.S3.List(s.ctx, prefix, "")).Versions)
}

// loseNth deletes the nth of the bucket's K2V items and objects, and returns its name, or "" if there are fewer.
func (s *scene) loseNth(raw mail.Config, n int) string {
	var items []client.DeleteRange
	for _, pk := range must(raw.K2V.ListPartitionKeys(s.ctx)) {
		entries, _, err := raw.K2V.ReadPage(s.ctx, pk, "")
		check(err)
		for _, e := range entries {
			items = append(items, client.DeleteRange{PK: pk, Start: e.SortKey, SingleItem: true})
		}
	}
	if n < len(items) {
		must(raw.K2V.DeleteBatch(s.ctx, items[n:n+1]))
		return items[n].PK + "/" + items[n].Start
	}

	objects := must(raw.S3.List(s.ctx, "", "")).Versions
	if n >= len(items)+len(objects) {
		return ""
	}
	key := objects[n-len(items)].Key
	check(raw.S3.Delete(s.ctx, key, ""))
	return key
}

// TestNoLossSpreads lets the store lose each K2V item and each object of an account in turn. Whatever it is, a
// running server must not hide the loss, garbage collection must not delete messages because of it, and pruning must
// leave a backup from which all mail can be restored.
func TestNoLossSpreads(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		for n := 0; ; n++ {
			archive := memoryArchive{}
			running := s.loginAtNewServer()
			raw := s.bucket()
			must(running.CreateMailbox(s.ctx, "Work", ""))
			s.addAndCheckpoint(running, "Work", "one", "two")
			s.sleep(3 * time.Second) // for the index
			saved := onlyResult(s.newServer().BackUp(s.ctx, archive, 1))
			lost := s.loseNth(raw, n)
			if lost == "" {
				require(n >= 10, "the account has only %d parts", n)
				return
			}

			if a, err := s.loginNextWeek(); err == nil {
				agree := func() bool { return s.names(running) == s.names(a) }
				if !agree() {
					s.sleep(time.Minute)
					require(agree(), "without %s, the servers disagree", lost)
				}
				before := s.countObjects(raw, "")
				_ = a.CollectGarbage(s.ctx) // it may refuse
				require(s.countObjects(raw, "") == before, "without %s, objects were collected", lost)
			}

			must(s.newServer().BackUp(s.ctx, archive, 1))
			check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
			if oldest := must(mail.ListSnapshots(s.ctx, archive, saved.Bucket))[0]; !oldest.Equal(saved.Snapshot) {
				onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))
				found, problems, err := s.loginAtNewServer().VerifyMessages(s.ctx)
				require(found == 2 && len(problems) == 0 && err == nil,
					"without %s, the only backup has %d messages: %v, %v", lost, found, problems, err)
				check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
			}
			must(s.newServer().AddUser(s.ctx, world.MailAddress, world.MailPassword, 0))
		}
	}, "mail: a missing pointer is trusted", "mail: pruning trusts the newest snapshot",
		"mail: a server keeps a lost tree", "mail: a collection trusts the tree")
}

// TestRecoveryFromLostLog lets the store lose the log of a mailbox with its pointer, and then receive mail. The
// messages in the checkpoint must be reported and kept until a restore brings them back.
func TestRecoveryFromLostLog(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		raw := s.bucket()
		s.addAndCheckpoint(s.loginAtNewServer(), mail.Inbox, "one", "two")
		must(raw.K2V.DeleteBatch(s.ctx, []client.DeleteRange{{PK: "box/1"}}))
		check(s.deliver(s.newServer(), "new"))

		a := must(s.loginNextWeek())
		inbox := s.open(a, mail.Inbox)
		inbox.Close()
		s.refused("a new checkpoint", mail.CheckpointForTest(s.ctx, inbox), mail.ErrDamaged)
		s.refused("garbage collection", a.CollectGarbage(s.ctx), mail.ErrDamaged)
		s.want("problems", len(second(a.VerifyMessages(s.ctx))), 1)

		for _, want := range []int{2, 0} {
			s.want("restored", must(a.RestoreDeleted(s.ctx, s.Env.Wall())), want)
		}
		check(a.CollectGarbage(s.ctx))
		s.want("INBOX", s.show(s.loginAtNewServer(), mail.Inbox), "3 new, 4 one, 5 two")
		s.want("checkpoints", s.countObjects(raw, "state/"), 1)
	})
}

// TestDeliberateRemovalIsNoLoss checks that pruning goes on after a mailbox was purged or a loss was accepted, and
// that a restore leaves no checkpoint behind that would look as if its pointer were lost.
func TestDeliberateRemovalIsNoLoss(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		archive := memoryArchive{}
		a := s.loginAtNewServer()
		raw := s.bucket()
		onlyResult(s.newServer().BackUp(s.ctx, archive, 1))
		empty := maps.Clone(archive)
		s.addAndCheckpoint(a, "Sent", "one")
		check(a.DeleteMailbox(s.ctx, "Sent"))
		onlyResult(s.newServer().BackUp(s.ctx, archive, 1))
		check(mail.PurgeMailboxesForTest(s.ctx, a))
		onlyResult(s.newServer().BackUp(s.ctx, archive, 1))

		must(raw.K2V.DeleteBatch(s.ctx, []client.DeleteRange{{PK: "account", Start: "tree", SingleItem: true}}))
		s.want("problems", len(must(s.newServer().BackUp(s.ctx, archive, 1))[0].Problems), 1)
		onlyResult(s.newServer().Promote(s.ctx))
		onlyResult(s.newServer().BackUp(s.ctx, archive, 1))

		s.addAndCheckpoint(s.loginAtNewServer(), mail.Inbox, "rolled back")
		must(raw.K2V.DeleteBatch(s.ctx, []client.DeleteRange{{PK: "account"}}))
		onlyResult(s.newServer().Restore(s.ctx, empty, mail.RestoreOptions{}))
		check(s.loginAtNewServer().CollectGarbage(s.ctx))
	})
}

// TestLostKeyIsStoredAgain lets a server accept mail with a content key that the store has lost. It must store the
// key again, even if failed logins keep its profile fresh, or its first attempt fails.
func TestLostKeyIsStoredAgain(t *testing.T) {
	for _, obstacle := range []string{"none", "failed logins", "failed write"} {
		t.Run(obstacle, func(t *testing.T) {
			playWithMutants(t, func(s *scene) {
				failWrite := false
				server := s.faulty(0, func(r *http.Request) *http.Response {
					if failWrite && r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "/keys") {
						failWrite = false
						return &http.Response{StatusCode: 503, Body: http.NoBody}
					}
					return nil
				})
				check(s.deliver(server, "lost"))
				must(new(s.bucket().K2V).DeleteBatch(s.ctx, []client.DeleteRange{{PK: "keys"}, {PK: "box/1"}}))
				check(s.deliver(server, "accepted"))

				failWrite = obstacle == "failed write"
				for range 3 {
					s.sleep(40 * time.Second)
					if obstacle == "failed logins" {
						_ = s.tryLogin(server, world.MailAddress, "guess")
					}
					_, _ = server.Recipient(s.ctx, world.MailAddress) // fails when it notices the loss
				}
				s.want("INBOX", s.show(s.loginAtNewServer(), mail.Inbox), "2 accepted")
			})
		})
	}
}

// A check does not pass while a node has a lost block in its range cache, and names the message afterwards.
func TestCheckFindsLostBlock(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(0)
		text := make([]byte, 3*block.SizeMax)
		must(rand.NewChaCha8([32]byte{}).Read(text))
		s.add(a, mail.Inbox, string(text))
		blob := s.open(a, mail.Inbox).View().Messages.At(0).Blob
		summary := must(a.Summaries(s.ctx, []mail.BlobID{blob}))[0]
		raw := s.bucket()
		stored := must(raw.S3.Get(s.ctx, "raw/"+blob.String(), 4*block.SizeMax))

		// The two requests of this read meet in the third block.
		check(a.ReadListedMessage(s.ctx, summary, 0, summary.Size, io.Discard))
		for _, m := range s.Machines {
			require(m.Disk.FlipBit(blake3.Sum256(stored[2*block.SizeMax:3*block.SizeMax]), 1), "no such block")
		}

		_, problems, err := a.VerifyMessages(s.ctx)
		s.want("the check passes", err == nil && len(problems) == 0, false)

		s.sleep(time.Minute)
		s.want("problems", len(second(a.VerifyMessages(s.ctx))), 1)
	})
}
