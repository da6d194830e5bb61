package mail_test

import (
	"errors"
	"testing"

	"granary/core/mail"
	"granary/sim/world"
)

// TestUnfinishedUpgrade checks that a server writes nothing that older servers would misread until the upgrade
// is finished, and that a server which hears of that late preserves the rules.
func TestUnfinishedUpgrade(t *testing.T) {
	play(t, func(s *scene) {
		const alice, bob, alias = world.MailAddress, "bob@example.org", "info@example.org"
		unfinished := errors.New("unfinished")
		c := s.MailConfig(s.Env, 0, s.Key)
		c.CheckUpgrade = func() error { return unfinished }
		store := s.StartMailServer(s.Env, c)
		a := must(store.Login(s.ctx, alice, world.MailPassword))
		rule := mail.Rule{Field: "List-Id", Mailbox: must(a.CreateMailbox(s.ctx, "Lists", "")).ID}
		check(a.ReadTreeWithoutFiling(s.ctx))

		must(store.AddUser(s.ctx, bob, "bob's", 0))
		check(store.AddAlias(s.ctx, alice, alias))
		s.refused("a shared alias", store.AddAlias(s.ctx, bob, alias), unfinished)
		s.refused("a catch-all", store.AddAlias(s.ctx, bob, "*@example.org"), unfinished)
		s.refused("a rule", a.AddRule(s.ctx, rule), unfinished)
		s.refused("a vacation reply", a.SetVacation(s.ctx, mail.Vacation{Text: "away"}), unfinished)
		s.refused("attach", store.AttachUser(s.ctx, bob, must(store.UserID(s.ctx, bob))), unfinished)
		_, err := store.Restore(s.ctx, memoryArchive{}, mail.RestoreOptions{})
		s.refused("restore", err, unfinished)
		_, err = store.Promote(s.ctx)
		s.refused("promote", err, unfinished)

		check(s.login(1).AddRule(s.ctx, rule))
		s.refused("an older server, after the upgrade", a.ReadTreeWithoutFiling(s.ctx), mail.ErrDamaged)
		must(a.CreateMailbox(s.ctx, "Other", ""))
		check(s.deliver(s.Stores[2], "List-Id: x\r\n\r\n"))
		s.want("filed", s.count(a, "Lists"), 1)
	})
}
