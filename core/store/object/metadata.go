package object

import (
	"context"
	"errors"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// amendMetadata changes the metadata of an object, or of one of its versions if name is not empty. The version ID, the
// content and the modification time are preserved. It is a conditional write, so change sees exactly the state
// that it replaces. With asVersion, an object written before versioning was enabled is changed as the null
// version.
//
// Errors: ErrNoSuchKey, ErrNoSuchVersion, ErrBadKey, ErrBadVersion, *DeleteMarkerError, ErrLocked, ErrConflict,
// *quorum.Error.
// Cost: 3 rounds for an object without versions, 4 for a version.
func (s *Store) amendMetadata(ctx context.Context, b bucket.BucketID, k Key, name string, asVersion bool,
	change func(*model.Version)) error {
	if err := CheckKey(k); err != nil {
		return err
	}
	if name != "" {
		return s.editVersion(ctx, s.startVersionEdit(ctx, b, k, name), change)
	}

	// Guess the current version from the nearest replica, so that the first round trip need not wait for a
	// quorum read.
	guess, f, err := s.atLevel(table.Eventual).readRowState(ctx, b, k, "", model.FetchObjectArgs{})
	if err == nil {
		f.Close()
	}

	for {
		e := s.startVersionEdit(ctx, b, k, guess.RowVersionID())
		e.onlyCurrent = true
		switch {
		case !guess.Exists():
			err = model.ErrStateChanged
		case asVersion || guess.Versioning != bucket.Unversioned:
			err = s.editVersion(ctx, e, change)
		default:
			err = s.amendUnversioned(ctx, e, change)
		}

		// After a quorum error the change may still take effect, so it must not be applied to a second
		// version.
		if err == nil || errors.Is(err, quorum.ErrUnavailable) {
			return err
		}

		// Any other error is about the guessed version. It is the request's answer only if the guess was
		// right.
		current, readErr := e.currentRead.Get(ctx)
		switch {
		case readErr != nil:
			return readErr
		case !current.Exists():
			return notFoundError(current, k, "")
		case current.RowVersionID() == e.name && !errors.Is(err, model.ErrStateChanged) &&
			e.result.State != model.StateRemoved:
			return err
		}
		guess = current
	}
}

// amendUnversioned changes the metadata of an unversioned object. It returns ErrStateChanged if the object
// has been deleted or replaced by a version.
func (s *Store) amendUnversioned(ctx context.Context, e *versionEdit, change func(*model.Version)) error {
	if _, err := e.currentRead.Get(ctx); err != nil {
		return err
	}
	_, stored, err := s.updateRowConditionally(ctx, e.bucket, e.key, "", func(v *model.Version) error {
		if v.Versioning != bucket.Unversioned || !v.Exists() || !e.appliesTo(v) {
			return model.ErrStateChanged
		}
		change(v)
		return nil
	}, func(versionWithContent) error { return nil })
	if err != nil {
		return err
	}
	_, err = stored.Get(ctx)
	return quorum.WrapPartialFailure("object "+model.QuoteKey(e.key), err)
}

// updateRowConditionally applies change to the object row, or to the version row if name is not empty, as a conditional
// write. An error from change aborts the write. prepare runs before each proposal with the state being
// replaced. updateRowConditionally returns the new state, or the state that change rejected. For stored, see
// table.Tables.DecideIf.
//
// Errors: ErrBadVersion, ErrConflict, *quorum.Error, and any error from change or prepare.
// Cost: as table.Tables.DecideIf.
func (s *Store) updateRowConditionally(ctx context.Context, b bucket.BucketID, k Key, name string,
	change func(*model.Version) error, prepare func(versionWithContent) error) (_ versionWithContent,
	stored *rt.Future[struct{}], _ error) {
	row, err := model.RowQuery(b, k, name, model.FetchObjectArgs{WithContent: true})
	if err != nil {
		return versionWithContent{}, nil, err
	}

	rowTable, subject := s.rows.Objects, "object "+model.QuoteKey(k)
	if name != "" {
		rowTable, subject = s.rows.Versions, "version of object "+model.QuoteKey(k)
	}

	var found, next, proposed versionWithContent
	var changeErr error
	stored, err = s.tables.DecideIf(ctx, table.ConditionalWrite{Subject: subject, Row: row, ID: model.NewID(s.env),
		Check: func(f *table.FetchResult) error {
			now, _, err := table.DecodeRow(f, rowTable, row.Sort)
			found = (versionWithContent{Version: now.Winner})
			if err == nil {
				found.content, err = s.fetchedContent(f, found.Version)
			}
			if err != nil {
				return err
			}
			next = found
			next.Cause = 0
			changeErr = change(&next.Version)
			if !next.Exists() {
				next.content = nil
			}
			return changeErr
		},
		Build: func(h replica.Head) ([]replica.Row, error) {
			if err := prepare(found); err != nil {
				return nil, err
			}
			proposed = next
			proposed.Amended = h
			row, err := rowTable.EncodeRow(row.Sort, model.ObjectRow{Winner: proposed.Version})
			return append(slices.Clone(proposed.content), row), err
		}})
	switch {
	case err == nil:
		return proposed, stored, nil
	// after ErrUnavailable the write may still be running
	case !errors.Is(err, quorum.ErrUnavailable) && errors.Is(err, changeErr):
		return found, nil, err
	}
	return versionWithContent{}, nil, err
}

// fetchedContent returns the content rows of version v that were fetched along with its row.
func (s *Store) fetchedContent(f *table.FetchResult, v model.Version) (rows []replica.Row, err error) {
	sorts, contents, err := table.DecodeRows(f, s.rows.Contents)
	for i, sort := range sorts {
		if owner, ok := model.OwnerOfSortKey(sort); !ok || !v.HasOwner(owner) {
			continue
		}
		row, err := s.rows.Contents.EncodeRow(sort, contents[i])
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, err
}

// TaggingOf returns the value of HeaderTagging in headers, or "" if the header is absent.
func TaggingOf(headers []Header) string { return model.HeaderValue(headers, HeaderTagging) }

// WithTagging returns a copy of headers with HeaderTagging set to tags, or removed if tags is empty.
func WithTagging(headers []Header, tags string) []Header {
	headers = slices.DeleteFunc(slices.Clone(headers), func(h Header) bool { return h.Name == HeaderTagging })
	if tags != "" {
		headers = append(headers, Header{Name: HeaderTagging, Value: tags})
	}
	return headers
}

// SetTags replaces the tags of an object, or of the version called name if name is not empty. tags has the
// format of HeaderTagging; an empty string removes all tags. It returns the Info.VersionName of the changed
// version.
//
// Errors: ErrNoSuchKey, ErrNoSuchVersion, ErrBadKey, ErrBadVersion, *DeleteMarkerError, ErrLocked,
// ErrConflict, *quorum.Error.
// Cost: 3 round trips for an unversioned object, 4 for a version.
func (s *Store) SetTags(ctx context.Context, b *bucket.Bucket, k Key, name, tags string) (changed string, err error) {
	cause := model.CauseTagging
	if tags == "" {
		cause = model.CauseUntagging
	} else if err := s.checkRowFits(model.PartitionKeyOf(b.ID)); err != nil {
		return "", err
	}
	err = s.amendMetadata(ctx, b.ID, k, name, b.Versioning != bucket.Unversioned, func(v *model.Version) {
		v.Headers, v.Cause = WithTagging(v.Headers, tags), cause
		changed = v.S3VersionID()
	})
	return changed, err
}
