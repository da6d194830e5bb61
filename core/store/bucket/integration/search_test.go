package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// TestIndexMatchesRows changes buckets, grants and policies at random, and compares the listings from the index with
// lookups of every name.
func TestIndexMatchesRows(t *testing.T) {
	o, r := newIdentityFixture(t, ""), rand.New(rand.NewPCG(1, 1))
	names := []string{"anna", "anna-old", "home", "home-2", "logs", "logs-old"}
	resources := []string{"*", "home", "home*", "${aws:username}/*", "${aws:username}-*", "*-old/a", "l?gs", "none"}
	ids := []identity.KeyID{anna, staff, o.key.ID, "GKowner", "GKother"}
	change := func(ctx context.Context, s *bucket.Store, name string, id identity.KeyID) error {
		b, err := s.ByName(ctx, name)
		switch kind := r.IntN(6); {
		case errors.Is(err, bucket.ErrNoSuchBucket):
			_, err = s.Create(ctx, name, id)
		case kind == 0:
			err = s.Delete(ctx, b)
		case kind == 1:
			err = s.SetPolicy(ctx, b, policy.ParseOrDenyAll(name, fmt.Sprintf(`{"Statement":{"Effect":%q,"Action":"*",
				"Principal":{"AWS":"arn:aws:iam::0:user/anna"},"Resource":"arn:aws:s3:::%s"}}`,
				[]string{"Allow", "Deny"}[r.IntN(2)], name)))
		case kind == 2:
			_, err = s.Identities().UpdateIdentity(ctx, staff, func(k *identity.Key) error {
				k.Policy = statement("Allow", "*", resources[r.IntN(len(resources))])
				k.Policy = strings.Replace(k.Policy, `"arn:aws:s3:::*"`, `"*"`, 1)
				return nil
			})
		case kind == 3:
			if err = bucket.DropRowForTest(ctx, s, name); err == nil {
				_, err = s.ByName(ctx, name) // publishes the name again
			}
		default:
			_, err = s.ChangeGrant(ctx, name, id, func(g *bucket.Grant) { *g = bucket.Grant{Read: !g.Read} })
		}
		return err
	}
	for step := range 150 {
		o.must(0, func(ctx context.Context, s *bucket.Store) error {
			errChange := change(ctx, s, names[r.IntN(len(names))], ids[r.IntN(len(ids))])
			who, err := authenticate(ctx, s, permanent(o.key))
			if err = errors.Join(errChange, err); err != nil {
				return err
			}

			page := bucket.Page{
				From:   names[r.IntN(3)],
				Prefix: []string{"", "", "home"}[r.IntN(3)],
				Limit:  1 + r.IntN(6),
			}
			var got, want []string
			owned := 0
			for _, name := range names {
				b, err := s.ByNameLocal(ctx, name)
				if b.Owner == anna {
					owned++
				}
				if err == nil && b.IsVisibleTo(who) && name >= page.From && strings.HasPrefix(name, page.Prefix) &&
					len(want) < page.Limit {
					want = append(want, name)
				}
			}
			found, errList := s.BucketsVisibleTo(ctx, who, page)
			for _, b := range found {
				got = append(got, b.Name)
			}
			count, err := s.CountBuckets(bucket.OwnedBy(anna))
			if !slices.Equal(got, want) || count != owned {
				t.Errorf("step %d, %+v: %v and %d owned, want %v and %d", step, page, got, count, want, owned)
			}
			return errors.Join(errList, err, bucket.CheckIndexForTest(s, t.Errorf))
		})
	}
}
