package object

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"

	"granary/core/store/block"
	"granary/core/store/block/transfer"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// isWinnerOf reports whether the object's version is still the newest in a read. Otherwise the later replies lack its
// content because it has been overwritten.
func (o *Object) isWinnerOf(f *table.FetchResult, opts GetOptions) bool {
	rowTable := o.s.rows.objects
	if opts.Version != "" {
		rowTable = o.s.rows.versions
	}
	_, rows, err := table.DecodeRows(f, rowTable)
	return err == nil && len(rows) == 1 && rows[0].Winner.ID == o.version.ID && rows[0].Winner.exists()
}

// readBlock reads a block. It fails with block.ErrLost if the block exists nowhere, so that the client is not told to
// retry.
func (s *Store) readBlock(ctx context.Context, h block.Hash, size int64, opts transfer.ReadOptions) (*block.Buffer,
	error) {
	buf, err := s.blocks.Fetcher.Read(ctx, h, size, opts)
	missing := errors.Is(err, block.ErrNotFound) || errors.Is(err, block.ErrCorrupt) ||
		errors.Is(err, block.ErrTooFewFragments)
	if missing && s.isBlockLost != nil && s.isBlockLost(ctx, h) {
		err = fmt.Errorf("block %v: %w", h, block.ErrLost)
	}
	return buf, err
}

// onRowLoss runs after an object row or a version row was removed because no replica can read it. The object row of a
// versioned key is a copy of its newest version row, so either one can be rebuilt from the other.
func (r *Tables) onRowLoss(tx *replica.Tx, k Key) error {
	if err := r.markKeyContentAsGarbage(tx, []byte(k)); err != nil {
		return err
	}
	object, found, err := r.objects.Get(&tx.Reader, []byte(k))
	if err != nil {
		return err
	}
	if found {
		v := object.Winner
		sort := v.sortKey(k)
		if !v.isListable() || v.Versioning == bucket.Unversioned ||
			r.versions.HasRowInRange(&tx.Reader, sort, append(slices.Clip(sort), 0)) {
			return nil
		}
		return r.versions.Merge(tx, sort, objectRow{Winner: v})
	}

	// If this replica has missed a newer version, the merge hooks and anti-entropy correct the row.
	newest, err := r.nextLiveVersion(&tx.Reader, nullSortKey(k))
	if err != nil {
		return err
	}
	null, _, err := r.versions.Get(&tx.Reader, nullSortKey(k))
	if null.Winner.isListable() && (!newest.isListable() || null.Winner.newerThan(newest)) {
		newest = null.Winner
	}
	if err != nil || !newest.isListable() {
		return err
	}
	newest.Pending = false
	return r.objects.Merge(tx, []byte(k), objectRow{Winner: newest})
}

// removeLostVersions repeats the deletions of versions that have failed on a lost row, after discarding that row.
func (s *Store) removeLostVersions(ctx context.Context, b *bucket.Bucket, removals []RemoveRequest, indexes []int,
	results []RemoveResult) {
	var again []int
	for _, i := range indexes {
		if !errors.Is(results[i].Err, replica.ErrLost) {
			continue
		}
		if results[i].Err = s.discardLostRows(ctx, b, removals[i]); results[i].Err == nil {
			again = append(again, i)
		}
	}
	if len(again) > 0 {
		s.removeVersions(ctx, b.ID, removals, again, results)
	}
}

// discardLostRows discards the lost rows that prevent the deletion of a version: its own row, and the object row.
//
// Errors: ErrLocked; errors of the replicas.
func (s *Store) discardLostRows(ctx context.Context, b *bucket.Bucket, r RemoveRequest) error {
	if b.ObjectLock != nil {
		if _, err := s.Head(ctx, b.ID, r.Key, r.Version); errors.Is(err, replica.ErrLost) {
			return fmt.Errorf("version %s of object %s: %w: its lock is lost, so only an operator can remove it, with "+
				"granary lost discard", r.Version, quoteKey(r.Key), ErrLocked)
		}
	}
	row, err := rowQuery(b.ID, r.Key, r.Version, fetchObjectArgs{})
	if err == nil {
		err = s.tables.DiscardLostRow(ctx, row)
	}
	if err != nil {
		return err
	}

	// The object row is rebuilt from the newest version. If that is another lost one, both stay as they are.
	if _, err := s.findNextVersion(ctx, b.ID, r.Key, nullSortKey(r.Key)); err != nil {
		return nil
	}
	return s.tables.DiscardLostRow(ctx, replica.RowQuery{Table: replica.Object, PK: row.PK, Sort: []byte(r.Key)})
}

// RowSubject identifies the object, version or multipart upload that a row belongs to.
type RowSubject struct {
	Bucket  bucket.BucketID
	Key     Key
	Version string // empty for the current object of a key, and for an upload
	Upload  bool
}

// SubjectOfRow identifies the subject of a local object, version, upload or content row, without reading that row. ok
// is false for content whose subject is deleted or unreadable, and for the rows of other tables.
func (s *Store) SubjectOfRow(id replica.TableID, at replica.Address) (subject RowSubject, ok bool, err error) {
	switch id {
	case replica.Object:
		return RowSubject{Bucket: bucketOf(at.PK), Key: Key(at.Sort)}, true, nil
	case replica.Version:
		return RowSubject{Bucket: bucketOf(at.PK), Key: objectKeyOf(at.Sort), Version: versionIDOf(at.Sort)}, true, nil
	case replica.Upload:
		return RowSubject{Bucket: bucketOf(at.PK), Key: objectKeyOf(at.Sort), Upload: true}, true, nil
	case replica.Content:
		var owners [][]byte
		err = s.tables.ViewLocal(at.PK, func(r *replica.Reader) (err error) {
			owners, err = s.rows.findContentParents(r, at)
			return err
		})
		if len(owners) == 0 && (err == nil || errors.Is(err, replica.ErrUnreadable)) {
			return subject, false, nil
		}
		if err != nil {
			return subject, false, err
		}
		owner, at, err := s.tables.Registry().ParseKey(owners[0])
		if err != nil {
			return subject, false, err
		}
		id, _, _ = owner.Describe()
		return s.SubjectOfRow(id, at)
	}
	return subject, false, nil
}

// versionIDOf is the inverse of versionSortKey.
func versionIDOf(sort []byte) string {
	suffix := sortKeySuffix(sort)
	if len(suffix) != 1+len(versionOrder{}) {
		return NullVersion
	}
	order := versionOrder(suffix[1:])
	for i := range order {
		order[i] ^= 0xff
	}
	if [ballotOrderLen]byte(order[ballotOrderLen:]) == [ballotOrderLen]byte{} {
		return base64.RawURLEncoding.EncodeToString(order[:ballotOrderLen])
	}
	return base64.RawURLEncoding.EncodeToString(order[:])
}
