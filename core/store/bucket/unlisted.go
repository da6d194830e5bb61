package bucket

import (
	"context"
	"crypto/sha256"
	"fmt"

	"granary/core/store/internal/global"
	"granary/core/store/table"
)

// unlistedPrefix returns the prefix of the replicated files that hold a bucket's unlisted keys. Each file is
// named after the digest of its key, since a key may be as long as a whole file name.
func unlistedPrefix(b BucketID) string { return fmt.Sprintf("unlisted/%x/", b[:]) }

func unlistedFileName(b BucketID, key string) string {
	return fmt.Sprintf("%s%x", unlistedPrefix(b), sha256.Sum256([]byte(key)))
}

// RecordUnlistedKey durably records that the bucket's import source has an object that its listings omit, so
// that the import copies it. Cost: two round trips, or none if this node already has the record.
//
// Errors: *quorum.Error.
func (s *Store) RecordUnlistedKey(ctx context.Context, b BucketID, key string) error {
	name := unlistedFileName(b, key)
	data, err := s.cluster.LocalFile(name)
	if err != nil {
		return err
	}
	if data != nil {
		return nil
	}
	return s.cluster.WriteFile(ctx, name, []byte(key))
}

// RecordUnlistedKey fails with table.ErrOffline unless this node already has the record.
func (o *OfflineRead) RecordUnlistedKey(b BucketID, key string) error {
	data, err := o.s.cluster.LocalFile(unlistedFileName(b, key))
	if err != nil {
		return err
	}
	if data != nil {
		return nil
	}
	return fmt.Errorf("record unlisted key %.80q: %w", key, table.ErrOffline)
}

// UnlistedKeys returns the keys that RecordUnlistedKey has recorded for a bucket, in no particular order. It
// reads this node's copy, which may lack the records of the last table.LeaseDuration.
//
// Errors: quorum.ErrUnavailable.
func (s *Store) UnlistedKeys(ctx context.Context, b BucketID) (keys []string, err error) {
	if err := s.tables.AwaitLease(ctx); err != nil {
		return nil, err
	}
	err = global.ScanLocal(s.global, s.rows.files, unlistedPrefix(b), func(_ string, row fileRow) {
		if row.State.Value.Live {
			keys = append(keys, string(row.State.Value.Data))
		}
	})
	return keys, err
}

// deleteUnlistedKeys deletes a bucket's records. After an error, calling it again deletes the rest.
func (s *Store) deleteUnlistedKeys(ctx context.Context, b BucketID) error {
	names, err := s.cluster.ListFiles(unlistedPrefix(b))
	for i := 0; i < len(names) && err == nil; i++ {
		err = s.cluster.WriteFile(ctx, names[i], nil)
	}
	return err
}
