package object

import (
	"context"
	"errors"
	"slices"

	"granary/core/cluster/feature"
	"granary/core/cluster/quorum"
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
		return s.editor().editVersion(ctx, s.editor().startVersionEdit(ctx, b, k, name), change)
	}

	// Guess the current version from the nearest replica, so that the first round trip need not wait for a
	// quorum read. If that fails, the guess is empty, and the loop reads a quorum.
	guess, _ := s.atLevel(table.Eventual).readMetadata(ctx, b, k, "")

	for {
		var err error
		e := s.editor().startVersionEdit(ctx, b, k, guess.RowVersionID())
		e.onlyCurrent = true
		switch {
		case !guess.Exists():
			err = model.ErrStateChanged
		case asVersion || guess.Versioning != bucket.Unversioned:
			err = s.editor().editVersion(ctx, e, change)
		default:
			err = s.editor().amendUnversioned(ctx, e, change)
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

// featureFormerTags enables model.Version.FormerTags.
const featureFormerTags feature.Feature = 8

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
	} else if err := s.space.CheckRowFits(model.PartitionKeyOf(b.ID)); err != nil {
		return "", err
	}
	err = s.amendMetadata(ctx, b.ID, k, name, b.Versioning != bucket.Unversioned, func(v *model.Version) {
		v.FormerTags = 0
		if b.Replication != nil && s.config.Features.Has(featureFormerTags) {
			v.FormerTags = model.ChecksumTags(TaggingOf(v.Headers))
		}
		v.Headers, v.Cause = WithTagging(v.Headers, tags), cause
		changed = v.S3VersionID()
	})
	return changed, err
}
