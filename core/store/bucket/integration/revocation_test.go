package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// keyChange is one of the ways to write the row of an access key or a user.
type keyChange struct {
	name  string
	apply func(ctx context.Context, s *bucket.Store, before identity.Key) error
	holds func(before, after identity.Key) bool
}

func attributeChange(name string, change func(*identity.Key), holds func(identity.Key) bool) keyChange {
	return keyChange{name,
		func(ctx context.Context, s *bucket.Store, k identity.Key) error { return update(ctx, s, k.ID, change) },
		func(_, k identity.Key) bool { return holds(k) }}
}

var keyChanges = []keyChange{
	attributeChange("revoke create-buckets", func(k *identity.Key) { k.CreateBuckets = false },
		func(k identity.Key) bool { return !k.CreateBuckets }),
	attributeChange("revoke enable-object-lock", func(k *identity.Key) { k.EnableObjectLock = false },
		func(k identity.Key) bool { return !k.EnableObjectLock }),
	attributeChange("revoke set-dates", func(k *identity.Key) { k.SetDates = false },
		func(k identity.Key) bool { return !k.SetDates }),
	attributeChange("disable", func(k *identity.Key) { k.Disabled = true },
		func(k identity.Key) bool { return k.Disabled }),
	{
		name: "set a quota",
		apply: func(ctx context.Context, s *bucket.Store, k identity.Key) error {
			_, err := s.SetKeyQuota(ctx, k.ID, 1)
			return err
		},
		holds: func(_, k identity.Key) bool { return k.QuotaBytes == 1 },
	},
	{
		name: "import with an expiry",
		apply: func(ctx context.Context, s *bucket.Store, k identity.Key) error {
			k.Expires = k.Created.Add(time.Hour)
			_, err := s.Identities().PutKey(ctx, k)
			return err
		},
		holds: func(_, k identity.Key) bool { return !k.Expires.IsZero() },
	},
	{
		name: "end sessions",
		apply: func(ctx context.Context, s *bucket.Store, k identity.Key) error {
			return s.Identities().EndSessions(ctx, k.ID)
		},
		holds: func(old, k identity.Key) bool { return k.Secret != old.Secret && k.PreviousSecret != old.Secret },
	},
	{
		name: "rotate with an overlap",
		apply: func(ctx context.Context, s *bucket.Store, k identity.Key) error {
			_, err := s.Identities().RotateKey(ctx, k.ID, time.Hour)
			return err
		},
		holds: func(old, k identity.Key) bool { return k.Secret != old.Secret },
	},
}

// concurrentChangesAllHold makes every ordered pair of changes through two nodes, so that both read the row before
// either writes it. Both must succeed, and a third node must see the effect of both.
func concurrentChangesAllHold(o *identityFixture) bool {
	holds := true
	for i, first := range keyChanges {
		for _, second := range slices.Delete(slices.Clone(keyChanges), i, i+1) {
			var before, after identity.Key
			o.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
				before, err = s.Identities().PutKey(ctx,
					identity.Key{CreateBuckets: true, EnableObjectLock: true, SetDates: true})
				return err
			})
			errs := o.runOnNodes([]int{0, 1}, func(ctx context.Context, s *bucket.Store) error {
				if s == o.Machines[0].Node.Buckets() {
					return first.apply(ctx, s, before)
				}
				return errors.Join(o.Machines[1].Env.Sleep(ctx, 3*time.Millisecond), second.apply(ctx, s, before))
			})
			o.run(100 * time.Millisecond)

			o.must(2, func(ctx context.Context, s *bucket.Store) (err error) {
				after, err = s.Identities().Key(ctx, before.ID)
				return errors.Join(append(errs, err)...)
			})
			if !first.holds(before, after) || !second.holds(before, after) {
				o.t.Logf("%q and %q: one was undone", first.name, second.name)
				holds = false
			}
		}
	}
	return holds
}

// An import that is based on a stale copy of the key does not bring back a replaced secret.
func TestStaleImportKeepsRotation(t *testing.T) {
	o := newIdentityFixture(t, "")
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Identities().RotateKey(ctx, o.key.ID, 0)
		if _, err := s.Identities().PutKey(ctx, o.key); !errors.Is(err, identity.ErrKeyExists) {
			t.Errorf("got %v, want ErrKeyExists", err)
		}
		return err
	})
}

// withheldClaimsGainNothing signs people in for the first time, with claims that match, contradict or leave open the
// rule of a group. Only a match may give the group's rights, and only a contradiction may lift its restrictions.
func withheldClaimsGainNothing(o *identityFixture) bool {
	type claims = map[string]any
	const address, other = "a@example.org", "b@example.org"
	byTeam, byAddress := map[string]string{"team": "x"}, map[string]string{"email": address}
	const group identity.KeyID = "group/contractors"
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Identities().CreateIdentity(ctx, identity.Key{
			ID: group,
			Policy: `{"Statement":[
			{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::home/by-group"},
			{"Effect":"Deny","Action":"s3:GetObject","Resource":"arn:aws:s3:::home/*/by-group"}]}`,
		})
		return err
	})
	o.home.Policy = policy.ParseOrDenyAll("home", `{"Statement":[
		{"Effect":"Allow","Principal":{"AWS":"group/contractors"},"Action":"*","Resource":"*/by-bucket"},
		{"Effect":"Deny","Principal":{"AWS":"group/contractors"},"Action":"*","Resource":"*/*/by-bucket"}]}`)

	holds := true
	for i, c := range []struct {
		rule                map[string]string
		claims              claims
		granted, restricted bool
	}{
		{rule: byTeam, claims: claims{"team": "x"}, granted: true, restricted: true},
		{rule: byTeam, claims: claims{"team": "y"}},
		{rule: byTeam, claims: claims{"team": []any{}}},
		{rule: byTeam, claims: claims{}, restricted: true},
		{rule: map[string]string{"team": "x", "org": "x"}, claims: claims{"org": "y"}},
		{rule: byAddress, claims: claims{"email": address, "email_verified": true}, granted: true, restricted: true},
		{rule: byAddress, claims: claims{"email": address, "email_verified": "true"}, granted: true, restricted: true},
		{rule: byAddress, claims: claims{"email": other, "email_verified": true}},
		{rule: byAddress, claims: claims{"email": address, "email_verified": false}, restricted: true},
		{rule: byAddress, claims: claims{"email": address}, restricted: true},
		{rule: byAddress, claims: claims{"email": other, "email_verified": false}, restricted: true},
		{
			rule:       map[string]string{"email": address, "email_verified": "true"},
			claims:     claims{"email": other, "email_verified": false},
			restricted: true,
		},
		{rule: map[string]string{"phone_number": "1"}, claims: claims{"phone_number": "1"}, restricted: true},
	} {
		o.change(group, func(k *identity.Key) { k.Trust = []identity.TrustRule{{Issuer: issuer, Claims: c.rule}} })
		name := fmt.Sprint("person", i)
		c.claims["sub"], c.claims["groups"] = name, "staff"
		o.must(1, func(ctx context.Context, s *bucket.Store) (err error) {
			o.user, o.rule, err = s.Identities().SingleSignOn.SignIn(ctx, issuer, c.claims, name)
			return err
		})

		session := o.session(o.user, identity.Session{Use: identity.UseS3, Rule: o.rule})
		mayRead := func(key string) bool {
			return o.decide(session, o.home, policy.Request{Action: "s3:GetObject", Object: key}).Allowed
		}
		for _, key := range []string{"by-group", "by-bucket"} {
			if mayRead(key) != c.granted || mayRead(name+"/"+key) == c.restricted || !mayRead(name+"/own") {
				o.t.Logf("wrong access to %s: %+v", key, c)
				holds = false
			}
		}
	}
	return holds
}

// The holder of a key can derive a session without STS, so a Deny of AssumeRole must also stop its use.
func TestDenyOfAssumeRoleEndsSessions(t *testing.T) {
	o := newIdentityFixture(t, "")
	session := o.assumeRole()
	for _, condition := range []string{``, `"NotIpAddress":{"aws:SourceIp":"192.0.2.1"}`} {
		o.change(anna, func(k *identity.Key) {
			k.Policy = `{"Statement":{"Effect":"Deny","Action":"sts:*","Resource":"*","Condition":{` + condition + `}}}`
		})
		if d := o.decide(session, o.home, readHome); d.Allowed != (condition != "") {
			t.Errorf("session under the condition %q: %+v", condition, d)
		}
		if d := o.decide(permanent(o.key), o.home, readHome); !d.Allowed {
			t.Errorf("key under the condition %q: %+v", condition, d)
		}
	}
}

// After a restore, a sign-in cannot take the name, and with it the home folder, of a deleted user or access key.
func TestBackupKeepsDeletedNames(t *testing.T) {
	o := newIdentityFixture(t, "")
	var entries []bucket.BackupEntry
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Identities().PutKey(ctx, identity.Key{ID: "scanner", Secret: "secret"})
		if err = errors.Join(err, s.Identities().DeleteKey(ctx, "scanner"),
			s.Identities().DeleteKey(ctx, anna)); err == nil {
			entries, err = s.BackupConfig(ctx)
		}
		return err
	})
	restore := func(ctx context.Context, s *bucket.Store) (err error) {
		for i := 0; i < len(entries) && err == nil; i++ {
			_, err = s.RestoreEntry(ctx, entries[i])
		}
		return err
	}

	o.testCluster = newTestCluster(t, 1)
	o.must(0, restore)
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		for _, name := range []string{"anna", "scanner", "unused"} {
			_, _, err := s.Identities().SingleSignOn.SignIn(ctx, issuer, map[string]any{"sub": name, "groups": "staff"},
				name)
			if (err == nil) != (name == "unused") {
				t.Errorf("first sign-in as %s: %v", name, err)
			}
		}

		// An operator may reuse the name, and a repeated restore leaves that user alone.
		err := errors.Join(createAnna(ctx, s), restore(ctx, s))
		if err == nil {
			_, err = s.Identities().Key(ctx, anna)
		}
		return err
	})
}
