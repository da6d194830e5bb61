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
	"granary/core/store/table"
	"granary/sim/sched"
)

const issuer = "https://id.example"

var (
	anna, staff = identity.UserID("anna"), identity.GroupID("staff")
	annaClaims  = map[string]any{"sub": "1", "groups": []any{"other", "staff"}}
	readHome    = policy.Request{Action: "s3:GetObject", Object: "anna/a"}
)

func statement(effect, action, resource string) string {
	return fmt.Sprintf(`{"Version":"2012-10-17","Statement":{"Effect":%q,"Action":%q,"Resource":"arn:aws:s3:::%s"}}`,
		effect, action, resource)
}

// identityFixture is a cluster in which anna has signed in, is a member of staff, and has an access key.
type identityFixture struct {
	*testCluster
	home      bucket.Bucket
	user, key identity.Key
	rule      identity.RuleID
}

func newIdentityFixture(t *testing.T, mutant string) *identityFixture {
	o := &identityFixture{testCluster: newTestCluster(t, 0, mutant)}
	o.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
		errProvider := s.Identities().Providers.Put(ctx,
			identity.Provider{Issuer: issuer, Name: "id", Audience: "granary"})
		_, errGroup := s.Identities().CreateIdentity(ctx, identity.Key{
			ID:     staff,
			Policy: statement("Allow", "*", "home/${aws:username}/*"),
			Trust:  []identity.TrustRule{{Issuer: issuer, Claims: map[string]string{"groups": "staff"}}},
		})
		if o.user, o.rule, err = s.Identities().SingleSignOn.SignIn(ctx, issuer, annaClaims, "anna"); err == nil {
			o.key, err = s.Identities().PutKey(ctx, identity.Key{Parent: anna})
		}
		if err == nil {
			o.home, err = s.Create(ctx, "home", "GKowner")
		}
		return errors.Join(errProvider, errGroup, err)
	})
	o.run(time.Second)
	return o
}

func (f *identityFixture) session(k identity.Key, session identity.Session) identity.Credentials {
	f.t.Helper()
	session.Expires = f.Env.Wall().Add(time.Hour)
	c, err := f.Machines[0].Node.Identities().IssueSession(k, session)
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

// assumeRole returns a session of anna's access key, as STS issues it.
func (f *identityFixture) assumeRole() identity.Credentials {
	var who *identity.Caller
	f.must(1, func(ctx context.Context, s *bucket.Store) (err error) {
		who, err = authenticate(ctx, s, permanent(f.key))
		return err
	})
	return f.session(who.SigningKey(), identity.Session{Use: identity.UseS3})
}

func permanent(k identity.Key) identity.Credentials {
	return identity.Credentials{ID: k.ID, Secret: k.Secret}
}

func authenticate(ctx context.Context, s *bucket.Store, c identity.Credentials) (*identity.Caller, error) {
	signer, err := s.Identities().FindSigner(ctx, c.ID, c.Token)
	if err != nil {
		return nil, err
	}
	return s.Identities().ResolveCaller(ctx, signer, c.Secret)
}

// decide returns the decision of node 2 about a request. An error counts as a refusal.
func (f *identityFixture) decide(c identity.Credentials, b bucket.Bucket, r policy.Request) (d bucket.AccessDecision) {
	if err := f.on(2, func(ctx context.Context, s *bucket.Store) error {
		who, err := authenticate(ctx, s, c)
		if err == nil {
			d = b.Decide(who, r)
		}
		return err
	}); err != nil {
		d.Rule = err.Error()
	}
	return d
}

func update(ctx context.Context, s *bucket.Store, id identity.KeyID, change func(*identity.Key)) error {
	_, err := s.Identities().UpdateIdentity(ctx, id, func(k *identity.Key) error { change(k); return nil })
	return err
}

func (f *identityFixture) change(id identity.KeyID, change func(*identity.Key)) {
	f.t.Helper()
	f.must(0, func(ctx context.Context, s *bucket.Store) error { return update(ctx, s, id, change) })
	f.run(time.Second)
}

// Each scenario reports whether its promise holds, and is named after the mutant that breaks it.
var identityScenarios = []struct {
	mutant string
	holds  func(o *identityFixture) bool
}{
	{mutant: "identity: a change rewrites every permission", holds: concurrentChangesAllHold},
	{mutant: "identity: a withheld claim lifts a restriction", holds: withheldClaimsGainNothing},
	{mutant: "identity: source key not checked", holds: assumedRoleEndsWithItsKey},
	{
		mutant: "identity: limit skipped",
		holds: func(o *identityFixture) bool {
			limit := statement("Allow", "s3:PutObject", "*")
			c := o.session(o.key, identity.Session{Use: identity.UseS3, Policy: limit})
			return o.decide(c, o.home, readHome).Rule == "the session policy does not allow it"
		},
	},
	{
		mutant: "identity: limit after the owner's exception",
		holds: func(o *identityFixture) bool {
			limit := statement("Allow", "s3:GetObject", "*")
			c := o.session(o.key, identity.Session{Use: identity.UseS3, Policy: limit})
			o.home.Grants = []bucket.Grant{{Key: anna, Owner: true}}
			r := policy.Request{Action: policy.PutBucketPolicy}
			return o.decide(permanent(o.key), o.home, r).Allowed && !o.decide(c, o.home, r).Allowed
		},
	},
	{
		mutant: "identity: parent not checked",
		holds: func(o *identityFixture) bool {
			o.change(anna, func(k *identity.Key) { k.Disabled = true })
			return o.decide(permanent(o.key), o.home, readHome).Rule == "user/anna is disabled"
		},
	},
	{
		mutant: "identity: rule not checked",
		holds: func(o *identityFixture) bool {
			c := o.session(o.user, identity.Session{Use: identity.UseS3, Rule: o.rule})
			before := o.decide(c, o.home, readHome).Allowed
			o.change(anna, func(k *identity.Key) { k.Trust = nil })
			return before && !o.decide(c, o.home, readHome).Allowed
		},
	},
	{
		mutant: "identity: sign-out spares the sessions of keys",
		holds: func(o *identityFixture) bool {
			for range 2 { // the second session begins after a sign-out
				c := o.assumeRole()
				before := o.decide(c, o.home, readHome).Allowed
				o.must(0, func(ctx context.Context, s *bucket.Store) error {
					return s.Identities().EndSessions(ctx, anna)
				})
				o.run(time.Second)
				const signedOut = "user/anna was signed out after this session began"
				if !before || o.decide(c, o.home, readHome).Rule != signedOut {
					return false
				}
			}
			return o.decide(permanent(o.key), o.home, readHome).Allowed
		},
	},
	{
		mutant: "identity: sign-in enables the user",
		holds: func(o *identityFixture) bool {
			o.runOnNodes([]int{0, 1}, func(ctx context.Context, s *bucket.Store) error {
				if s == o.Machines[0].Node.Buckets() {
					return update(ctx, s, anna, func(k *identity.Key) { k.Disabled = true })
				}
				_ = o.Machines[1].Env.Sleep(ctx, 5*time.Millisecond) // its read precedes the other write
				_, _, err := s.Identities().SingleSignOn.SignIn(ctx, issuer, map[string]any{"sub": "1"}, "anna")
				return err
			})
			o.run(time.Second)
			return o.decide(permanent(o.key), o.home, readHome).Rule == "user/anna is disabled"
		},
	},
	{
		mutant: "identity: unknown group skipped",
		holds: func(o *identityFixture) bool {
			// Node 2 has the membership and its lease, but neither the group nor a way to fetch it.
			o.isolate(2)
			o.must(0, func(ctx context.Context, s *bucket.Store) error {
				banned, err := s.Identities().CreateIdentity(ctx,
					identity.Key{ID: "group/banned", Policy: statement("Deny", "*", "*")})
				return errors.Join(err, update(ctx, s, anna,
					func(k *identity.Key) { k.Groups = []identity.KeyID{banned.ID} }))
			})
			o.must(2, func(ctx context.Context, s *bucket.Store) error {
				return bucket.CopyKeyFromForTest(ctx, s, o.Machines[0].Node.Buckets(), anna)
			})
			return !o.decide(permanent(o.key), o.home, readHome).Allowed
		},
	},
	{
		mutant: "identity: name without the register",
		holds: func(o *identityFixture) bool {
			subjects := 1
			errs := o.runOnNodes([]int{0, 1}, func(ctx context.Context, s *bucket.Store) error {
				subjects++
				_, _, err := s.Identities().SingleSignOn.SignIn(ctx, issuer,
					map[string]any{"sub": fmt.Sprint(subjects), "groups": "staff"}, "ben")
				return err
			})
			// Another subject has won the name carl, but has not written its row yet.
			o.must(0, func(ctx context.Context, s *bucket.Store) error {
				return bucket.ClaimUserNameForTest(ctx, s, "carl", "other")
			})
			var late error
			o.must(1, func(ctx context.Context, s *bucket.Store) error {
				claims := map[string]any{"sub": "late", "groups": "staff"}
				_, _, late = s.Identities().SingleSignOn.SignIn(ctx, issuer, claims, "carl")
				return nil
			})
			return (errs[0] == nil) != (errs[1] == nil) && errors.Is(late, identity.ErrDenied)
		},
	},
	{
		mutant: "identity: running request keeps its caller",
		holds: func(o *identityFixture) bool {
			m, outcome := o.Machines[2], error(nil)
			m.Env.Go("request", func() {
				s, ctx := m.Node.Buckets(), m.Env.Background()
				who, _ := authenticate(ctx, s, permanent(o.key))
				allowed := func(who *identity.Caller, b *bucket.Bucket) bool { return b.Decide(who, readHome).Allowed }
				authorization := bucket.RequestAuthorization{Caller: who, Bucket: o.home, Allowed: allowed}
				outcome = s.RunRevocable(ctx, authorization,
					func(ctx context.Context) error { return m.Env.Sleep(ctx, time.Hour) })
			})
			o.run(2 * time.Second)
			before := outcome
			o.change(staff, func(k *identity.Key) { k.Policy = "" })
			o.run(2 * time.Second)
			return before == nil && errors.Is(outcome, bucket.ErrRevoked)
		},
	},
}

func TestIdentityScenarios(t *testing.T) {
	for _, c := range identityScenarios {
		for _, mutant := range sched.MutantsToTest(c.mutant) {
			if holds := c.holds(newIdentityFixture(t, mutant)); holds != (mutant == "") {
				t.Errorf("%s, with mutant %q: the promise holds: %v", c.mutant, mutant, holds)
			}
		}
	}
}

func TestDecideForUsersAndLinks(t *testing.T) {
	o := newIdentityFixture(t, "")
	var link identity.Key
	o.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
		link, err = s.Identities().PutKey(ctx, identity.Key{
			Parent:  anna,
			Expires: o.Env.Wall().Add(time.Hour),
			Share:   &identity.Share{Bucket: "home", Prefix: "anna/*/"},
		})
		return err
	})
	o.run(time.Second)
	withPolicy := func(effect, principal string) bucket.Bucket {
		b, err := o.home, error(nil)
		if b.Policy, err = policy.Parse("home", `{"Statement":{"Effect":"`+effect+`","Principal":{"AWS":"`+principal+
			`"},"Action":"*","Resource":"*"}}`); err != nil {
			t.Fatal(err)
		}
		return b
	}
	mail, granted := o.home, o.home
	mail.ReservedFor, granted.Grants = "the mail server", []bucket.Grant{{Key: staff, Read: true}}
	get := func(key string) policy.Request { return policy.Request{Action: "s3:GetObject", Object: key} }
	start := o.Sched.Now()
	for i, c := range []struct {
		who     identity.Key
		b       bucket.Bucket
		r       policy.Request
		allowed bool
		rule    string
	}{
		{who: o.key, b: o.home, r: readHome, allowed: true, rule: "statement 1 of the policy of group/staff"},
		{
			who:  o.key,
			b:    o.home,
			r:    get("ben/a"),
			rule: "no grant, no identity policy and no statement of the bucket policy allows it",
		},
		{who: o.key, b: mail, r: readHome, rule: "identity policies do not apply to the buckets of the mail server"},
		{who: o.key, b: granted, r: get("ben/a"), allowed: true, rule: "the read permission of group/staff"},
		{
			who:     o.key,
			b:       granted,
			r:       policy.Request{Action: policy.K2VRead},
			allowed: true,
			rule:    "the read permission of group/staff",
		},
		{
			who:  o.key,
			b:    withPolicy("Allow", "*"),
			r:    policy.Request{Action: policy.K2VRead},
			rule: "it lacks the read permission, and no identity policy allows it",
		},
		{
			who:  o.key,
			b:    withPolicy("Deny", "arn:aws:iam::0:group/staff"),
			r:    readHome,
			rule: "statement 1 of the policy denies it",
		},
		{
			who:     o.key,
			b:       withPolicy("Allow", "arn:aws:iam::0:user/anna"),
			r:       get("ben/a"),
			allowed: true,
			rule:    "statement 1 of the policy",
		},
		{who: link, b: o.home, r: get("anna/*/a"), allowed: true, rule: "statement 1 of the policy of group/staff"},
		{
			who:  link,
			b:    withPolicy("Allow", "*"),
			r:    get("anna/b/a"),
			rule: "the scope of share link " + string(link.ID) + " does not allow it",
		},
	} {
		if got := o.decide(permanent(c.who), c.b, c.r); got.Allowed != c.allowed || got.Rule != c.rule {
			t.Errorf("case %d: got %+v, want %v, %q", i, got, c.allowed, c.rule)
		}
	}
	if !o.decide(o.session(o.user, identity.Session{Use: identity.UseS3, Rule: o.rule}), o.home, readHome).Allowed {
		t.Error("a session does not work in another zone")
	}
	if took := o.Sched.Now() - start; took >= 10*time.Millisecond {
		t.Errorf("the decisions took %v, so one of them waited for another zone", took)
	}
}

// Credentials work only where, when and for whom they were issued, and names cannot be taken over.
func TestIdentityThreats(t *testing.T) {
	o := newIdentityFixture(t, "")
	console := o.session(o.user, identity.Session{Use: identity.UseConsole, Rule: o.rule})
	s3 := o.session(o.user, identity.Session{Use: identity.UseS3, Rule: o.rule})
	limited := o.session(o.key, identity.Session{Use: identity.UseS3, Policy: statement("Allow", "s3:PutObject", "*")})
	widened := o.session(o.key, identity.Session{Use: identity.UseS3})
	widened.Secret = limited.Secret
	forged := o.session(identity.Key{ID: anna, Secret: o.key.Secret},
		identity.Session{Use: identity.UseConsole, Rule: o.rule})
	o.must(1, func(ctx context.Context, s *bucket.Store) error {
		expect := func(name string, want error) func(any, error) {
			return func(_ any, err error) {
				if !errors.Is(err, want) {
					t.Errorf("%s: got %v, want %v", name, err, want)
				}
			}
		}
		signIn := func(sub, name string) (any, error) {
			k, _, err := s.Identities().SingleSignOn.SignIn(ctx, issuer, map[string]any{"sub": sub, "groups": "staff"},
				name)
			return k, err
		}
		role := func(sub string) (any, error) {
			return s.Identities().CreateIdentity(ctx, identity.Key{
				ID:    "role/ci",
				Trust: []identity.TrustRule{{Issuer: issuer, Claims: map[string]string{"sub": sub}}},
			})
		}
		offline := func(c identity.Credentials) (any, error) {
			signer, err := s.Identities().FindSignerOffline(ctx, c.ID, c.Token)
			if err != nil {
				return nil, err
			}
			return s.Identities().ResolveCaller(ctx, signer, c.Secret)
		}
		expect("console token at the console", nil)(s.Identities().ConsoleSessions.Authenticate(ctx, console.Bearer()))
		expect("console token at S3", identity.ErrInvalidSession)(authenticate(ctx, s, console))
		expect("S3 token at the console", identity.ErrInvalidSession)(
			s.Identities().ConsoleSessions.Authenticate(ctx, s3.Bearer()))
		expect("console token made with a key", identity.ErrInvalidSession)(
			s.Identities().ConsoleSessions.Authenticate(ctx, forged.Bearer()))
		expect("token without its policy", identity.ErrDenied)(authenticate(ctx, s, widened))
		expect("user without a token", identity.ErrNoSuchKey)(authenticate(ctx, s, permanent(o.user)))
		expect("offline key", nil)(offline(permanent(o.key)))
		expect("offline unknown key", table.ErrOffline)(offline(identity.Credentials{ID: "GKunknown"}))
		expect("offline session", table.ErrOffline)(offline(s3))
		expect("rule for every repository", identity.ErrInvalidKey)(role("repo:*"))
		expect("rule for one owner", nil)(role("repo:acme/*"))
		_, _, err := s.Identities().SingleSignOn.MatchRole(ctx, "role/ci", issuer,
			map[string]any{"sub": "repo:other/site"})
		expect("another repository", identity.ErrDenied)(nil, err)
		provider := func(url, audience string) (any, error) {
			return nil, s.Identities().Providers.Put(ctx, identity.Provider{
				Issuer:   url,
				Name:     "b",
				ClientID: "app",
				Audience: audience,
			})
		}
		expect("audience equal to the client ID", identity.ErrInvalidProvider)(provider("https://b.example", "app"))
		expect("issuer without TLS", identity.ErrInvalidProvider)(provider("http://b.example", "roles"))
		expect("valid provider", nil)(provider("https://b.example", "roles"))
		expect("second subject", identity.ErrDenied)(signIn("2", "anna"))
		expect("wildcard in a name", identity.ErrDenied)(signIn("2", "a*"))
		expect("import", nil)(s.Identities().PutKey(ctx, identity.Key{ID: "backup", Secret: "secret"}))
		expect("name of an access key", identity.ErrDenied)(signIn("2", "backup"))
		expect("delete", nil)(nil, s.Identities().DeleteKey(ctx, anna))
		expect("name of a deleted user", identity.ErrDenied)(signIn("1", "anna"))
		expect("operator takes the name", nil)(nil, createAnna(ctx, s))
		expect("key of the former user", identity.ErrNoSuchKey)(authenticate(ctx, s, permanent(o.key)))
		_, err = s.Identities().IssueSession(o.key, identity.Session{Use: identity.UseConsole})
		expect("console session of a key", identity.ErrInvalidSession)(nil, err)
		expired, _ := s.Identities().IssueSession(o.key, identity.Session{
			Use:     identity.UseS3,
			Expires: o.Env.Wall().Add(-time.Minute),
		})
		expect("expired session", identity.ErrSessionExpired)(authenticate(ctx, s, expired))
		return nil
	})
}

// An imported access key can have any ID, so its row can lie before, between or after those of the other kinds.
func TestKeysAreListedAroundOtherKinds(t *testing.T) {
	o := newIdentityFixture(t, "")
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		want := []identity.KeyID{o.key.ID, "group", "group0", "role", "role0", "user", "user0"}
		for _, id := range want[1:] {
			if _, err := s.Identities().PutKey(ctx, identity.Key{ID: id, Secret: "secret"}); err != nil {
				return err
			}
		}
		got, err := s.Identities().Keys()
		if !slices.EqualFunc(got, want, func(k identity.Key, id identity.KeyID) bool { return k.ID == id }) {
			t.Errorf("got %v, want %v", got, want)
		}
		return err
	})
}

// A restore keeps keys, memberships, sessions and sign-outs, and can be repeated.
func TestBackupOfIdentities(t *testing.T) {
	o := newIdentityFixture(t, "")
	ended := o.assumeRole()
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		err := s.Identities().EndSessions(ctx, anna)
		if err == nil {
			o.user, err = s.Identities().Key(ctx, anna)
		}
		return err
	})
	o.run(time.Second)
	session, ofKey := o.session(o.user, identity.Session{Use: identity.UseS3, Rule: o.rule}), o.assumeRole()
	var entries []bucket.BackupEntry
	o.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
		entries, err = s.BackupConfig(ctx)
		return err
	})
	o.testCluster = newTestCluster(t, 1)
	for _, entry := range slices.Concat(entries, entries) {
		o.must(0, func(ctx context.Context, s *bucket.Store) error {
			_, err := s.RestoreEntry(ctx, entry)
			return err
		})
	}
	o.run(time.Second)
	for _, c := range []identity.Credentials{permanent(o.key), session, ofKey} {
		if d := o.decide(c, o.home, readHome); !d.Allowed {
			t.Errorf("%v: %s", c, d.Rule)
		}
	}
	if o.decide(ended, o.home, readHome).Allowed {
		t.Error("the restore revived a session that a sign-out had ended")
	}
}

// TestSessionEndsWithPreviousSecret checks that the holder of a replaced secret cannot outlast the overlap of the
// rotation by asking for a session.
func TestSessionEndsWithPreviousSecret(t *testing.T) {
	o := newIdentityFixture(t, "")
	var who *identity.Caller
	o.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
		if _, err = s.Identities().RotateKey(ctx, o.key.ID, 10*time.Second); err == nil {
			who, err = authenticate(ctx, s, permanent(o.key))
		}
		return err
	})
	c := o.session(who.SigningKey(), identity.Session{Use: identity.UseS3})
	o.run(time.Second)
	if d := o.decide(c, o.home, readHome); !d.Allowed {
		t.Errorf("refused during the overlap: %s", d.Rule)
	}
	o.run(10 * time.Second)
	if o.decide(c, o.home, readHome).Allowed {
		t.Error("allowed after the overlap")
	}
}
