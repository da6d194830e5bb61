package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

const (
	reader      = identity.KeyID("role/reader")
	allowReader = `"Effect":"Allow","Action":"sts:AssumeRole","Resource":"arn:aws:iam::1:role/reader"`
)

func policyOf(statements string) string { return `{"Statement":[{` + statements + `}]}` }

// createReader creates a role that trusts a key or user, and allows anna to assume it.
func (f *identityFixture) createReader(trusted identity.KeyID) {
	f.must(0, func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Identities().CreateIdentity(ctx,
			identity.Key{
				ID:     reader,
				Policy: statement("Allow", "s3:GetObject", "*"),
				Trust:  []identity.TrustRule{{Key: trusted}, {Issuer: issuer, Claims: map[string]string{"sub": "1"}}},
			})
		return err
	})
	f.change(anna, func(k *identity.Key) { k.Policy = policyOf(allowReader) })
}

func (tc *testCluster) assumeReader(with identity.Credentials, want error) (c identity.Credentials) {
	tc.t.Helper()
	var got error
	tc.must(1, func(ctx context.Context, s *bucket.Store) error {
		who, err := authenticate(ctx, s, with)
		if err == nil {
			c, got = s.Identities().AssumeRole(ctx, who, reader, policy.Request{},
				identity.Session{Use: identity.UseS3, Expires: tc.Env.Wall().Add(time.Hour)})
		}
		return err
	})
	if !errors.Is(got, want) {
		tc.t.Errorf("assuming the role: got %v, want %v", got, want)
	}
	return c
}

func (tc *testCluster) addKey(k identity.Key) identity.Credentials {
	tc.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
		k, err = s.Identities().PutKey(ctx, k)
		return err
	})
	tc.run(time.Second)
	return permanent(k)
}

func (tc *testCluster) addCenturyLink() identity.Credentials {
	return tc.addKey(identity.Key{
		Parent:  anna,
		Expires: tc.Env.Wall().AddDate(100, 0, 0),
		Share:   &identity.Share{Bucket: "home"},
	})
}

func TestWhoMayAssumeARole(t *testing.T) {
	o := newIdentityFixture(t, "")
	o.createReader(anna)
	session := o.assumeReader(permanent(o.key), nil)
	if !o.decide(session, o.home, policy.Request{Action: "s3:GetObject", Object: "ben/a"}).Allowed ||
		o.decide(session, o.home, policy.Request{Action: "s3:PutObject", Object: "anna/a"}).Allowed {
		t.Error("the session must have the rights of the role, and not those of the key")
	}
	o.assumeReader(o.addKey(identity.Key{Parent: anna, Limit: policyOf(allowReader)}), nil)
	for _, c := range []identity.Credentials{session, o.assumeRole(), o.addCenturyLink(),
		o.addKey(identity.Key{Parent: anna, Limit: statement("Allow", "*", "*")}),
		o.addKey(identity.Key{ID: "anna", Secret: "namesake", Policy: policyOf(allowReader)})} {
		o.assumeReader(c, identity.ErrDenied)
	}
	for _, statements := range []string{
		`"Effect":"Allow","Action":"s3:*","Resource":"*"`,
		`"Effect":"Allow","Action":"sts:*","Resource":"arn:aws:iam::1:role/other"`,
		allowReader + `,"Condition":{"Bool":{"aws:SecureTransport":"true"}}`,
		allowReader + `,"Condition":{"StringEquals":{"sts:ExternalId":"unsupported"}}`,
		allowReader + `},{"Effect":"Deny","NotAction":"s3:*","Resource":"*"`,
	} {
		t.Log(statements)
		o.change(anna, func(k *identity.Key) { k.Policy = policyOf(statements) })
		o.assumeReader(permanent(o.key), identity.ErrDenied)
	}

	// A new user of the same name is trusted only after a new rule, which does not revive old sessions.
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		errDelete := s.Identities().DeleteKey(ctx, anna)
		_, err := s.Identities().CreateIdentity(ctx,
			identity.Key{ID: anna, Policy: policyOf(allowReader), ReuseName: true})
		return errors.Join(errDelete, err)
	})
	key := o.addKey(identity.Key{Parent: anna, ID: o.key.ID, Secret: o.key.Secret, ReuseName: true})
	o.assumeReader(key, identity.ErrDenied)
	o.change(reader, func(k *identity.Key) { k.Trust = append(k.Trust, identity.TrustRule{Key: anna}) })
	o.assumeReader(key, nil)
	if o.decide(session, o.home, readHome).Allowed {
		t.Error("the session of the deleted user works")
	}
}

// assumedRoleEndsWithItsKey reports whether each kind of revocation of a key ends the session of its role.
func assumedRoleEndsWithItsKey(o *identityFixture) bool {
	o.createReader(anna)
	var key identity.Credentials
	for _, revoke := range []func(context.Context, *bucket.Store) error{
		func(ctx context.Context, s *bucket.Store) error { return s.Identities().DeleteKey(ctx, key.ID) },
		func(ctx context.Context, s *bucket.Store) error {
			_, err := s.Identities().RotateKey(ctx, key.ID, 0)
			return err
		},
		func(ctx context.Context, s *bucket.Store) error { return s.Identities().EndSessions(ctx, anna) },
		func(ctx context.Context, s *bucket.Store) error {
			return errors.Join(update(ctx, s, reader, func(k *identity.Key) { k.Trust = nil }),
				update(ctx, s, reader, func(k *identity.Key) { k.Trust = []identity.TrustRule{{Key: anna}} }))
		},
		func(ctx context.Context, s *bucket.Store) error {
			return update(ctx, s, anna, func(k *identity.Key) { k.Policy = "" })
		},
	} {
		key = o.addKey(identity.Key{Parent: anna})
		session := o.assumeReader(key, nil)
		before := o.decide(session, o.home, readHome).Allowed
		o.must(0, revoke)
		if o.run(time.Second); !before || o.decide(session, o.home, readHome).Allowed {
			return false
		}
	}
	return true
}

func TestBackupKeepsTrustAndLinkRules(t *testing.T) {
	o := newIdentityFixture(t, "")
	o.createReader(o.key.ID)
	// The role's rule for anna's OpenID subject does not admit her other keys.
	o.assumeReader(o.addKey(identity.Key{Parent: anna}), identity.ErrDenied)
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		return errors.Join(s.Cluster().SetMaxLinkSeconds(ctx, 60), blockHome(ctx, s))
	})
	// Version 0.1 accepted any action of an unknown service.
	o.change(reader, func(k *identity.Key) { k.Policy = policyOf(`"Effect":"Allow","Action":"granary:Read"`) })
	var saved []bucket.BackupEntry
	o.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
		saved, err = s.BackupConfig(ctx)
		return err
	})

	restored := newTestCluster(t, 2)
	restored.must(1, func(ctx context.Context, s *bucket.Store) error {
		for _, entry := range saved {
			if _, err := s.RestoreEntry(ctx, entry); err != nil {
				return err
			}
		}
		b, err := s.ByNameFromQuorum(ctx, "home")
		if seconds, _ := s.Cluster().MaxLinkSeconds(); seconds != 60 || !b.BlocksShareLinks() {
			t.Errorf("restored a lifetime of %d s and the block %+v", seconds, b.PublicAccessBlock)
		}
		return err
	})
	restored.assumeReader(permanent(o.key), nil)
}
