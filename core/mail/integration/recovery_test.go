package integration

import (
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/sim/world"
)

// TestRunningServerAfterLossOfItsKey lets the store lose a server's content key and what it wrote, as in the
// restore of a metadata snapshot. The mail that this server accepts afterwards must be readable.
func TestRunningServerAfterLossOfItsKey(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		server, raw := s.newServer(), s.bucket()
		lose := func() { must(raw.K2V.DeleteBatch(s.ctx, []client.DeleteRange{{PK: "keys"}, {PK: "box/1"}})) }
		wantInbox := func(want string) {
			a := s.loginAtNewServer()
			_, _, err := a.VerifyMessages(s.ctx)
			require(err == nil, "INBOX is unreadable: %v", err)
			s.want("INBOX", s.show(a, mail.Inbox), want)
		}
		deliverLater := func(text string) {
			s.sleep(61 * time.Second)
			if s.deliver(server, text) != nil { // the sender retries
				check(s.deliver(server, text))
			}
		}

		check(s.deliver(server, "lost"))
		session := must(server.Login(s.ctx, world.MailAddress, world.MailPassword))
		lose()
		deliverLater("new")
		wantInbox("2 new")
		s.want("a session from before the loss", session.PasswordValid(world.MailPassword), false)

		lose()
		check(s.deliver(server, "before the server noticed"))
		deliverLater("later")
		wantInbox("3 before the server noticed, 4 later")
	}, "mail: a lost content key stays in use")
}

// TestCollectionAfterLossOfTree lets the store lose the mailbox tree, but not the mailboxes. Their messages must
// survive garbage collection, because they return when the user creates mailboxes again.
func TestCollectionAfterLossOfTree(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		a, raw := s.loginAtNewServer(), s.bucket()
		must(a.CreateMailbox(s.ctx, "Work", ""))
		s.add(a, "Work", "plan")
		work := s.open(a, "Work")
		check(mail.CheckpointForTest(s.ctx, work))
		work.Close()
		must(raw.K2V.DeleteBatch(s.ctx, []client.DeleteRange{{PK: "account", Start: "tree", SingleItem: true}}))

		s.Env.SetWallOffset(8 * 24 * time.Hour)
		for _, m := range s.Machines {
			m.SetWallOffset(8 * 24 * time.Hour)
		}
		a = s.loginAtNewServer()
		check(a.CollectGarbage(s.ctx))
		objects := len(must(raw.S3.List(s.ctx, "", "")).Versions)
		require(objects == 2, "%d objects are left of the message and the checkpoint", objects)
		must(a.CreateMailbox(s.ctx, "Found", ""))
		s.want("the mailbox", s.show(a, "Found"), "1 plan")
	}, "mail: a collection trusts the tree")
}
