package integration

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"granary/core/mail"
	"granary/sim/world"
)

// aliasesByUser returns the aliases of each user, separated by spaces.
func (s *scene) aliasesByUser() map[string]string {
	aliases := map[string]string{}
	for _, u := range must(s.newServer().Users(s.ctx)) {
		aliases[u.Address] = strings.Join(u.Aliases, " ")
	}
	return aliases
}

// failingWrites returns a server whose K2V writes of one directory entry fail.
func (s *scene) failingWrites(address string) *mail.Store {
	return s.faulty(0, func(r *http.Request) *http.Response {
		if r.Method == "PUT" && r.URL.Query().Get("sort_key") == address {
			return &http.Response{StatusCode: 503, Body: http.NoBody}
		}
		return nil
	})
}

// TestRestoreAliases checks that a restored user rejoins their aliases unless those now belong to others, that
// other users do not, and that every alias that is not restored is reported.
func TestRestoreAliases(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		const alice, bob = world.MailAddress, "bob@example.org"
		archive, store := memoryArchive{}, s.newServer()
		must(store.AddUser(s.ctx, bob, "secret", 0))
		for _, alias := range []string{"*@x.org", "family@x.org", "left@x.org"} {
			check(errors.Join(store.AddAlias(s.ctx, alice, alias), store.AddAlias(s.ctx, bob, alias)))
		}
		check(errors.Join(store.AddAlias(s.ctx, bob, "given@x.org"), store.AddAlias(s.ctx, bob, "user@x.org")))
		must(store.BackUp(s.ctx, archive, 0))
		check(errors.Join(store.RemoveUser(s.ctx, bob), store.RemoveAlias(s.ctx, alice, "left@x.org"),
			store.AddAlias(s.ctx, alice, "given@x.org")))
		must(store.AddUser(s.ctx, "user@x.org", "secret", 0))

		for _, o := range []mail.RestoreOptions{{}, {Address: bob}} {
			results := must(s.failingWrites("family@x.org").Restore(s.ctx, archive, o))
			s.want("interrupted", results[len(results)-1].Snapshot.IsZero(), true)
			results = must(s.newServer().Restore(s.ctx, archive, o))
			r := results[len(results)-1]
			s.want("restored", r.Snapshot.IsZero(), false)
			s.want("problems", r.Problems, []string{
				"the alias given@x.org was not restored: it now belongs to other users",
				"the alias user@x.org was not restored: it is now the address of a user"})
			s.want("aliases", s.aliasesByUser(), map[string]string{
				"user@x.org": "",
				alice:        "*@x.org family@x.org given@x.org",
				bob:          "*@x.org family@x.org left@x.org",
			})
			if o.Address == "" {
				s.want("notes", results[0].Notes,
					[]string{"the alias left@x.org was not restored, because the account exists"})
			}
			check(s.newServer().RemoveUser(s.ctx, bob))
		}
	})
}

// TestRestoreAttachedUser checks that a restore which finds the account in its bucket says that it restored only
// the addresses, and that the account is rolled back once it is gone from the bucket.
func TestRestoreAttachedUser(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		const bob = "bob@example.org"
		c := s.MailConfig(s.Env, 0, s.Key)
		c.Bucket, c.S3.Name = "bobs", "bobs"
		check(c.S3.CreateBucket(s.ctx))
		must(mail.New(s.Env, c).InitAccount(s.ctx, bob, "secret"))
		archive := memoryArchive{}
		store := s.newServer()
		o := mail.RestoreOptions{Address: bob}
		check(errors.Join(store.AttachUser(s.ctx, bob, "bobs"), store.AddAlias(s.ctx, bob, "b@x.org")))
		must(store.BackUp(s.ctx, archive, 0))
		check(must(store.Recipient(s.ctx, bob)).Deliver(s.ctx, []byte("later")))
		inbox := func() int { return s.count(must(s.newServer().Login(s.ctx, bob, "secret")), mail.Inbox) }

		check(store.RemoveUser(s.ctx, bob))
		s.want("interrupted", len(must(s.failingWrites("b@x.org").Restore(s.ctx, archive, o))[0].Problems), 1)
		r := onlyResult(s.newServer().Restore(s.ctx, archive, o))
		s.want("only the addresses", []any{r.AddressRestored, r.Snapshot.IsZero(), len(r.Notes),
			s.aliasesByUser()[bob], inbox()}, []any{true, true, 1, "b@x.org", 1})
		r = onlyResult(s.newServer().Restore(s.ctx, archive, o))
		s.want("repeated", []any{r.AddressRestored, len(r.Notes)}, []any{false, 0})

		check(errors.Join(store.RemoveUser(s.ctx, bob), mail.EmptyBucketForTest(s.ctx, store, "bobs")))
		r = onlyResult(s.newServer().Restore(s.ctx, archive, o))
		s.want("rolled back", []any{r.Snapshot.IsZero(), s.aliasesByUser()[bob], inbox()}, []any{false, "b@x.org", 0})

		check(errors.Join(store.RemoveUser(s.ctx, bob), mail.EmptyBucketForTest(s.ctx, store, "bobs")))
		must(mail.New(s.Env, c).InitAccount(s.ctx, "eve@example.org", "secret"))
		r = must(s.newServer().Restore(s.ctx, archive, o))[0]
		s.want("another account in the bucket", []int{len(r.Problems), len(s.aliasesByUser())}, []int{1, 1})
	})
}
