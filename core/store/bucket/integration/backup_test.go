package integration

import (
	"context"
	"errors"
	"reflect"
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

// Buckets and access keys are restored unchanged in another cluster, except that replication stays disabled.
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
		err = errors.Join(grant, quota, hook, shared,
			s.SetNotificationRules(ctx, b, []bucket.NotificationRule{{Webhook: "x", Events: []string{"*"}}}),
			s.SetVersioning(ctx, b, bucket.Versioned),
			s.SetObjectLock(ctx, b, bucket.ObjectLock{Mode: bucket.Governance, Days: 3}),
			s.SetPolicy(ctx, b, p), s.SetConsistency(ctx, b, table.Eventual), s.SetMaxRetention(ctx, b, 30),
			s.SetTags(ctx, b, tagging.Set{{Key: "a", Value: "b"}}),
			s.SetOwnership(ctx, b, bucket.ObjectWriter), s.SetPublicRead(ctx, b, true),
			s.SetEncryption(ctx, b, bucket.Encryption{Blocked: bucket.BlockedSSEC}), s.SetMFADeleteDisabled(ctx, b),
			s.SetLifecycle(ctx, b, lifecycle.Rules{{ID: "old", Days: 9}}),
			s.SetReplication(ctx, b, &bucket.ReplicationTarget{Endpoint: "http://far", Bucket: "c", Key: "k",
				Secret: "s"}))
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
		want.Replication = nil
		if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(bucket.Bucket{}, "ID", "Created", "Policy"),
			cmpopts.IgnoreUnexported(bucket.Grant{}),
			cmpopts.EquateEmpty()); diff != "" || got.Policy.Document() != want.Policy.Document() {
			t.Errorf("(-want +got)\n%s%s", diff, got.Policy.Document())
		}
		if x, err := s.WebhookFor(ctx, "photos", "x"); x.URL != "http://x/" || x.Secret != "hush" {
			t.Errorf("shared webhook with URL %q: %v", x.URL, err)
		}
		if enabled, err := s.ConsumersOf(got.ID); enabled != want.NotificationFeeds() {
			t.Errorf("enabled feeds %b, want %b: %v", enabled, want.NotificationFeeds(), err)
		}
		k, failed := s.Identities().Key(ctx, key.ID)
		if !reflect.DeepEqual(k, key) {
			t.Errorf("key %s, %v", k.ID, failed)
		}
		if _, err := s.Identities().RotateKey(ctx, key.ID, 0); err != nil {
			return err
		}
		if _, err := s.RestoreEntry(ctx, saved[0]); !errors.Is(err, identity.ErrKeyExists) {
			t.Errorf("a key that was rotated: %v", err)
		}
		return errors.Join(err, failed)
	})
	if err != nil {
		t.Error(err)
	}
}
