package integration

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/rt"
	"granary/sim/world"
)

func (s *scene) tryLogin(store *mail.Store, address, password string) error {
	a, err := store.Login(s.ctx, address, password)
	if err == nil {
		a.Close()
	}
	return err
}

// bucket returns the user's bucket as the operator of the store has it.
func (s *scene) bucket() mail.Config {
	c := s.MailConfig(s.Env, 0, s.Key)
	c.Bucket = must(s.Stores[0].Users(s.ctx))[0].Bucket
	c.K2V.Bucket, c.S3.Name = c.Bucket, c.Bucket
	return c
}

// TestUserAndAliasLifecycle covers addresses, aliases, and removing a user with all of their mail.
func TestUserAndAliasLifecycle(t *testing.T) {
	play(t, func(s *scene) {
		here, there := s.Stores[0], s.Stores[1]
		_, err := there.AddUser(s.ctx, "ALICE@example.org", "x", 0)
		s.refused("the same address", err, mail.ErrExists)
		_, err = there.AddUser(s.ctx, "alice", "x", 0)
		s.refused("no domain", err, mail.ErrInvalid)
		check(here.AddAlias(s.ctx, world.MailAddress, "al@example.org"))
		for address, want := range map[string]int{
			"Al@example.org":      250,
			"al+shop@example.org": 250,
			"bob@example.org":     550,
			"":                    550,
		} {
			_, err := there.Recipient(s.ctx, address)
			code, _ := mail.SMTPReply(err)
			s.want(address, code, want)
		}
		a := s.login(1)
		s.add(a, mail.Inbox, "hello")
		s.want("owns", []bool{must(a.OwnsAddress(s.ctx, "al@example.org")),
			must(a.OwnsAddress(s.ctx, "b@example.org"))},
			[]bool{true, false})
		s.want("aliases", must(there.Users(s.ctx))[0].Aliases, []string{"al@example.org"})
		s.refused("a user as an alias", here.RemoveAlias(s.ctx, world.MailAddress, world.MailAddress), mail.ErrInvalid)

		home := s.StartMailServer(s.Env, s.bucket())
		s.want("at home", s.show(must(home.Login(s.ctx, world.MailAddress, world.MailPassword)), "INBOX"), "1 hello")

		check(here.RemoveUser(s.ctx, world.MailAddress))
		s.sleep(2 * time.Minute)
		s.want("buckets", must(new(s.MailConfig(s.Env, 0, s.Key).S3).ListBuckets(s.ctx)),
			[]string{mail.DirectoryBucket})
		s.want("valid", a.PasswordValid(world.MailPassword), false)
		s.refused("delivery", s.deliver(there, "x"), mail.ErrNoUser)
		s.refused("the alias", s.tryLogin(there, "al@example.org", world.MailPassword), mail.ErrPassword)
		must(here.AddUser(s.ctx, world.MailAddress, world.MailPassword, 0))
		s.want("the next user of the address", s.show(s.login(1), mail.Inbox), "")
	})
}

// TestPasswordChangesAndRekey checks that added and removed passwords take effect on all servers, and that
// mail stays readable after the root key is rotated.
func TestPasswordChangesAndRekey(t *testing.T) {
	play(t, func(s *scene) {
		const address = world.MailAddress
		check(s.deliver(s.Stores[2], "before"))
		a := s.login(0)
		check(a.SetPassword(s.ctx, "phone", "drawn"))
		phone := must(s.Stores[1].Login(s.ctx, address, "drawn"))
		s.refused("a wrong password", s.tryLogin(s.Stores[1], address, "other"), mail.ErrPassword)
		check(a.SetPassword(s.ctx, "phone", ""))
		s.refused("a remembered password", s.tryLogin(s.Stores[1], address, "drawn"), mail.ErrPassword)
		s.want("its session", phone.PasswordValid("drawn"), false)

		stays := s.login(1)
		recovery := must(a.RotateRootKey(s.ctx, world.MailPassword))
		check(s.deliver(s.Stores[2], "to the old key"))
		s.add(a, mail.Inbox, "to the new key")
		const all = "1 before, 2 to the old key, 3 to the new key"
		s.want("a session that goes on", s.show(stays, mail.Inbox), all)
		s.want("by the recovery key", s.show(must(s.Stores[2].Login(s.ctx, address, recovery)), mail.Inbox), all)
		check(a.SetPassword(s.ctx, mail.RecoveryPassword, ""))
		s.refused("the last password", a.SetPassword(s.ctx, mail.MainPassword, ""), mail.ErrInvalid)
	})
}

// TestMissingDirectoryDefersDelivery checks that a missing directory bucket does not bounce mail.
func TestMissingDirectoryDefersDelivery(t *testing.T) {
	play(t, func(s *scene) {
		store := s.faulty(0, func(*http.Request) *http.Response {
			return &http.Response{
				StatusCode: 404,
				Body:       io.NopCloser(strings.NewReader(`{"code":"NoSuchBucket"}`)),
			}
		})
		code, _ := mail.SMTPReply(s.deliver(store, "x"))
		s.want("the reply", code, 451)
	})
}

// TestDeliveryDoesNotPinKeys checks that ongoing deliveries do not keep a logged-out user's keys in memory.
func TestDeliveryDoesNotPinKeys(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(0)
		a.Close()
		for range 3 {
			s.sleep(4 * time.Minute)
			check(s.deliver(s.Stores[0], "x"))
		}
		s.want("the account is still there", s.login(0) == a, false)
	})
}

// TestDeliveryAfterRekey checks that a session with outdated keys does not make the quota check block
// delivery.
func TestDeliveryAfterRekey(t *testing.T) {
	play(t, func(s *scene) {
		check(s.Stores[0].SetQuota(s.ctx, world.MailAddress, 1000))
		s.login(1) // the thief
		a := s.login(0)
		must(a.RotateRootKey(s.ctx, "new"))
		must(a.CreateMailbox(s.ctx, "under the new key", ""))
		check(s.deliver(s.Stores[1], "x"))
	})
}

// TestLoginDetectsReplacedPublicKey checks that login detects a replaced public key, even with a cached
// password.
func TestLoginDetectsReplacedPublicKey(t *testing.T) {
	play(t, func(s *scene) {
		check(mail.ReplaceKeyForTest(s.ctx, s.login(0)))
		for _, store := range s.Stores[:2] {
			s.refused("login", s.tryLogin(store, world.MailAddress, world.MailPassword), mail.ErrDamaged)
		}
	})
}

// TestMailboxHierarchy checks that a name can be created only once, that a rename includes the children, and
// that a recreated name is a new mailbox.
func TestMailboxHierarchy(t *testing.T) {
	play(t, func(s *scene) {
		accounts := []*mail.Account{s.login(0), s.login(1), s.login(2)}
		a, b := accounts[0], accounts[1]
		errs := make([]error, 3)
		check(rt.Each(s.ctx, s.Env, "create", 3, 3, func(ctx context.Context, i int) error {
			_, errs[i] = accounts[i].CreateMailbox(ctx, "Work/2026/", "")
			return nil
		}))
		s.want("creations", strings.Count(fmt.Sprint(errs), "<nil>"), 1)
		s.add(b, "Work/2026", "plan")
		open, first, err := b.OpenMailbox(s.ctx, "Work/2026")
		check(err)
		check(a.Subscribe(s.ctx, "Work", true))
		s.refused("into itself", a.RenameMailbox(s.ctx, "Work", "Work/old"), mail.ErrInvalid)
		s.refused("onto another", a.RenameMailbox(s.ctx, "Work", "Sent"), mail.ErrExists)
		check(a.RenameMailbox(s.ctx, "Work", "Old/Job"))
		s.want("names", s.names(a), "Archive Drafts INBOX Junk Old Old/Job Old/Job/2026 Sent Trash (Work)")

		again := must(a.CreateMailbox(s.ctx, "Work/2026", ""))
		s.want("a greater UIDVALIDITY", again.UIDValidity > first.UIDValidity, true)
		s.add(b, "Work/2026", "new") // b still believes in the old mailbox
		s.want("both", s.show(a, "Old/Job/2026")+"; "+s.show(a, "Work/2026"), "1 plan; 1 new")

		check(a.DeleteMailbox(s.ctx, "Old/Job/2026"))
		_, err = open.WaitForChange(s.ctx, open.View())
		s.refused("an open mailbox that was deleted", err, mail.ErrNoMailbox)
		s.add(a, mail.Inbox, "old mail")
		check(b.RenameMailbox(s.ctx, "inbox", "2025"))
		s.want("INBOX renamed", s.show(a, mail.Inbox)+"; "+s.show(a, "2025"), "; 1 old mail")

		check(a.ResetUIDValidity(s.ctx))
		_, now, err := b.OpenMailbox(s.ctx, "Work/2026")
		s.want("invalidated", must(now, err).UIDValidity > again.UIDValidity, true)
	})
}

// TestConcurrentCreatesOnOneServer checks that sessions on one server do not exhaust each other's retries.
func TestConcurrentCreatesOnOneServer(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(0)
		check(rt.Each(s.ctx, s.Env, "create", 50, 50, func(ctx context.Context, i int) error {
			_, err := a.CreateMailbox(ctx, fmt.Sprint(i), "")
			return err
		}))
	})
}

// TestLimits checks that the quota, size and keyword limits are enforced, and that an expunge frees quota.
func TestLimits(t *testing.T) {
	play(t, func(s *scene) {
		check(s.Stores[0].SetQuota(s.ctx, world.MailAddress, 10))
		check(s.deliver(s.Stores[1], "12345678"))
		s.refused("without a login", s.deliver(s.Stores[2], "123"), mail.ErrQuota)
		a := s.login(0)
		inbox := s.open(a, mail.Inbox)
		_, _, err := a.Copy(s.ctx, "Sent", inbox.View().Messages.Slice())
		s.refused("copy", err, mail.ErrQuota)
		second(a.Move(s.ctx, inbox, "Trash", inbox.View().Messages.Slice()))
		s.sleep(time.Minute)
		s.refused("after a move", s.deliver(s.Stores[2], "123"), mail.ErrQuota)
		must(s.open(a, "Trash").Expunge(s.ctx, uids(1, 1)))
		s.sleep(time.Minute)
		check(s.deliver(s.Stores[2], "123"))
		used, quota, err := a.Usage(s.ctx)
		s.want("usage", []int64{used, must(quota, err)}, []int64{3, 10})

		s.refused("size", s.deliver(s.Stores[1], string(make([]byte, 50<<20+mail.AddedHeaderMax+1))), mail.ErrTooBig)
		var names []string
		for i := range mail.KeywordsMax {
			names = append(names, fmt.Sprint("k", i))
		}
		must(inbox.Sync(s.ctx))
		must(inbox.StoreFlags(s.ctx, uids(1, 9), mail.AddFlags, mail.FlagsOf(names...)))
		_, err = inbox.StoreFlags(s.ctx, uids(1, 9), mail.AddFlags, "more")
		s.refused("keywords", err, mail.ErrLimit)
		second(a.Append(s.ctx, mail.Inbox, mail.MessageToAppend{Bytes: []byte("4"), Flags: `\Seen K1 more`}))
		v := must(inbox.Sync(s.ctx))
		s.want("flags of an appended message", v.Messages.At(v.Messages.Len()-1).Flags, mail.Flags(`\Seen K1`))
	})
}

// TestRestoreAndGarbageCollection checks that deleted mail can be restored during the retention period, and
// that garbage collection then deletes its blobs and no others.
func TestRestoreAndGarbageCollection(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(0)
		raw := s.bucket()
		began := s.Env.Wall()
		s.add(a, mail.Inbox, "stays", "moves", "returns")
		s.add(a, "Junk", "spam")
		inbox := s.open(a, mail.Inbox)
		list := inbox.View().Messages.Slice()
		second(a.Move(s.ctx, inbox, "Archive", list[1:2]))
		must(inbox.StoreFlags(s.ctx, uids(3, 3), mail.AddFlags, mail.FlagsOf(mail.Deleted, mail.Seen)))
		must(inbox.Expunge(s.ctx, uids(3, 3)))
		check(a.DeleteMailbox(s.ctx, "Junk"))
		must(a.CreateMailbox(s.ctx, "Junk", ""))
		s.want("restored", []int{must(a.RestoreDeleted(s.ctx, began)), must(a.RestoreDeleted(s.ctx, began))},
			[]int{2, 0})
		s.want("INBOX", s.show(a, mail.Inbox), `1 stays, 4 returns \Seen`)
		s.want("Junk", s.show(a, "Junk (restored 1)"), "1 spam")

		must(inbox.Expunge(s.ctx, uids(4, 4)))
		check(a.DeleteMailbox(s.ctx, "Junk (restored 1)"))
		s.Env.SetWallOffset(8 * 24 * time.Hour)
		for _, m := range s.Machines {
			m.SetWallOffset(8 * 24 * time.Hour)
		}
		s.sleep(time.Minute) // the sweep is due
		_, _, err := a.Copy(s.ctx, "Sent", list[2:])
		s.refused("a copy of what was expunged long ago", err, mail.ErrNoMessage)
		s.want("objects", len(must(raw.S3.List(s.ctx, "raw/", "")).Versions), 2)
		s.want("the summary", s.read(s.login(1), list[2], 0, 9), "(gone)")
		s.want("vanished", must(inbox.Sync(s.ctx)).Vanished(1).String(), "2:4")
		n, faults, err := a.VerifyMessages(s.ctx)
		s.want("check", []int{n, len(must(faults, err))}, []int{2, 0})
	})
}

// TestSwappedBlobsAreDetected checks that the store's operator cannot substitute one message for another.
func TestSwappedBlobsAreDetected(t *testing.T) {
	play(t, func(s *scene) {
		a, raw := s.login(0), s.bucket()
		s.add(a, mail.Inbox, "yes", "no!")
		list := s.open(a, mail.Inbox).View().Messages.Slice()
		place := func(m mail.Message) (string, string) {
			return "summary/" + m.Blob.String()[30:], m.Blob.String()
		}
		pk, sk := place(list[0])
		yes := must(raw.K2V.Read(s.ctx, pk, sk)).Values[0]
		pk, sk = place(list[1])
		must(raw.K2V.Update(s.ctx, pk, sk, func([]client.Value) client.Value { return yes }))
		_, faults, err := a.VerifyMessages(s.ctx)
		s.want("faults", len(must(faults, err)), 1)
		s.want("the fault", strings.Contains(fmt.Sprint(faults), "INBOX, UID 2: summary/"+sk+" is damaged"), true)
	})
}

// TestRemoveUserInterruptedAtEveryWrite checks that repeating a failed removal frees all of the user's addresses.
func TestRemoveUserInterruptedAtEveryWrite(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		const bob = "bob@example.org"
		aliases := []string{"admin@example.org", "postmaster@example.org"} // sorted before and after the user
		for failAt, finished := 1, false; !finished; failAt++ {
			store := s.newServer()
			must(store.AddUser(s.ctx, bob, "secret", 0))
			for _, alias := range aliases {
				check(store.AddAlias(s.ctx, bob, alias))
			}

			writes := 0
			failing := s.faulty(0, func(r *http.Request) *http.Response {
				if r.Method == http.MethodPost || r.URL.Path != "/mail/address" {
					return nil
				}
				writes++
				if writes == failAt {
					return &http.Response{StatusCode: 503, Body: http.NoBody}
				}
				return nil
			})
			finished = failing.RemoveUser(s.ctx, bob) == nil
			require(!finished || failAt > len(aliases), "the removal had only %d writes", writes)
			if !finished {
				err := s.newServer().RemoveUser(s.ctx, bob)
				require(err == nil, "after a failure of write %d: %v", failAt, err)
			}
		}

		check(mail.LeaveAliasBehindForTest(s.ctx, s.newServer(), "old@example.org"))
		for _, alias := range append(aliases, "old@example.org") {
			check(s.newServer().AddAlias(s.ctx, world.MailAddress, alias))
		}
	})
}
