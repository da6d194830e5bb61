package integration

import (
	"context"
	"errors"
	"slices"
	"testing"

	"granary/core/store/identity"
)

// create stores a row of any kind with a chosen ID.
func create(ctx context.Context, s *identity.Store, k identity.Key) (err error) {
	if k.Kind() == identity.KindAccessKey {
		k.Secret = "a-secret-that-has-leaked"
		_, err = s.PutKey(ctx, k)
	} else {
		_, err = s.CreateIdentity(ctx, k)
	}
	return err
}

// A deleted name is refused until the caller asks for it, also in a cluster that was restored from a backup. The key
// GKCHILD is left behind by the interrupted deletion of its user, and an imported ID may look like a generated one.
func TestDeletedNameStaysDeleted(t *testing.T) {
	const imported = "GK0123456789abcdef01234567"
	ids := []identity.KeyID{imported, "APPKEY01", "app", "user/anna", "group/staff", "role/deploy"}
	var entries []identity.BackupEntry
	original, restored := newTestCluster(t, 1), newTestCluster(t, 2)
	original.must(0, func(ctx context.Context, s *identity.Store) (err error) {
		for _, id := range ids {
			err = errors.Join(err, create(ctx, s, identity.Key{ID: id}), s.DeleteKey(ctx, id))
		}
		generated, errGenerated := s.CreateKey(ctx, "", false)
		err = errors.Join(err, errGenerated, s.DeleteKey(ctx, generated.ID),
			create(ctx, s, identity.Key{ID: "user/ben"}),
			create(ctx, s, identity.Key{ID: "GKCHILD", Parent: "user/ben"}),
			identity.DeleteLocallyForTest(ctx, s, "user/ben"))
		if err != nil {
			return err
		}

		entries, err = s.Backup.ListEntries()
		isUnwanted := func(e identity.BackupEntry) bool { return e.Key == generated.ID || !e.Deleted }
		if slices.ContainsFunc(entries, isUnwanted) {
			t.Errorf("the backup has a live row, or the tombstone of a generated ID: %v", entries)
		}
		return err
	})
	restored.must(0, func(ctx context.Context, s *identity.Store) (err error) {
		for _, e := range entries {
			err = errors.Join(err, s.Backup.RestoreKey(ctx, e.Key, e.Row))
		}
		return err
	})

	expectRefusals := func(w *testCluster, ids []identity.KeyID) {
		w.must(1, func(ctx context.Context, s *identity.Store) (errReuse error) {
			for _, id := range ids {
				if err := create(ctx, s, identity.Key{ID: id}); !errors.Is(err, identity.ErrDeletedName) {
					t.Errorf("%s: %v, want a refusal", id, err)
				}
			}
			for _, id := range ids {
				errReuse = errors.Join(errReuse, create(ctx, s, identity.Key{ID: id, ReuseName: true}))
			}
			return errReuse
		})
	}
	ids = append(ids, "anna", "user/app") // policies do not distinguish a key from a user of the same name
	expectRefusals(original, ids)
	expectRefusals(restored, append(ids, "GKCHILD"))
}
