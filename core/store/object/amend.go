package object

import (
	"context"
	"errors"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// amend changes the metadata of an object, or of one of its versions if name is not empty. The version ID, the
// content and the modification time are preserved. It is a conditional write, so change sees exactly the state
// that it replaces. With asVersion, an object written before versioning was enabled is changed as the null
// version.
//
// Errors: ErrNoSuchKey, ErrNoSuchVersion, ErrBadKey, ErrBadVersion, *DeleteMarker, ErrLocked, ErrConflict,
// *quorum.Error.
// Cost: 2 rounds for an object without versions, 3 for a version.
func (s *Store) amend(ctx context.Context, b bucket.BucketID, k Key, name string, asVersion bool,
	change func(*version)) error {
	if err := CheckKey(k); err != nil {
		return err
	}
	if name != "" {
		return s.editVersion(ctx, s.newEdit(ctx, b, k, name), change)
	}
	// The nearest replica suggests the current version, so that the first round need not wait for a quorum.
	guess, f, err := s.state(table.WithConsistency(ctx, table.Eventual), b, k, "", objectArgs{})
	if err == nil {
		f.Close()
	}
	for {
		e := s.newEdit(ctx, b, k, guess.rowName())
		e.onlyCurrent = true
		switch {
		case !guess.exists():
			err = errPassed
		case asVersion || guess.Kept != bucket.Unversioned:
			err = s.editVersion(ctx, e, change)
		default:
			err = s.amendObject(ctx, e, change)
		}
		if err == nil || errors.Is(err, quorum.ErrUnavailable) {
			return err
		}
		now, failed := e.reading.Get(ctx)
		switch {
		case failed != nil:
			return failed
		case !now.exists():
			return now.missing(k, "")
		case now.rowName() == e.name && !errors.Is(err, errPassed) && e.result.State != removed:
			return err
		}
		guess = now
	}
}

// amendObject is amend for an object that is no version, or errPassed.
func (s *Store) amendObject(ctx context.Context, e *versionEdit, change func(*version)) error {
	if _, err := e.reading.Get(ctx); err != nil {
		return err
	}
	_, err := s.rewrite(ctx, e.bucket, e.key, "", func(v *version) error {
		if v.Kept != bucket.Unversioned || !v.exists() {
			return errPassed
		}
		change(v)
		return nil
	}, func(snapshot) error { return nil })
	return err
}

// rewrite changes the row of an object, or that of a version if name is not empty, unless change returns an
// error. prepare runs before each proposal, with the state that it replaces. rewrite returns the new state,
// or the one that change refused.
//
// Errors: ErrBadVersion, ErrConflict, *quorum.Error, those of change and prepare.
// Cost: as table.WriteIf.
func (s *Store) rewrite(ctx context.Context, b bucket.BucketID, k Key, name string,
	change func(*version) error, prepare func(snapshot) error) (snapshot, error) {
	row, err := rowOf(b, k, name, objectArgs{Data: true})
	if err != nil {
		return snapshot{}, err
	}
	of, subject := s.rows.objects, "object "+quote(k)
	if name != "" {
		of, subject = s.rows.versions, "version of object "+quote(k)
	}
	var found, next, proposed snapshot
	var refused error
	_, err = s.tables.WriteIf(ctx, table.Conditional{Subject: subject, Row: row, ID: s.newID(),
		Judge: func(f *table.Fetched) error {
			now, _, err := table.Joined(f, of, row.Sort)
			if found = (snapshot{version: now.Winner}); err == nil {
				found.content, err = s.contentIn(f, found.version)
			}
			if err != nil {
				return err
			}
			next = found
			if refused = change(&next.version); !next.exists() {
				next.content = nil
			}
			return refused
		},
		Make: func(h replica.Head) ([]replica.Row, error) {
			if err := prepare(found); err != nil {
				return nil, err
			}
			proposed = next
			proposed.Amended = h
			row, err := of.Row(row.Sort, objectRow{Winner: proposed.version})
			return append(slices.Clone(proposed.content), row), err
		}})
	switch {
	case err == nil:
		return proposed, nil
	case !errors.Is(err, quorum.ErrUnavailable) && errors.Is(err, refused): // else the write may still run
		return found, err
	}
	return snapshot{}, err
}

// contentIn returns the rows of a version's content that came with its row.
func (s *Store) contentIn(f *table.Fetched, v version) (rows []replica.Row, err error) {
	sorts, contents, err := table.JoinedAll(f, s.rows.contents)
	for i, sort := range sorts {
		if owner, ok := ownerOf(sort); !ok || !v.names(owner) {
			continue
		}
		row, err := s.rows.contents.Row(sort, contents[i])
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, err
}

// HeaderTagging names the stored header that has the tags of an object, as "key=value&…" in URL encoding.
const HeaderTagging = "X-Amz-Tagging"

// TaggingOf returns the value of HeaderTagging among stored headers, "" if there is none.
func TaggingOf(headers []Header) string {
	for i := range headers {
		if headers[i].Name == HeaderTagging {
			return headers[i].Value
		}
	}
	return ""
}

// WithTagging returns headers with this HeaderTagging instead of theirs; without one if tags is empty.
func WithTagging(headers []Header, tags string) []Header {
	headers = slices.DeleteFunc(slices.Clone(headers), func(h Header) bool { return h.Name == HeaderTagging })
	if tags != "" {
		headers = append(headers, Header{HeaderTagging, tags})
	}
	return headers
}

// SetTags replaces the tags of an object, or of one of its versions if name is not empty. They have the form
// of HeaderTagging; empty removes them.
//
// Errors and cost: as amend.
func (s *Store) SetTags(ctx context.Context, b *bucket.Bucket, k Key, name, tags string) error {
	versioned := b.Versioning != bucket.Unversioned
	return s.amend(ctx, b.ID, k, name, versioned, func(v *version) { v.Headers = WithTagging(v.Headers, tags) })
}
