package object

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// The object row of a key holds its current version. A versioned bucket also has a version row for each
// version, and the object row is a copy of the newest one. There are two kinds of deletion:
//
//   - Deleting an object writes a newer state over it: a tombstone in an unversioned bucket, and otherwise a
//     delete marker, which is a version of its own.
//   - Deleting a version takes three steps. A conditional write of the version row decides the deletion and
//     marks it as pending. The object row is then reconciled, that is, set to the newest remaining version.
//     Finally the mark is cleared. After a crash, readers and a background job finish any deletion that still
//     has the mark.

// RemoveRequest identifies an object to delete, or a version to delete permanently, in a call of Store.Remove.
type RemoveRequest struct {
	Key     Key
	Version string // version ID; empty to delete the current object
	// Bypass overrides a retention in governance mode.
	Bypass bool
	// Condition must hold for the current object. It cannot be combined with Version.
	Condition Condition
	// Modified is the modification date of a new delete marker, as in WriteOptions.
	Modified int64

	cause Cause // reported for a conditional deletion or the deletion of a version
	// The deletion of a version fails with ErrStateChanged if expectedHead is neither zero nor the head of its row,
	// or if onlyNoncurrent is set and the key's current version is not newer.
	expectedHead   replica.Head
	onlyNoncurrent bool
	// onlyDuplicateOf, if not nil, makes it fail likewise unless the row holds this version with the same metadata.
	onlyDuplicateOf *model.Version
	renamed         bool // see model.Version.Renamed
}

// NoncurrentRemoval returns a request to delete a version permanently, which fails with model.ErrStateChanged if it
// is the key's current version.
func NoncurrentRemoval(k Key, version string) RemoveRequest {
	return RemoveRequest{Key: k, Version: version, onlyNoncurrent: true}
}

// RemoveResult is the outcome of one RemoveRequest.
type RemoveResult struct {
	// Version is the ID of the deleted version or of the new delete marker. It is empty in an unversioned
	// bucket.
	Version string
	// Marker is true if Version identifies a delete marker.
	Marker bool
	Err    error
}

// versionDeletesMax is the number of versions deleted concurrently, except in the wide waves of removeVersions.
const versionDeletesMax = 64

// Remove deletes up to DeleteMax objects and versions of a bucket. Objects without a condition are deleted
// together in 1 round, even if listed twice; those with a condition, one after another. If the bucket keeps
// versions, each deletion of an object creates a delete marker. A version that is listed twice is deleted once. A
// missing object or version is not an error, except that a full store refuses its marker with replica.ErrFull.
//
// Errors: ErrBadKey, ErrBadVersion, ErrLocked, *quorum.Error; with a condition also ErrPrecondition,
// ErrNoSuchKey and ErrConflict.
// Cost of a version, or of a wave of versions: 3 rounds; up to 7 with a current version.
func (s *Store) Remove(ctx context.Context, b *bucket.Bucket, removals []RemoveRequest) []RemoveResult {
	results := make([]RemoveResult, len(removals))
	var objects, versions []int
	for i, r := range removals {
		switch results[i].Err = CheckKey(r.Key); {
		case results[i].Err != nil:
		case r.Condition.IsSet() && r.Version != "":
			results[i].Err = fmt.Errorf("%w: a version cannot be deleted conditionally", ErrBadVersion)
		case r.Condition.IsSet():
			results[i] = s.removeIf(ctx, b, r)
		case r.Version == "":
			objects = append(objects, i)
		default:
			versions = append(versions, i)
		}
	}

	if b.Versioning == bucket.Unversioned {
		objects = s.selectNeededDeletions(ctx, b.ID, removals, objects, results)
	} else {
		objects = s.selectAdmittedMarkers(ctx, b.ID, removals, objects, results)
	}
	if len(objects) > 0 {
		s.writeDeletions(ctx, b, removals, objects, results)
	}

	s.removeDistinctVersions(ctx, b, removals, versions, results)
	return results
}

// removeDistinctVersions deletes each of the selected versions once, and gives its outcome to all removals that name
// it. Their conditional writes would otherwise compete for the row, and leave the outcome of some unknown.
func (s *Store) removeDistinctVersions(ctx context.Context, b *bucket.Bucket, removals []RemoveRequest, indexes []int,
	results []RemoveResult) {
	type target struct {
		key     Key
		version string
		bypass  bool
	}
	targetOf := func(i int) target { return target{removals[i].Key, removals[i].Version, removals[i].Bypass} }

	first := map[target]int{}
	var distinct []int
	for _, i := range indexes {
		if _, isRepeated := first[targetOf(i)]; !isRepeated {
			first[targetOf(i)] = i
			distinct = append(distinct, i)
		}
	}
	s.removeVersions(ctx, b.ID, removals, distinct, results)
	s.removeLostVersions(ctx, b, removals, distinct, results)
	for _, i := range indexes {
		results[i] = results[first[targetOf(i)]]
	}
}

// selectNeededDeletions returns those of the selected objects that need a tombstone. If that cannot be determined,
// it records the error in their results and returns none.
func (s *Store) selectNeededDeletions(ctx context.Context, b bucket.BucketID, removals []RemoveRequest, indexes []int,
	results []RemoveResult) (needed []int) {
	var err error
	deletions := make([]table.Deletion, len(indexes))
	for n := 0; n < len(indexes) && err == nil; n++ {
		k := removals[indexes[n]].Key
		deletions[n].Bytes = EstimateQuotaBytes(k, nil)
		deletions[n].Row, err = model.RowQuery(b, k, "", model.FetchObjectArgs{})
	}

	var needless []bool
	if err == nil {
		needless, err = s.tables.FindNeedlessDeletions(ctx, deletions)
	}

	for n, i := range indexes {
		results[i].Err = err
		if err == nil && !needless[n] {
			needed = append(needed, i)
		}
	}
	return needed
}

// selectAdmittedMarkers returns those of the selected objects that may get a delete marker, and records an error in the
// results of the others. A full store admits a marker only for an existing object, which bounds their number.
func (s *Store) selectAdmittedMarkers(ctx context.Context, b bucket.BucketID, removals []RemoveRequest, indexes []int,
	results []RemoveResult) []int {
	full := s.space.CheckRowFits(model.PartitionKeyOf(b))
	if full == nil {
		return indexes
	}
	_ = s.tables.Store.Pacer().Each(ctx, "look up deleted key", versionDeletesMax, len(indexes),
		func(ctx context.Context, n int) error {
			_, err := s.atLevel(table.ReadAfterWrite).Head(ctx, b, removals[indexes[n]].Key, "")
			if errors.Is(err, ErrNoSuchKey) {
				err = full
			}
			results[indexes[n]].Err = err
			return nil
		})
	return slices.DeleteFunc(indexes, func(i int) bool { return results[i].Err != nil })
}

// removeVersionWave is removeVersions for one wave, of which up to width versions are deleted concurrently. If a key's
// current version is among them, its newest remaining version becomes current after all deletions are decided.
func (s *Store) removeVersionWave(ctx context.Context, pacer replica.Pacer, width int, b bucket.BucketID,
	removals []RemoveRequest, indexes []int, results []RemoveResult) {
	edits := make([]*versionEdit, len(removals))

	// The edits of a key share one read of its object row. They start concurrently, hence the lock.
	lock := s.env.NewLock()
	currentReads := map[Key]*rt.Future[model.Version]{}
	startEdit := func(r RemoveRequest) *versionEdit {
		lock.Lock()
		defer lock.Unlock()
		if currentReads[r.Key] == nil {
			currentReads[r.Key] = s.editor().startCurrentRead(ctx, b, r.Key)
		}
		return &versionEdit{
			bucket:         b,
			key:            r.Key,
			name:           r.Version,
			onlyNoncurrent: r.onlyNoncurrent,
			currentRead:    currentReads[r.Key],
		}
	}

	// All deletions are decided before any object row changes. A refusal, for example because of a lock, then
	// leaves the object as it was, and no version is made current that this same wave is about to delete.
	_ = pacer.Each(ctx, "delete version", width, len(indexes), func(ctx context.Context, n int) error {
		i := indexes[n]
		edits[i], results[i] = s.removeVersion(ctx, startEdit(removals[i]), removals[i])
		return nil
	})

	// Only the decided deletions need the other steps. The slice gives their keys a deterministic order.
	var keys []Key
	pending := map[Key][]int{}
	for _, i := range indexes {
		if edits[i] != nil {
			k := removals[i].Key
			pending[k] = append(pending[k], i)
			if len(pending[k]) == 1 {
				keys = append(keys, k)
			}
		}
	}

	// Reads by key use only the object row, so it must be correct before a deletion is acknowledged. One
	// reconciliation covers all edits of a key that were decided before it.
	failures := make([]error, len(keys))
	_ = pacer.Each(ctx, "restore version", width, len(keys), func(ctx context.Context, n int) error {
		var decided []*versionEdit
		for _, i := range pending[keys[n]] {
			decided = append(decided, edits[i])
		}
		failures[n] = s.editor().completeEdits(ctx, decided...)
		return nil
	})

	// A deletion stays pending unless its object row is up to date. Without the mark it counts as a
	// tombstone, and could be purged while the object row still holds the deleted version. Others will finish
	// such a deletion, so its outcome is reported as unknown.
	var applied []*versionEdit
	for n, k := range keys {
		for _, i := range pending[k] {
			if failures[n] != nil {
				results[i].Err = quorum.WrapPartialFailure("version of object "+model.QuoteKey(k), failures[n])
			} else {
				applied = append(applied, edits[i])
			}
		}
	}

	// The client need not wait for this step, since a leftover mark only causes another reconciliation.
	if len(applied) > 0 {
		s.editor().clearPendingLater(b, applied)
	}
}

// removeIf deletes an object if it satisfies the request's condition.
func (s *Store) removeIf(ctx context.Context, b *bucket.Bucket, q RemoveRequest) (r RemoveResult) {
	var v model.Version
	r.Err = s.retryOnVersioningChange(ctx, b.ID, b.Versioning, true, func(versioning bucket.Versioning) (err error) {
		v, err = s.writeIf(ctx, b.ID, q.Key, q.Condition,
			model.Version{
				ID:         model.NewID(s.env),
				State:      model.StateMarker,
				Versioning: versioning,
				Cause:      q.cause,
				Modified:   s.chooseExplicitDate(q.Modified),
				Renamed:    q.renamed,
			},
			nil, func(v model.Version) ([]replica.Row, error) { return s.rows.BuildRows(q.Key, v) })
		return err
	})
	return removeResultOf(v, r.Err)
}

// removeResultOf returns the result of a deletion that wrote the tombstone or delete marker v.
func removeResultOf(v model.Version, err error) RemoveResult {
	if err != nil {
		return RemoveResult{Err: err}
	}
	return RemoveResult{Version: v.S3VersionID(), Marker: v.Versioning != bucket.Unversioned}
}

// writeDeletions writes tombstones or delete markers in one batch, for the objects that removals names at the
// given indexes. It stores the outcomes at the same indexes of results.
func (s *Store) writeDeletions(ctx context.Context, b *bucket.Bucket, removals []RemoveRequest, indexes []int,
	results []RemoveResult) {
	// A key that is listed twice gets a single marker. The markers are created outside the retries, so that
	// all attempts share an ID and a StampHistory. That history lets a later attempt withdraw the version
	// rows of earlier ones, which would otherwise be listed as additional markers.
	first := map[Key]int{} // index of the first removal of each key
	markers := map[Key]model.Version{}
	var keys []Key
	for _, i := range indexes {
		if k := removals[i].Key; markers[k].StampHistory == nil {
			first[k] = i
			keys = append(keys, k)
			markers[k] = model.Version{
				ID:           model.NewID(s.env),
				State:        model.StateMarker,
				Modified:     s.chooseExplicitDate(removals[i].Modified),
				StampHistory: &model.AttemptStamps{},
			}
		}
	}

	// This node's copy of the versioning state may be out of date. Replicas then refuse the write, and the
	// function runs again with the state that a quorum has. Its error only asks for that retry, since each
	// key has its own result.
	_ = s.retryOnVersioningChange(ctx, b.ID, b.Versioning, false, func(versioning bucket.Versioning) (refused error) {
		w := table.Write{
			PK:                model.PartitionKeyOf(b.ID),
			Subject:           fmt.Sprintf("deletion of %s", model.QuoteKey(keys[0])),
			Consistency:       s.options.Consistency,
			Replaceable:       versioning == bucket.Unversioned,
			IsRefusalOutdated: s.confirmVersioning(b.ID, versioning),
		}
		if len(keys) > 1 {
			w.Subject = fmt.Sprintf("deletion of %d objects", len(keys))
		}

		// Replicas vote on the timestamp of each key. If they have a newer write, Voted is called again with
		// a higher timestamp, so that the deletion does not lose to an object from a clock that is ahead.
		for _, k := range keys {
			v := markers[k]
			v.Versioning = versioning
			w.Items = append(w.Items, table.WriteItem{
				Target: replica.RowID{Table: replica.Object, Sort: []byte(k)},
				Voted: func(stamp hlc.Stamp) ([]replica.Row, error) {
					return v.StampHistory.BuildAttemptRows(s.rows, k, v.WithHead(replica.Head{Stamp: stamp}))
				},
			})
		}

		var retry []Key
		for n, result := range s.tables.Write(ctx, w) {
			k := keys[n]
			v := markers[k].WithHead(replica.Head{Stamp: result.Stamp})
			v.Versioning = versioning
			result.Err = s.finishPlainWrite(ctx, b.ID, k, v, result)

			// Some replicas refused the previous attempt, but others may have stored it. A failure of this
			// attempt therefore leaves the outcome unknown.
			if results[first[k]].Err != nil {
				result.Err = quorum.WrapPartialFailure(w.Subject, result.Err)
			}
			results[first[k]] = removeResultOf(v, result.Err)
			if bucket.IsVersioningRefusal(result.Err) {
				retry = append(retry, k)
				refused = result.Err
			}
		}

		// Only the refused keys are repeated. Deleting the others again could remove an object written
		// meanwhile.
		if refused != nil {
			keys = retry
		}
		return refused
	})

	// All requests for one key share its outcome. A refusal that could not be retried leaves that unknown.
	for _, i := range indexes {
		results[i] = results[first[removals[i].Key]]
		if err := results[i].Err; err != nil {
			results[i].Err = asUnknownOutcome("deletion of "+model.QuoteKey(removals[i].Key), err)
		}
	}
}

// removeVersion decides the deletion of a version. It returns the edit that the caller must apply, or nil if
// no version was deleted.
func (s *Store) removeVersion(ctx context.Context, e *versionEdit, r RemoveRequest) (*versionEdit, RemoveResult) {
	isMarker := false
	err := s.editor().decideVersionEdit(ctx, e, func(v *model.Version) error {
		if r.expectedHead != (replica.Head{}) && v.Head() != r.expectedHead {
			return model.ErrStateChanged
		}
		if d := r.onlyDuplicateOf; d != nil && (v.ID != d.ID || !v.IsDuplicateOf(*d)) {
			return model.ErrStateChanged
		}
		isMarker = v.State == model.StateMarker
		v.State = model.StateRemoved
		v.Headers = nil
		v.Checksums = nil
		v.Lock = LockState{}
		v.Bypass = r.Bypass
		v.Cause, v.Former = r.cause, nil
		return nil
	})
	switch {
	case errors.Is(err, ErrNoSuchVersion):
		return nil, RemoveResult{Version: r.Version}
	case err != nil:
		return nil, RemoveResult{Version: r.Version, Err: err}
	}
	return e, RemoveResult{Version: r.Version, Marker: isMarker}
}
