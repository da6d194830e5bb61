package integration

import (
	"net/http"
	"testing"
	"time"

	"granary/core/mail"
	"granary/sim/world"
)

// attachNewAccount creates an account in an existing bucket, and adds it to the directory.
func (s *scene) attachNewAccount(address, password, bucket string) {
	c := s.MailConfig(s.Env, 0, s.Key)
	c.Bucket = bucket
	must(mail.New(s.Env, c).InitAccount(s.ctx, address, password))
	check(s.newServer().AttachUser(s.ctx, address, bucket))
}

func (s *scene) createBucket(name string) {
	c := s.MailConfig(s.Env, 0, s.Key)
	c.S3.Name = name
	check(c.S3.CreateBucket(s.ctx))
}

// TestRemovalEndsSessionsOfAttachedUser checks that a removal ends the sessions on the nodes although the account
// stays in its bucket, and leaves those of other users and of the user's own server alone.
func TestRemovalEndsSessionsOfAttachedUser(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		const bob = "bob@example.org"
		s.createBucket("bobs")
		s.attachNewAccount(bob, "secret", "bobs")
		c := s.MailConfig(s.Env, 0, s.Key)
		c.Bucket = "bobs"
		atHome := must(s.StartMailServer(s.Env, c).Login(s.ctx, bob, "secret"))
		onNode, other := must(s.Stores[1].Login(s.ctx, bob, "secret")), s.login(1)

		check(s.Stores[0].RemoveUser(s.ctx, bob))
		s.sleep(time.Minute)
		require(!onNode.PasswordValid("secret"), "the session of the removed user is still valid")
		s.want("the other sessions", []bool{atHome.PasswordValid("secret"), other.PasswordValid(world.MailPassword)},
			[]bool{true, true})

		check(s.Stores[0].AttachUser(s.ctx, bob, "bobs"))
		s.want("attached again", must(s.Stores[1].Login(s.ctx, bob, "secret")).PasswordValid("secret"), true)
	}, "mail: sessions outlive the address")
}

// TestNewAccountInSameBucket replaces the account in a bucket while a server has the old one in memory. The new user
// must get their own mail, and nothing of the old account.
func TestNewAccountInSameBucket(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		const bob, eve = "bob@example.org", "eve@example.org"
		s.createBucket("own")
		s.attachNewAccount(bob, "bob's", "own")
		server := s.newServer()
		old := must(server.Login(s.ctx, bob, "bob's"))
		must(old.CreateMailbox(s.ctx, "Private", ""))
		old.Close()

		check(s.newServer().RemoveUser(s.ctx, bob))
		check(mail.EmptyBucketForTest(s.ctx, s.newServer(), "own"))
		s.attachNewAccount(eve, "eve's", "own")
		check(s.deliverTo(s.newServer(), eve, "hello"))

		a, err := server.Login(s.ctx, eve, "eve's")
		if err != nil { // the client retries
			a = must(server.Login(s.ctx, eve, "eve's"))
		}
		s.want("address", a.Address(), eve)
		s.want("mailboxes", s.names(a), "Archive Drafts INBOX Junk Sent Trash")
		s.want("INBOX", s.show(a, mail.Inbox), "1 hello")
	})
}

// TestAliasAddedDuringRemoval removes a user just before each request of AddAlias. The alias must go on working for
// its other user.
func TestAliasAddedDuringRemoval(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		const bob, family = "bob@example.org", "family@example.org"
		check(s.newServer().AddAlias(s.ctx, world.MailAddress, family))
		for removeAt, removed := 1, true; removed; removeAt++ {
			must(s.newServer().AddUser(s.ctx, bob, "secret", 0))
			requests := 0
			err := s.faulty(0, func(*http.Request) *http.Response {
				requests++
				if requests == removeAt {
					check(s.newServer().RemoveUser(s.ctx, bob))
				}
				return nil
			}).AddAlias(s.ctx, bob, family)

			deliveryErr := s.deliverTo(s.newServer(), family, "hello")
			require(deliveryErr == nil, "after a removal before request %d: %v", removeAt, deliveryErr)
			removed = removeAt <= requests
			if removed {
				s.refused("the alias of a removed user", err, mail.ErrNoUser)
			}
		}
	}, "mail: an alias does not look for its user again")
}
