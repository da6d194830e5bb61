package integration

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/sim/world"
)

// TestRestoreRightAfterRemoval takes a user back to a snapshot while a server has cached the user's profile, and a
// content key that the snapshot lacks. That server must not write to the restored account with this key.
func TestRestoreRightAfterRemoval(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		archive, server := memoryArchive{}, s.newServer()
		s.add(s.loginAtNewServer(), mail.Inbox, "saved")
		onlyResult(s.newServer().BackUp(s.ctx, archive, 0))
		check(s.deliver(server, "rolled back"))

		check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
		onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))
		if err := s.deliver(server, "new"); err != nil { // the sender retries
			check(s.deliver(server, "new"))
		}
		got := s.show(s.loginAtNewServer(), mail.Inbox)
		require(got == "1 saved, 2 new", "INBOX has %q", got)
	}, "mail: a restore does not wait for the servers")
}

// TestRestoreOverObjectsWithoutSummaries restores into a bucket that has lost its K2V items, but not its objects.
func TestRestoreOverObjectsWithoutSummaries(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		archive := memoryArchive{}
		a := s.loginAtNewServer()
		raw := s.bucket()
		s.add(a, mail.Inbox, "saved")
		inbox := s.open(a, mail.Inbox)
		inbox.Close()
		onlyResult(s.newServer().BackUp(s.ctx, archive, 0))

		blob := inbox.View().Messages.At(0).Blob.String()
		must(raw.K2V.DeleteBatch(s.ctx, []client.DeleteRange{{PK: "account"}, {PK: "summary/" + blob[30:]}}))
		onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))
		s.want("INBOX", s.show(s.loginAtNewServer(), mail.Inbox), "1 saved")
	})
}

// TestRetryAfterRestoreIsDelivered lets a delivery to a shared alias fail for one user, after a backup has read the
// mailboxes of the other. The snapshot lacks the message, so the restored account must accept the sender's retry.
func TestRetryAfterRestoreIsDelivered(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		const bob, family = "bob@example.org", "family@example.org"
		archive, store := memoryArchive{}, s.newServer()
		must(store.AddUser(s.ctx, bob, "secret", 0))
		check(errors.Join(store.AddAlias(s.ctx, world.MailAddress, family), store.AddAlias(s.ctx, bob, family)))
		broken := must(store.UserID(s.ctx, bob))
		flaky := s.faulty(0, func(r *http.Request) *http.Response {
			if r.Method == http.MethodPut && strings.Contains(r.URL.Path, broken) {
				return &http.Response{StatusCode: 503, Body: http.NoBody}
			}
			return nil
		})

		attempted := false
		must(s.faulty(0, func(r *http.Request) *http.Response {
			if !attempted && strings.HasPrefix(r.URL.Query().Get("prefix"), "summary/") {
				attempted = true
				require(s.deliverTo(flaky, family, "hello") != nil, "the first attempt succeeded")
			}
			return nil
		}).BackUp(s.ctx, archive, 0))
		require(attempted, "the backup did not count the summaries")

		check(store.RemoveUser(s.ctx, world.MailAddress))
		onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{Address: world.MailAddress}))
		check(s.deliverTo(s.newServer(), family, "hello"))
		s.want("INBOX", s.show(s.loginAtNewServer(), mail.Inbox), "1 hello")
	})
}

// A restore of an older snapshot does not undo a change of the password or the removal of the user, and takes no later
// password. The operator can still open the account with the old one.
func TestRestoreKeepsRevocations(t *testing.T) {
	for name, revoke := range map[string]func(*scene){
		"rekey": func(s *scene) { must(s.loginAtNewServer().RotateRootKey(s.ctx, "later")) },
		"removal": func(s *scene) {
			must(s.newServer().AddUser(s.ctx, "carol@example.org", "x", 0))
			check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
		},
		"removal of the only user": func(s *scene) { check(s.newServer().RemoveUser(s.ctx, world.MailAddress)) },
	} {
		t.Run(name, func(t *testing.T) {
			playWithMutants(t, func(s *scene) {
				older, later := memoryArchive{}, memoryArchive{}
				s.add(s.loginAtNewServer(), mail.Inbox, "saved")
				onlyResult(s.newServer().BackUp(s.ctx, older, 0))
				revoke(s)
				must(s.newServer().BackUp(s.ctx, later, 0))
				if name == "rekey" {
					check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
				}

				r := onlyResult(s.newServer().Restore(s.ctx, older, mail.RestoreOptions{Later: []mail.Archive{later}}))
				require(strings.Contains(strings.Join(r.Notes, "\n"), "revoked: main, recovery"), "notes: %q", r.Notes)
				for _, password := range []string{world.MailPassword, "later"} {
					_, err := s.newServer().Login(s.ctx, world.MailAddress, password)
					s.refused(password, err, mail.ErrPassword)
				}

				a := must(s.newServer().LoginAsOperator(s.ctx, world.MailAddress, world.MailPassword))
				must(a.RotateRootKey(s.ctx, "new"))
				got := s.show(must(s.newServer().Login(s.ctx, world.MailAddress, "new")), mail.Inbox)
				require(got == "1 saved", "INBOX has %q", got)
			})
		})
	}
}

// A restore names each damaged later snapshot, and applies the revocations of the newest intact one.
func TestRestoreNotesDamagedLaterSnapshots(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		older, intact := memoryArchive{}, memoryArchive{}
		damaged := memoryArchive{}
		onlyResult(s.newServer().BackUp(s.ctx, older, 0))
		must(s.loginAtNewServer().RotateRootKey(s.ctx, "later"))
		onlyResult(s.newServer().BackUp(s.ctx, intact, 0))
		onlyResult(s.newServer().BackUp(s.ctx, damaged, 0))
		for name := range damaged {
			damaged[name] = []byte("damaged")
		}
		check(s.newServer().RemoveUser(s.ctx, world.MailAddress))

		o := mail.RestoreOptions{Later: []mail.Archive{damaged, intact}}
		notes := strings.Join(onlyResult(s.newServer().Restore(s.ctx, older, o)).Notes, "\n")
		s.want("notes on the directory and the account", strings.Count(notes, "are unknown"), 2)
		require(strings.Contains(notes, "revoked: main, recovery"), "notes: %q", notes)
	})
}
