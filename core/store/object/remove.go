package object

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// ErrNoSuchVersion means that a key has no version of that name.
var ErrNoSuchVersion = errors.New("no such version")

// Removal names what Remove deletes: an object, or for good one of its versions.
type Removal struct {
	Key     Key
	Version string // empty: the object
	// Bypass deletes a version although it is retained in governance mode.
	Bypass bool
	// Condition must hold for the current object. It cannot be combined with Version.
	Condition Condition
}

// Removed is what became of a Removal.
type Removed struct {
	// Version is the version that was deleted, or the delete marker that was made. It is empty for an object
	// without versions.
	Version string
	// Marker says that Version is a delete marker.
	Marker bool
	Err    error
}

// removesMax is how many versions are deleted at once.
const removesMax = 64

// Remove deletes up to DeleteMax objects and versions of a bucket. Objects without a condition are deleted
// together in 1 round, even if listed twice; those with a condition, one after another. If the bucket keeps
// versions, each deletion of an object creates a delete marker. A missing object or version is not an error.
//
// Errors: ErrBadKey, ErrBadVersion, ErrLocked, *quorum.Error; with a condition also ErrPrecondition,
// ErrNoSuchKey and ErrConflict.
// Cost of a version: 3 rounds; 4 if it is the current version.
func (s *Store) Remove(ctx context.Context, b *bucket.Bucket, all []Removal) []Removed {
	done := make([]Removed, len(all))
	var objects, versions []int
	for i, r := range all {
		switch done[i].Err = CheckKey(r.Key); {
		case done[i].Err != nil:
		case r.Condition.IsSet() && r.Version != "":
			done[i].Err = fmt.Errorf("%w: a version cannot be deleted conditionally", ErrBadVersion)
		case r.Condition.IsSet():
			done[i] = s.removeIf(ctx, b, r.Key, r.Condition)
		case r.Version == "":
			objects = append(objects, i)
		default:
			versions = append(versions, i)
		}
	}
	if len(objects) > 0 {
		s.mark(ctx, b, all, objects, done)
	}
	s.removeVersions(ctx, b.ID, all, versions, done)
	return done
}

// removeVersions deletes some versions for good. If that includes the present state of a key, the newest of
// the others returns, once all are gone.
func (s *Store) removeVersions(ctx context.Context, b bucket.BucketID, all []Removal, which []int,
	done []Removed) {
	edits := make([]*versionEdit, len(all))
	_ = rt.Each(ctx, s.env, "delete version", removesMax, len(which), func(ctx context.Context, n int) error {
		i := which[n]
		edits[i], done[i] = s.removeVersion(ctx, b, all[i])
		return nil
	})
	var keys []Key
	pending := map[Key][]int{}
	for _, i := range which {
		if k := all[i].Key; edits[i] != nil {
			if pending[k] = append(pending[k], i); len(pending[k]) == 1 {
				keys = append(keys, k)
			}
		}
	}
	// One reconciliation covers all edits of a key that were decided before it.
	failures := make([]error, len(keys))
	_ = rt.Each(ctx, s.env, "restore version", removesMax, len(keys), func(ctx context.Context, n int) error {
		failures[n] = s.applyEdit(ctx, edits[pending[keys[n]][0]])
		return nil
	})
	var applied []*versionEdit
	for n, k := range keys {
		for _, i := range pending[k] {
			if failures[n] != nil {
				done[i].Err = quorum.Incomplete("version of object "+quote(k), failures[n])
			} else {
				applied = append(applied, edits[i])
			}
		}
	}
	if len(applied) > 0 {
		s.clearPendingLater(b, applied)
	}
}

// removeIf deletes an object under a condition.
func (s *Store) removeIf(ctx context.Context, b *bucket.Bucket, k Key, c Condition) (r Removed) {
	var v version
	r.Err = planned(b.Versioning, true, func(as bucket.Versioning) (err error) {
		v, err = s.writeIf(ctx, b.ID, k, c, version{ID: s.newID(), State: marker, Kept: as},
			func(v version) ([]replica.Row, error) { return s.rowsOf(k, v) })
		return err
	})
	return v.deletion(r.Err)
}

// deletion describes a deletion that wrote v.
func (v version) deletion(err error) Removed {
	if err != nil {
		return Removed{Err: err}
	}
	return Removed{Version: v.name(), Marker: v.Kept != bucket.Unversioned}
}

// mark writes the deletions of some objects as one batch.
func (s *Store) mark(ctx context.Context, b *bucket.Bucket, all []Removal, which []int, done []Removed) {
	first := map[Key]int{} // of those that name the same key
	markers := map[Key]version{}
	var keys []Key
	for _, i := range which {
		if k := all[i].Key; markers[k].tried == nil {
			first[k], keys = i, append(keys, k)
			markers[k] = version{ID: s.newID(), State: marker, tried: &restamped{}}
		}
	}
	_ = planned(b.Versioning, false, func(as bucket.Versioning) (refused error) {
		w := table.Write{PK: pkOf(b.ID), Subject: fmt.Sprintf("deletion of %s", quote(keys[0]))}
		if len(keys) > 1 {
			w.Subject = fmt.Sprintf("deletion of %d objects", len(keys))
		}
		for _, k := range keys {
			v := markers[k]
			v.Kept = as
			w.Items = append(w.Items, table.Item{Voted: func(stamp hlc.Stamp) ([]replica.Row, error) {
				return v.tried.rows(s, k, v.at(replica.Head{Stamp: stamp}))
			}})
		}
		var again []Key
		for n, result := range s.tables.Write(ctx, w) {
			k := keys[n]
			v := markers[k].at(replica.Head{Stamp: result.Stamp})
			v.Kept = as
			if done[first[k]].Err != nil { // some replicas refused the last attempt, and others may have it
				result.Err = quorum.Incomplete(w.Subject, result.Err)
			}
			done[first[k]] = v.deletion(result.Err)
			if _, ok := bucket.PlannedAs(result.Err); ok {
				again, refused = append(again, k), result.Err
			}
		}
		if refused != nil {
			keys = again
		}
		return refused
	})
	for _, i := range which {
		done[i] = done[first[all[i].Key]]
	}
}

// removeVersion decides the deletion of a version. It returns the edit that the caller must apply, or nil if
// nothing was deleted.
func (s *Store) removeVersion(ctx context.Context, b bucket.BucketID, r Removal) (*versionEdit, Removed) {
	e := s.newEdit(ctx, b, r.Key, r.Version)
	isMarker := false
	err := s.decideEdit(ctx, e, func(v *version) error {
		isMarker = v.State == marker
		v.State, v.Headers, v.Checksums, v.Lock, v.Bypass = removed, nil, nil, Lock{}, r.Bypass
		return nil
	})
	switch {
	case errors.Is(err, ErrNoSuchVersion):
		return nil, Removed{Version: r.Version}
	case err != nil:
		return nil, Removed{Version: r.Version, Err: err}
	}
	return e, Removed{Version: r.Version, Marker: isMarker}
}
