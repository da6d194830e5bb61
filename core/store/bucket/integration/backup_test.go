package integration

import (
	"context"
	"errors"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
)

// Buckets and access keys are restored unchanged in another cluster, except that replication is marked.
// An existing key with a different secret is not overwritten.
func TestBackup(t *testing.T) {
	before, after := newTestCluster(t, 1), newTestCluster(t, 2)
	var saved []bucket.BackupEntry
	var want bucket.Bucket
	var key identity.Key
	err := before.on(0, func(ctx context.Context, s *bucket.Store) (err error) {
		if key, err = s.Identities().CreateKey(ctx, "anna", true); err != nil {
			return err
		}
		b, err := s.Create(ctx, "photos", key.ID)
		if err != nil {
			return err
		}
		p, err := policy.Parse("photos", `{"Statement":[{"Effect":"Allow","Principal":"*",`+
			`"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"}]}`)
		if err != nil {
			return err
		}
		_, grant := s.ChangeGrant(ctx, "photos", "GKother", func(g *bucket.Grant) { g.Read = true })
		_, quota := s.SetQuota(ctx, b, func(q *bucket.Quota) { q.Bytes = 7 })
		_, hook := s.SetPrivateWebhook(ctx, b, bucket.NotificationRule{URL: "http://hook/"}, false)
		_, shared := s.Cluster().SetWebhook(ctx, bucket.Webhook{Name: "x", URL: "http://x/", Secret: "hush"}, false)
		err = errors.Join(grant, quota, hook, shared, s.SetClusterMaxRetention(ctx, 90),
			s.SetImportSource(ctx, b, &bucket.ImportSource{Endpoint: "http://old", Bucket: "c", Key: "k", Secret: "s"}),
			s.SetNotificationRules(ctx, b, []bucket.NotificationRule{{Webhook: "x", Events: []string{"*"}}}),
			s.SetVersioning(ctx, b, bucket.Versioned),
			s.SetObjectLock(ctx, b, bucket.ObjectLock{Mode: bucket.Governance, Days: 3}),
			s.SetPolicy(ctx, b, p), s.SetConsistency(ctx, b, table.Eventual), s.SetMaxRetention(ctx, b, 30),
			s.SetTags(ctx, b, tagging.Set{{Key: "a", Value: "b"}}),
			s.SetOwnership(ctx, b, bucket.ObjectWriter), s.SetPublicRead(ctx, b, true),
			s.SetEncryption(ctx, b, bucket.Encryption{Blocked: bucket.BlockedSSEC}), s.SetMFADeleteDisabled(ctx, b),
			s.SetLifecycle(ctx, b, lifecycle.Rules{{ID: "old", Days: 9}}),
			s.SetReplication(ctx, b, &bucket.ReplicationTarget{
				Endpoint: "http://far",
				Bucket:   "c",
				Key:      "k",
				Secret:   "s",
			}))
		if err != nil {
			return err
		}
		if want, err = s.ByName(ctx, "photos"); err != nil {
			return err
		}
		saved, err = s.BackupConfig(ctx)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // it may be repeated
		if err := after.on(1, func(ctx context.Context, s *bucket.Store) error {
			for _, one := range saved {
				was, err := s.RestoreEntry(ctx, one)
				if err != nil {
					return err
				}
				if one.Bucket == "photos" && (was == nil || was.Endpoint != "http://far") {
					t.Errorf("it was copied to %v", was)
				}
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	after.run(time.Second)
	err = after.on(2, func(ctx context.Context, s *bucket.Store) error {
		got, err := s.ByName(ctx, "photos")
		target := *want.Replication
		target.Restored = true
		want.Replication = &target
		if days, err := s.Cluster().MaxRetention(); days != 90 {
			t.Errorf("the maximum retention is %d days: %v", days, err)
		}
		if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(bucket.Bucket{}, "ID", "Policy"),
			cmpopts.IgnoreUnexported(bucket.Grant{}),
			cmpopts.EquateEmpty()); diff != "" || got.Policy.Document() != want.Policy.Document() {
			t.Errorf("(-want +got)\n%s%s", diff, got.Policy.Document())
		}
		if x, err := s.WebhookFor(ctx, "photos", "x"); x.URL != "http://x/" || x.Secret != "hush" {
			t.Errorf("shared webhook with URL %q: %v", x.URL, err)
		}
		if enabled, err := s.ConsumersOf(got.ID); enabled != want.NotificationFeeds()|bucket.Replicator {
			t.Errorf("enabled feeds %b, want %b: %v", enabled, want.NotificationFeeds(), err)
		}
		k, failed := s.Identities().Key(ctx, key.ID)
		if !reflect.DeepEqual(k, key) {
			t.Errorf("key %s, %v", k.ID, failed)
		}
		if _, err := s.Identities().RotateKey(ctx, key.ID, 0); err != nil {
			return err
		}
		if _, err := s.RestoreEntry(ctx, saved[1]); !errors.Is(err, identity.ErrKeyExists) {
			t.Errorf("a key that was rotated: %v", err)
		}
		return errors.Join(err, failed)
	})
	if err != nil {
		t.Error(err)
	}
}

// A restore revives the admin tokens that worked at the time of the backup, and no others.
func TestBackupOfTokens(t *testing.T) {
	before, after := newTestCluster(t, 1), newTestCluster(t, 2)
	var saved []bucket.BackupEntry
	owners := []identity.TokenOwner{{}, {User: anna, Generation: 1}, {User: anna}}
	secrets := make([]string, len(owners))
	before.must(0, createAnna)
	before.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
		ids := s.Identities()
		deleted := ids.DeleteKey(ctx, anna)
		admins, group := ids.CreateIdentity(ctx, identity.Key{ID: "group/admins", Scope: identity.AdminScope})
		_, user := ids.CreateIdentity(ctx, identity.Key{ID: anna, Groups: []identity.KeyID{admins.ID}, ReuseName: true})
		for i, owner := range owners {
			_, secrets[i], err = ids.AdminTokens.Create(ctx, identity.AdminToken{Name: strconv.Itoa(i), Owner: owner})
			if err != nil {
				return err
			}
		}
		saved, err = s.BackupConfig(ctx)
		return errors.Join(deleted, group, user, err)
	})
	after.must(0, func(ctx context.Context, s *bucket.Store) error {
		for _, entry := range append(saved, saved...) {
			if _, err := s.RestoreEntry(ctx, entry); err != nil {
				return err
			}
		}
		for i, want := range []error{nil, nil, identity.ErrNoSuchToken} {
			if _, err := s.Identities().AdminTokens.Authenticate(secrets[i]); !errors.Is(err, want) {
				t.Errorf("the token of %+v: %v, want %v", owners[i], err, want)
			}
		}
		return nil
	})
}

// A restore can be interrupted at any request, so no node may ever see the grant of an owner who had lost it.
func TestRestoreNeverGrantsRevokedOwner(t *testing.T) {
	w := newTestCluster(t, 1)
	var entry bucket.BackupEntry
	w.must(0, func(ctx context.Context, s *bucket.Store) error {
		_, created := s.CreateWithObjectLock(ctx, "photos", "me")
		_, revoked := s.ChangeGrant(ctx, "photos", "me", func(g *bucket.Grant) { *g = bucket.Grant{Key: g.Key} })
		saved, err := s.BackupConfig(ctx)
		entry = saved[len(saved)-1]
		return errors.Join(created, revoked, err)
	})

	checks := 0
	for _, entry.Bucket = range []string{"recreated", "restored"} {
		w.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
			w.onRequest = func(ctx context.Context, _, to int, _ string) error {
				rows, _ := w.Machines[to].Node.Buckets().BackupConfig(ctx)
				for _, row := range rows {
					if b, _ := row.DecodeBucket(); row.Bucket == entry.Bucket {
						checks++
						if len(b.Grants) > 0 {
							t.Errorf("%s has the grants %+v", b.Name, b.Grants)
						}
					}
				}
				return nil
			}
			if entry.Bucket == "recreated" {
				err = s.Recreate(ctx, entry)
			} else {
				_, err = s.RestoreEntry(ctx, entry)
			}
			w.onRequest = nil

			b, allowed := s.ChangeGrant(ctx, entry.Bucket, "me", func(g *bucket.Grant) { g.Read = true })
			if g, _ := b.Grant("me"); !g.Read || g.Write || checks == 0 {
				t.Errorf("%s: a later grant gives %+v, after %d checks", b.Name, g, checks)
			}
			checks = 0
			return errors.Join(err, allowed)
		})
	}
}

// A recreated bucket keeps the tag by which a repeated import recognizes it, so it must keep its revocations too. They
// include those between the backup and the deletion, which cannot be told from the grants that were still in effect.
func TestImportRevivesNoGrantOfRecreatedBucket(t *testing.T) {
	w := newTestCluster(t, 1)
	w.must(0, func(ctx context.Context, s *bucket.Store) error {
		importGrant := func(key identity.KeyID) (isGranted bool) {
			b, err := s.AddInitialGrant(ctx, "photos", bucket.Grant{Key: key, Read: true})
			if err != nil {
				t.Errorf("importing the grant of %s: %v", key, err)
			}
			_, isGranted = b.Grant(key)
			return isGranted
		}
		revoke := func(key identity.KeyID) error {
			_, err := s.ChangeGrant(ctx, "photos", key, func(g *bucket.Grant) { *g = bucket.Grant{Key: key} })
			return err
		}

		b, created := s.Create(ctx, "photos", "me")
		importGrant("revoked-before")
		importGrant("revoked-after")
		revoked := revoke("revoked-before")
		saved, err := s.BackupConfig(ctx)
		if err := errors.Join(created, revoked, err, revoke("revoked-after"), s.Delete(ctx, b)); err != nil {
			return err
		}
		if err := s.Recreate(ctx, saved[len(saved)-1]); err != nil {
			return err
		}

		for _, key := range []identity.KeyID{"revoked-before", "revoked-after", "new"} {
			if got, want := importGrant(key), key == "new"; got != want {
				t.Errorf("the import has granted access to %s: %v, want %v", key, got, want)
			}
		}
		return nil
	})
}
