package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/mail"
	"granary/core/rt"
	"granary/sim/world"
)

func (s *scene) deliverTo(store *mail.Store, address, text string) error {
	r, err := store.Recipient(s.ctx, address)
	if err != nil {
		return err
	}
	return r.Deliver(s.ctx, []byte(text))
}

func (s *scene) count(a *mail.Account, name string) int {
	m := s.open(a, name)
	defer m.Close()
	return m.View().Messages.Len()
}

// TestRulesFileMail checks that the first matching rule wins on every server at once, that marked spam goes to
// Junk, and that no mail goes to a deleted mailbox.
func TestRulesFileMail(t *testing.T) {
	play(t, func(s *scene) {
		a, there := s.login(0), s.Stores[1]
		check(s.deliver(there, "X-Spam: Yes\r\n\r\n"))
		s.want("Junk", s.count(a, "Junk"), 1)
		school, lists := must(a.CreateMailbox(s.ctx, "School", "")), must(a.CreateMailbox(s.ctx, "Lists", ""))
		check(a.AddRule(s.ctx, mail.Rule{Field: "subject", Contains: "École", Mailbox: school.ID}))
		check(a.AddRule(s.ctx, mail.Rule{Field: "List-Id", Mailbox: lists.ID, IncludeSpam: true}))
		s.refused("a field", a.AddRule(s.ctx, mail.Rule{Field: "From:", Mailbox: lists.ID}), mail.ErrInvalid)
		s.refused("a mailbox", a.AddRule(s.ctx, mail.Rule{Field: "From", Mailbox: 99}), mail.ErrNoMailbox)
		check(a.RenameMailbox(s.ctx, "School", "Kids"))
		lands := func(header, name string) {
			t.Helper()
			before := s.count(a, name)
			check(s.deliver(there, header+"\r\n\r\nSubject: école"))
			s.want(header, s.count(a, name), before+1)
		}
		lands("List-Id: x\r\nSubject: =?iso-8859-1?q?l'=E9cole?=", "Kids")
		lands("Subject: other", mail.Inbox)
		lands("X-Spam: No\r\nSubject: école\r\nX-Spam-Status: Yes, score=9", "Junk")
		lands("X-Spam-Flag: YES\r\nList-Id: x", "Lists")
		check(errors.Join(a.DeleteMailbox(s.ctx, "Kids"), a.DeleteMailbox(s.ctx, "Junk")))
		lands("Subject: école", mail.Inbox)
		lands("X-Spam: Yes", mail.Inbox)
		s.want("INBOX", s.count(a, mail.Inbox), 3)
	}, "mail: cached rules are trusted", "mail: rules outlive their mailbox")
}

// TestFiledMailCountsTowardsQuota checks that a server without the user's keys counts mail outside INBOX.
func TestFiledMailCountsTowardsQuota(t *testing.T) {
	play(t, func(s *scene) {
		check(s.Stores[0].SetQuota(s.ctx, world.MailAddress, 20))
		check(s.deliver(s.Stores[1], "X-Spam: Yes\r\n\r\n"))
		s.refused("more", s.deliver(s.Stores[2], "X-Spam: Yes\r\n\r\n"), mail.ErrQuota)
	})
}

// TestSharedAliasAndCatchAll checks that each user of an alias gets one copy, however often the sender must
// retry for another user, and that neither kind of alias is a login name.
func TestSharedAliasAndCatchAll(t *testing.T) {
	play(t, func(s *scene) {
		const (
			alice  = world.MailAddress
			bob    = "bob@example.org"
			family = "family@example.org"
		)
		here := s.Stores[0]
		must(here.AddUser(s.ctx, bob, "bob's", 1))
		check(errors.Join(here.AddAlias(s.ctx, alice, family), here.AddAlias(s.ctx, bob, family),
			here.AddAlias(s.ctx, alice, "*@example.org")))
		s.refused("a user as an alias", here.AddAlias(s.ctx, alice, bob), mail.ErrExists)
		broken := must(here.UserID(s.ctx, bob))
		flaky := s.faulty(1, func(r *http.Request) *http.Response {
			if r.Method == "PUT" && strings.Contains(r.URL.Path, broken) {
				return &http.Response{StatusCode: 503, Body: http.NoBody}
			}
			return nil
		})
		for attempt, store := range []*mail.Store{flaky, flaky, s.Stores[2]} {
			code, _ := mail.SMTPReply(s.deliverTo(store, family, fmt.Sprintf("Received: %d\r\n\r\nhi", attempt)))
			s.want("the reply", code, []int{451, 451, 250}[attempt])
		}
		a, b := s.login(0), must(here.Login(s.ctx, bob, "bob's"))
		s.want("copies", []int{s.count(a, mail.Inbox), s.count(b, mail.Inbox)}, []int{1, 1})
		check(s.deliverTo(here, "anyone@example.org", "x"))
		s.refused("a subaddress of a full user", s.deliverTo(here, "bob+x@example.org", "x"), mail.ErrQuota)
		s.refused("another domain", s.deliverTo(here, "anyone@example.net", "x"), mail.ErrNoUser)
		for address, owned := range map[string]bool{family: true, "anyone@example.org": false, "*@example.org": false} {
			s.want(address, must(a.OwnsAddress(s.ctx, address)), owned)
			s.refused(address, s.tryLogin(here, address, world.MailPassword), mail.ErrPassword)
		}
		check(here.RemoveUser(s.ctx, alice))
		s.want("aliases", must(here.Users(s.ctx))[0].Aliases, []string{family})
		check(here.RemoveAlias(s.ctx, bob, family))
		s.refused("the removed alias", s.deliverTo(here, family, "x"), mail.ErrNoUser)
	}, "mail: a retry reaches all users of an alias")
}

// TestVacationReplies checks that a person gets one reply per week from all servers together, and that
// programs, lists and spam get none.
func TestVacationReplies(t *testing.T) {
	play(t, func(s *scene) {
		const bob, to = "bob@example.net", "To: Alice <ALICE@example.org>\r\n"
		a := s.login(0)
		check(a.SetVacation(s.ctx, mail.Vacation{Text: "À bientôt", End: s.Env.Wall().Unix() + 10*86400}))
		reply := func(zone int, sender, header string) *mail.Reply {
			r := must(s.Stores[zone].Recipient(s.ctx, world.MailAddress))
			return must(r.ClaimVacationReply(s.ctx, sender, []byte(header+"\r\n\r\n")))
		}
		for _, c := range [][2]string{{"", to}, {"MAILER-DAEMON@example.net", to}, {"owner-x@example.net", to},
			{"x-request@example.net", to}, {"no-reply@example.net", to}, {world.MailAddress, to},
			{bob, "To: other@example.org"}, {bob, to + "Auto-Submitted: auto-replied"}, {bob, to + "List-Id: x"},
			{bob, to + "Precedence: bulk"}, {bob, to + "X-Spam: Yes"}, {bob, to + "X-Auto-Response-Suppress: DR, OOF"},
			{bob, to + "Content-Type: multipart/report; report-type=delivery-status"}} {
			s.want(fmt.Sprint(c), reply(0, c[0], c[1]) == nil, true)
		}
		for zone := range 3 { // fill the caches, so that all servers then read the receipt at the same time
			reply(zone, "", to)
		}
		var sent []string
		check(rt.Each(s.ctx, s.Env, "reply", 3, 3, func(_ context.Context, zone int) error {
			if r := reply(zone, bob, to+"Message-ID: <1@x>\r\nSubject: =?utf-8?q?hi=0D=0Athere?="); r != nil {
				sent = append(sent, string(r.Message))
			}
			return nil
		}))
		s.want("replies", len(sent), 1)
		for _, line := range []string{"To: <" + bob + ">", "Subject: Auto: hi there", "In-Reply-To: <1@x>",
			"Auto-Submitted: auto-replied", "=C3=80 bient=C3=B4t"} {
			s.want(line, strings.Contains(fmt.Sprint(sent), "\r\n"+line+"\r\n"), true)
		}
		for _, day := range []time.Duration{6, 8, 16} {
			s.Env.SetWallOffset(day * 24 * time.Hour)
			for _, m := range s.Machines {
				m.SetWallOffset(day * 24 * time.Hour)
			}
			s.want(fmt.Sprint("day ", int(day)), reply(1, bob, to) != nil, day == 8)
		}
	}, "mail: a vacation reply is claimed without a condition")
}

// TestUsersManagePasswords checks that only the current main password and the recovery key change passwords.
func TestUsersManagePasswords(t *testing.T) {
	play(t, func(s *scene) {
		const address, old = world.MailAddress, world.MailPassword
		a, b := s.login(0), s.login(1)
		phone := must(a.AddDevicePassword(s.ctx, old, "phone"))
		check(s.tryLogin(s.Stores[0], address, phone))
		s.refused("by a device", a.ChangePassword(s.ctx, phone, "x"), mail.ErrPassword)
		s.refused("the recovery key", a.RevokeDevicePassword(s.ctx, old, mail.RecoveryPassword), mail.ErrInvalid)
		check(a.ChangePassword(s.ctx, old, "new"))
		s.refused("by the old password", b.ChangePassword(s.ctx, old, "x"), mail.ErrPassword)
		check(errors.Join(s.tryLogin(s.Stores[0], address, "new"), s.tryLogin(s.Stores[2], address, phone)))
		s.want("devices", a.Devices(), []string{"phone"})
		check(a.RevokeDevicePassword(s.ctx, "new", "phone"))
		s.refused("a revoked device", s.tryLogin(s.Stores[2], address, phone), mail.ErrPassword)
	})
}

// TestOneCopyPerUser checks that a user whom several recipients of a transaction name gets the copy for the
// first, also if that fills the quota, and if the sender must retry an alias for another user.
func TestOneCopyPerUser(t *testing.T) {
	play(t, func(s *scene) {
		const (
			alice  = world.MailAddress
			bob    = "bob@example.org"
			family = "family@example.org"
		)
		here := s.Stores[0]
		must(here.AddUser(s.ctx, bob, "bob's", 20))
		check(errors.Join(here.AddAlias(s.ctx, alice, family), here.AddAlias(s.ctx, bob, family)))
		deliver := func(store *mail.Store, addresses ...string) []int {
			to, codes := []*mail.Recipient(nil), make([]int, len(addresses))
			for _, address := range addresses {
				to = append(to, must(store.Recipient(s.ctx, address)))
			}
			check(store.DeliverAll(s.ctx, to, 4, func(i int) []byte { return []byte(addresses[i]) },
				func(i int, err error) { codes[i], _ = mail.SMTPReply(err) }))
			return codes
		}
		broken := must(here.UserID(s.ctx, bob))
		flaky := s.faulty(1, func(r *http.Request) *http.Response {
			if r.Method == "PUT" && strings.Contains(r.URL.Path, broken) {
				return &http.Response{StatusCode: 503, Body: http.NoBody}
			}
			return nil
		})
		s.want("replies", deliver(flaky, alice, family, "alice+x@example.org", bob), []int{250, 451, 250, 451})
		s.want("replies to the retry", deliver(here, family, bob), []int{250, 250})
		s.want("Alice's INBOX", s.show(s.login(0), mail.Inbox), "1 "+alice)
		all, _ := s.readAllMail(must(here.Login(s.ctx, bob, "bob's")))
		s.want("Bob's mail", all, []string{family + " "})
	})
}
