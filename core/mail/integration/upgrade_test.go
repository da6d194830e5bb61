package integration

import (
	"context"
	"net/http"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/k2v"
	"granary/core/mail"
	"granary/core/rt"
	"granary/sim/world"
)

// finishUpgrade raises the cluster's feature level, and waits until the servers' caches have expired.
func (s *scene) finishUpgrade() {
	check(admin.FinishUpgrade.Call(s.ctx, s.AdminClient(s.Machines[0]), nil, nil))
	s.sleep(61 * time.Second)
}

func (s *scene) wantFormat(when string, format int) {
	server := s.newServer()
	s.want("the format "+when, must(mail.FormatForTest(s.ctx, server, must(server.Users(s.ctx))[0].Bucket)), format)
}

// Accounts keep format 1 until the upgrade is finished, and then reach format 2 by any kind of use.
func TestFormatFollowsUpgrade(t *testing.T) {
	for name, use := range map[string]func(*scene){
		"concurrent deliveries": func(s *scene) {
			check(rt.Each(s.ctx, s.Env, "deliver", 3, 3, func(_ context.Context, zone int) error {
				return s.deliver(s.Stores[zone], "after")
			}))
			s.wantFormat("without a login", 2)
			s.wantCopies("after", 3)
		},
		"a session at mail serve": func(s *scene) {
			must(s.StartMailServer(s.Env, s.bucket()).Login(s.ctx, world.MailAddress, world.MailPassword))
			s.sleep(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			playInFormat1(t, func(s *scene) {
				check(s.deliver(s.Stores[0], "before"))
				s.wantFormat("before", 1)
				s.finishUpgrade()
				use(s)
				s.wantFormat("afterwards", 2)
				s.wantCopies("before", 1)
			})
		})
	}
}

// The write that raises the format fails, before or after it has taken effect. The sender's retry completes it.
func TestInterruptedFormatChange(t *testing.T) {
	for name, format := range map[string]int{"request lost": 1, "response lost": 2} {
		t.Run(name, func(t *testing.T) {
			playInFormat1(t, func(s *scene) {
				s.finishUpgrade()
				plain, hasFailed := s.MailConfig(s.Env, 0, s.Key).K2V.HTTP, false
				sender := s.faulty(0, func(r *http.Request) *http.Response {
					if hasFailed || r.Method != "PUT" || r.URL.Query().Get("sort_key") != "user" {
						return nil
					}
					if hasFailed = true; format == 2 {
						must(plain.Do(r))
					}
					return &http.Response{StatusCode: 503, Body: http.NoBody}
				})
				code, _ := mail.SMTPReply(s.deliver(sender, "once"))
				s.want("the reply", code, 451)
				s.wantFormat("after the failure", format)
				check(s.deliver(sender, "once"))
				s.wantFormat("after the retry", 2)
				s.wantNoRenumbering("1 once")
			})
		})
	}
}

// A message that was late when the account left format 1 is renumbered before anybody sees it, even if the first
// attempt is interrupted. A delivery does not have to wait for that.
func TestLateMessageSurvivesUpgrade(t *testing.T) {
	playInFormat1(t, func(s *scene) {
		s.appendLate(slowMessage)
		s.finishUpgrade()
		check(s.deliver(s.Stores[2], "new"))
		s.wantFormat("after a delivery", 2)

		writes := 0
		server := s.observeRows(0, "m", func(rowWrite) bool { writes++; return writes != 2 })
		_, _, err := must(server.Login(s.ctx, world.MailAddress, world.MailPassword)).OpenMailbox(s.ctx, mail.Inbox)
		s.want("the first attempt fails", err != nil, true)
		s.want("INBOX", s.show(s.login(2), mail.Inbox), "2 fast, 3 new, 5 slow")
	})
}

// A server that has not noticed the upgrade yet commits a claim of format 1 after its UID was skipped. That cannot be
// aborted, and the message is acknowledged, so it must still be renumbered.
func TestCommitOfFormat1AfterUpgrade(t *testing.T) {
	playInFormat1(t, func(s *scene) {
		finishDelivery := s.stallDelivery()
		check(admin.FinishUpgrade.Call(s.ctx, s.AdminClient(s.Machines[2]), nil, nil))
		check(s.deliver(s.Stores[2], "new"))
		s.wantFormat("after a delivery", 2)
		s.want("before", s.show(s.login(2), mail.Inbox), "2 fast, 3 new")
		check(finishDelivery())
		s.want("INBOX", s.show(s.login(1), mail.Inbox), "2 fast, 3 new, 4 slow")
	})
}

// A server follows the account's format, even if a proxy hides the feature level from it.
func TestFormatOfAccountDecides(t *testing.T) {
	play(t, func(s *scene) {
		s.wantFormat("of a new account", 2)
		c, conditionalWrites := s.bucket(), 0
		next := c.K2V.HTTP
		c.K2V.HTTP = doer(func(r *http.Request) (*http.Response, error) {
			if isConditionalClaimWrite(r) {
				conditionalWrites++
			}
			answer, err := next.Do(r)
			if err == nil {
				answer.Header.Del(k2v.FeatureLevelHeader)
			}
			return answer, err
		})
		s.add(must(mail.New(s.Env, c).Login(s.ctx, world.MailAddress, world.MailPassword)), mail.Inbox, "new")
		s.want("conditional commits", conditionalWrites, 1)
	})
}

// A backup of format 1 with a late message is restored after the upgrade, and so is a later one of format 2 with a
// pending claim.
func TestRestoreOfBothFormats(t *testing.T) {
	playInFormat1(t, func(s *scene) {
		restore := func(archive memoryArchive) {
			check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
			onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))
		}
		first, later := memoryArchive{}, memoryArchive{}
		s.appendLate(mail.MessageToAppend{Bytes: []byte("late")})
		onlyResult(s.newServer().BackUp(s.ctx, first, 1))
		s.finishUpgrade()

		restore(first)
		s.wantFormat("of the first backup", 1)
		s.want("INBOX", s.show(s.loginAtNewServer(), mail.Inbox), "2 fast, 3 late")
		s.wantFormat("after its use", 2)

		sender := s.faulty(0, func(r *http.Request) *http.Response {
			if isConditionalClaimWrite(r) {
				return &http.Response{StatusCode: 503, Body: http.NoBody}
			}
			return nil
		})
		s.want("the delivery fails", s.deliver(sender, "pending") != nil, true)
		check(s.deliver(s.newServer(), "new"))
		onlyResult(s.newServer().BackUp(s.ctx, later, 1))
		restore(later)
		s.wantFormat("of the later backup", 2)
		s.want("INBOX", s.show(s.loginAtNewServer(), mail.Inbox), "2 fast, 3 late, 5 new")
	})
}
