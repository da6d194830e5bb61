package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// At the limit, expired links and tokens give way to new ones, oldest first. Valid ones never do.
func TestExpiredCredentialsMakeRoom(t *testing.T) {
	w := newTestCluster(t, 21)
	owner := w.createKey(0, 0)
	now := w.Machines[0].Env.Wall()
	var links []identity.KeyID
	create := func(n int, lifetime time.Duration) (linkErr, tokenErr error) {
		w.must(0, func(ctx context.Context, s *identity.Store) error {
			link := identity.Key{Parent: owner.ID, Expires: now.Add(lifetime), Share: &identity.Share{Bucket: "photos"}}
			link, linkErr = s.PutKey(ctx, link)
			links = append(links, link.ID)
			token := identity.AdminToken{Name: fmt.Sprint(n), Scope: "read", Expires: now.Add(lifetime)}
			_, _, tokenErr = s.AdminTokens.Create(ctx, token)
			return nil
		})
		return linkErr, tokenErr
	}
	mustCreate := func(n int, lifetime time.Duration) {
		t.Helper()
		if err := errors.Join(create(n, lifetime)); err != nil {
			t.Fatalf("number %d: %v", n, err)
		}
	}
	mustCreate(0, 2*time.Second)
	mustCreate(1, time.Second)
	for n := 2; n < identity.ChildrenMax; n++ {
		mustCreate(n, time.Hour)
	}
	w.run(3 * time.Second)

	mustCreate(100, time.Hour)
	w.must(0, func(_ context.Context, s *identity.Store) error {
		children, linkErr := s.Children(owner.ID)
		tokens, tokenErr := s.AdminTokens.List()
		if len(children) != identity.ChildrenMax || len(tokens) != identity.TokensMax ||
			slices.ContainsFunc(children, func(k identity.Key) bool { return k.ID == links[1] }) ||
			slices.ContainsFunc(tokens, func(t identity.AdminToken) bool { return t.Name == "1" }) {
			t.Errorf("%d links and %d tokens; want all but the first to expire", len(children), len(tokens))
		}
		return errors.Join(linkErr, tokenErr)
	})
	mustCreate(101, time.Hour)
	linkErr, tokenErr := create(102, time.Hour)
	if !errors.Is(linkErr, identity.ErrTooMany) || !errors.Is(tokenErr, identity.ErrTooMany) {
		t.Errorf("without expired ones: %v; %v", linkErr, tokenErr)
	}
}

// The stored text stays within the limit, which earlier versions apply with the white space.
func TestIdentityPolicyLimitIgnoresWhiteSpace(t *testing.T) {
	const compact = `{"Statement":{"Effect":"Allow","Action":"s3:*","Resource":"*"}}`
	padded := compact + strings.Repeat(" ", policy.SizeMax)
	newTestCluster(t, 22).must(0, func(ctx context.Context, s *identity.Store) error {
		user, userErr := s.CreateIdentity(ctx, identity.Key{ID: identity.UserID("anna"), Policy: padded})
		key, keyErr := s.PutKey(ctx, identity.Key{Parent: user.ID, Limit: padded})
		if user.Policy != compact || key.Limit != compact {
			t.Errorf("stored %d and %d bytes", len(user.Policy), len(key.Limit))
		}
		return errors.Join(userErr, keyErr)
	})
}
