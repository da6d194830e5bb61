// Package trash lists, restores and empties the trash of a place. An operator's purge treats the old versions of any
// bucket as such a trash.
//
// The trash has no storage of its own: it consists of the bucket's noncurrent versions. Package bucket refuses the
// requests that would remove them, package lifecycle expires them, and package object keeps renames out of the trash.
// This package does not authorize anything.
//
// This package is not public API, and may change at any time.
package trash

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/model"
)

const (
	// listPagesMax is the number of pages of versions that one call of List scans to find a file.
	listPagesMax = 10
	// emptyPageSize is the number of versions that one call of Empty examines.
	emptyPageSize = 200
	// markersMax is the number of delete markers that Restore removes from one key. Beyond it, a copy is cheaper.
	markersMax = 100
	// concurrency is the number of keys whose delete markers Empty removes at a time.
	concurrency = 16
)

var (
	// ErrBadCursor means that a cursor is not the result of an earlier call.
	ErrBadCursor = errors.New("invalid cursor")
	// ErrOtherDeletion means that undoing a deletion would not bring the file back, because it was deleted twice.
	ErrOtherDeletion = errors.New("another deletion also hides the file")
)

// Mover restores versions that were replaced. object.Copier implements it.
type Mover interface {
	// MoveToFront makes a noncurrent version current.
	MoveToFront(ctx context.Context, b *bucket.Bucket, k object.Key, version string, replace bool) error
}

// Trash is the trash of one place. It is safe for concurrent use.
type Trash struct {
	Env     rt.Env
	Objects *object.Store
	Mover   Mover
	Bucket  *bucket.Bucket
}

// File is a version in the trash.
type File struct {
	object.VersionEntry
	// Since is the time at which the version was deleted or replaced.
	Since time.Time
	// Deleted is set for the last version of a deleted file. All other versions were replaced.
	Deleted bool
}

// cursor is the position of a scan, with the facts about the previous version that the next one depends on.
type cursor struct {
	KeyMarker, VersionMarker []byte

	Key         []byte
	Written     time.Time
	OnlyMarkers bool // the key's versions so far are all delete markers
	Renamed     bool
}

// scanPage returns the versions on the page that starts at from, and the start of the next page or "". Since is zero
// for the current versions.
func (t Trash) scanPage(ctx context.Context, prefix, from string, size int) (all []File, next string, err error) {
	var c cursor
	raw, err := base64.RawURLEncoding.DecodeString(from)
	if from != "" && (err != nil || json.Unmarshal(raw, &c) != nil) {
		return nil, "", ErrBadCursor
	}
	page, err := t.Objects.Lister().ListVersions(ctx, t.Bucket.ID, object.VersionsQuery{
		Prefix:        prefix,
		Max:           size,
		KeyMarker:     string(c.KeyMarker),
		VersionMarker: string(c.VersionMarker),
	})
	if errors.Is(err, object.ErrBadVersion) {
		return nil, "", ErrBadCursor
	} else if err != nil {
		return nil, "", err
	}

	for _, v := range page.Versions {
		f := File{VersionEntry: v}
		if v.Latest || string(v.Key) != string(c.Key) {
			c.OnlyMarkers = true
		} else {
			f.Since, f.Deleted = c.Written, c.OnlyMarkers && !c.Renamed
		}
		c.Key, c.Written = []byte(v.Key), v.FirstWritten
		c.OnlyMarkers, c.Renamed = c.OnlyMarkers && v.Marker, v.Renamed
		all = append(all, f)
	}
	if !page.Truncated {
		return all, "", nil
	}
	c.KeyMarker, c.VersionMarker = []byte(page.NextKey), []byte(page.NextVersion)
	raw, err = json.Marshal(c)
	return all, base64.RawURLEncoding.EncodeToString(raw), err
}

// List returns a page of the files in the trash whose keys start with prefix, ordered by key and then newest first.
// from is "" for the first page, and next is "" after the last. A page may be empty although more follow.
//
// Errors: ErrBadCursor, *quorum.Error. Cost: all pages together list every version of the place.
func (t Trash) List(ctx context.Context, prefix, from string) (files []File, next string, err error) {
	for range listPagesMax {
		files, from, err = t.scanPage(ctx, prefix, from, t.Env.BatchLimit("trash: versions per page", object.PageMax))
		files = slices.DeleteFunc(files, func(f File) bool { return f.Marker || f.Since.IsZero() })
		if err != nil || from == "" || len(files) > 0 {
			break
		}
	}
	return files, from, err
}

// Restore makes a version current again, without adding to the usage of the place. If another file has its key, and
// replace is set, that file goes to the trash. Restoring the current version does nothing.
//
// Errors: object.ErrPrecondition if replace would be needed; object.ErrNoSuchVersion; those of
// object.Copier.MoveToFront for a version that was replaced.
func (t Trash) Restore(ctx context.Context, k object.Key, version string, replace bool) error {
	if err := object.CheckKey(k); err != nil {
		return err
	}
	if version == "" {
		return object.ErrBadVersion
	}
	page, err := t.Objects.Lister().ListVersions(ctx, t.Bucket.ID,
		object.VersionsQuery{Prefix: string(k), ExactKey: true, Max: t.Env.BatchLimit("trash: markers", markersMax)})
	if err != nil {
		return err
	}
	i := slices.IndexFunc(page.Versions, func(v object.VersionEntry) bool { return !v.Marker })
	if i < 0 || page.Versions[i].Version != version {
		return t.Mover.MoveToFront(ctx, t.Bucket, k, version, replace)
	}
	return t.uncoverVersion(ctx, page.Versions[i], page.Versions[:i])
}

// uncoverVersion removes the delete markers that hide a version. That destroys and hides nothing, whatever is written
// meanwhile, and keeps the version's date, ID and lock.
func (t Trash) uncoverVersion(ctx context.Context, v object.VersionEntry, markers []object.VersionEntry) (err error) {
	var removals []object.RemoveRequest
	for _, m := range markers {
		removals = append(removals, object.RemoveRequest{Key: m.Key, Version: m.Version})
	}
	for _, result := range t.Objects.Remove(ctx, t.Bucket, removals) {
		err = cmp.Or(err, result.Err)
	}
	if err == nil { // the version may have expired or been emptied since the listing
		_, err = t.Objects.Head(ctx, t.Bucket.ID, v.Key, v.Version)
	}
	return err
}

// UndoDeletion removes the delete marker that a deletion has added, if that brings the file back. It changes nothing
// else, and succeeds if the file is already back.
//
// Errors: object.ErrPrecondition if a newer file has the key; ErrOtherDeletion; object.ErrNoSuchVersion if the file
// has left the trash; object.ErrBadVersion; *quorum.Error.
func (t Trash) UndoDeletion(ctx context.Context, k object.Key, marker string) error {
	rank := object.VersionRank(marker)
	if err := object.CheckKey(k); err != nil {
		return err
	}
	if rank == "" {
		return object.ErrBadVersion
	}
	var newest []object.VersionEntry
	q := object.VersionsQuery{Prefix: string(k), ExactKey: true, Max: 2}
	for more := true; more && len(newest) < 2; {
		page, err := t.Objects.Lister().ListVersions(ctx, t.Bucket.ID, q)
		if err != nil {
			return err
		}
		newest, more = append(newest, page.Versions...), page.Truncated
		q.KeyMarker, q.VersionMarker = page.NextKey, page.NextVersion
	}

	exists := len(newest) > 0 && !newest[0].Marker
	switch {
	case exists && object.VersionRank(newest[0].Version) < rank:
		return nil
	case exists:
		return object.ErrPrecondition
	case len(newest) < 2:
		return object.ErrNoSuchVersion
	case newest[0].Version != marker, newest[1].Marker:
		return ErrOtherDeletion
	}
	return t.uncoverVersion(ctx, newest[1], newest[:1])
}

// Emptied is the result of one call of Empty or Delete.
type Emptied struct {
	Files, Bytes int64
	// Kept is the number of files that object lock protects, or that the caller may not delete.
	Kept int64
	// Next continues the work. It is empty at the end.
	Next string
}

// Empty permanently deletes those files on one page that entered the trash no later than before, and for which
// allowed returns true. It also removes the delete markers that hide nothing. from is "" for the first page.
//
// Errors: ErrBadCursor; that of allowed; *quorum.Error, after which the result counts the deletions that are known to
// have succeeded.
func (t Trash) Empty(ctx context.Context, before time.Time, from string,
	allowed func(ctx context.Context, k object.Key, version string) (bool, error)) (Emptied, error) {
	all, next, err := t.scanPage(ctx, "", from, t.Env.BatchLimit("trash: versions per purge", emptyPageSize))
	if err != nil {
		return Emptied{}, err
	}

	// The whole page is authorized first, so that an error of allowed deletes nothing.
	out := Emptied{Next: next}
	var due []File
	var removals []object.RemoveRequest
	var keys []object.Key // that may be left with only a delete marker
	for _, f := range all {
		isCurrentFile := f.Since.IsZero() && !f.Marker
		if f.Since.After(before) || isCurrentFile {
			continue
		}
		switch ok, err := allowed(ctx, f.Key, f.Version); {
		case err != nil:
			return Emptied{}, err
		case !ok:
			out.Kept += countFile(f)
		case f.Since.IsZero(): // a current delete marker
			keys = append(keys, f.Key)
		default:
			due = append(due, f)
			removals = append(removals, object.NoncurrentRemoval(f.Key, f.Version))
			if f.Key == all[0].Key { // its current version may be on an earlier page
				keys = append(keys, f.Key)
			}
		}
	}

	// Someone may have restored a file since the listing, so each removal applies only if its version is still
	// noncurrent.
	if err := t.removeFiles(ctx, due, removals, &out); err != nil {
		return out, err
	}

	// Current delete markers go last, and only after a new listing of their key. Removing one that still hides
	// a version would bring the deleted file back. An interruption here leaves only markers, for the next time.
	keys = slices.Compact(keys)
	return out, rt.Each(ctx, t.Env, "remove delete marker", concurrency, len(keys),
		func(ctx context.Context, i int) error { return t.removeLoneMarker(ctx, keys[i]) })
}

// DeleteCurrent permanently deletes those current files on one page that were written no later than before. It is meant
// for a bucket that is about to be deleted, and must follow Empty, because older versions would become current.
// A file without a version ID is also deleted if it is overwritten after the listing. A conditional deletion would
// prevent that, but costs several round trips for each file instead of one for the page.
//
// Errors: the same as Empty.
func (t Trash) DeleteCurrent(ctx context.Context, before time.Time, from string) (Emptied, error) {
	all, next, err := t.scanPage(ctx, "", from, t.Env.BatchLimit("trash: versions per purge", emptyPageSize))
	if err != nil {
		return Emptied{}, err
	}

	due := slices.DeleteFunc(all, func(f File) bool { return !f.Latest || f.Marker || f.Written.After(before) })
	removals := make([]object.RemoveRequest, len(due))
	for i, f := range due {
		removals[i].Key = f.Key
		if t.Bucket.Versioning != bucket.Unversioned {
			removals[i].Version = f.Version
		}
	}
	out := Emptied{Next: next}
	err = t.removeFiles(ctx, due, removals, &out)
	return out, err
}

// removeFiles performs one removal for each file, and adds the outcomes to out.
func (t Trash) removeFiles(ctx context.Context, files []File, removals []object.RemoveRequest,
	out *Emptied) (err error) {
	for i, result := range t.Objects.Remove(ctx, t.Bucket, removals) {
		switch {
		case result.Err == nil:
			out.Files += countFile(files[i])
			out.Bytes += files[i].Size
		case errors.Is(result.Err, object.ErrLocked):
			out.Kept++
		case !errors.Is(result.Err, model.ErrStateChanged): // otherwise it has just been restored
			err = cmp.Or(err, result.Err)
		}
	}
	return err
}

// Delete permanently deletes one file in the trash, and the key's delete marker if that then hides nothing. The result
// is zero if the version is not in the trash: it may be current, a delete marker, or already deleted.
//
// Errors: object.ErrBadKey, object.ErrBadVersion, *quorum.Error.
func (t Trash) Delete(ctx context.Context, k object.Key, version string) (Emptied, error) {
	if version == "" { // it would address the current file
		return Emptied{}, object.ErrBadVersion
	}
	info, err := t.Objects.Head(ctx, t.Bucket.ID, k, version)
	if err == nil {
		err = t.Objects.Remove(ctx, t.Bucket, []object.RemoveRequest{object.NoncurrentRemoval(k, version)})[0].Err
	}
	switch {
	case errors.Is(err, object.ErrLocked):
		return Emptied{Kept: 1}, nil
	case errors.Is(err, object.ErrNoSuchVersion), errors.Is(err, object.ErrDeleteMarker),
		errors.Is(err, model.ErrStateChanged):
		return Emptied{}, nil
	case err != nil:
		return Emptied{}, err
	}
	return Emptied{Files: 1, Bytes: info.Size}, t.removeLoneMarker(ctx, k)
}

// countFile returns 1 for a file, and 0 for a delete marker.
func countFile(f File) int64 {
	if f.Marker {
		return 0
	}
	return 1
}

// removeLoneMarker removes a key's delete marker if the key has no other version.
func (t Trash) removeLoneMarker(ctx context.Context, k object.Key) error {
	page, err := t.Objects.Lister().ListVersions(ctx, t.Bucket.ID,
		object.VersionsQuery{Prefix: string(k), ExactKey: true, Max: 2})
	if err != nil {
		return err
	}
	if page.Truncated || len(page.Versions) != 1 || !page.Versions[0].Marker {
		return nil
	}
	return t.Objects.Remove(ctx, t.Bucket, []object.RemoveRequest{{Key: k, Version: page.Versions[0].Version}})[0].Err
}
