package replication

import (
	"context"
	"net/http"
	"slices"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

// This file handles the versions that only one side has, and that can be neither sent nor deleted.

// pruneCreated removes the versions from r.created that are about to be sent, or that have been deleted. It must be
// called before the source list advances.
func (r *versionReconciler) pruneCreated(ctx context.Context) error {
	for _, v := range r.missing {
		delete(r.created, v.Version)
	}
	for _, id := range r.targets {
		if !r.created[id] {
			continue
		}
		exists, err := r.source.hasVersion(ctx, id)
		if err != nil {
			return err
		}
		if !exists {
			delete(r.created, id)
		}
	}
	return nil
}

// hideUnversionedCopies ends the scan of a key that has no version left at the source. The copies from before the
// source became versioned cannot be told from the destination's own objects, so they are not destroyed. They get a
// delete marker, as they would have at that time, and existing markers stay.
func (r *versionReconciler) hideUnversionedCopies(ctx context.Context) error {
	r.anonymous = slices.DeleteFunc(r.anonymous, func(v remoteVersion) bool { return v.header == nil })
	if err := r.matchAnonymous(ctx, 0); err != nil {
		return err
	}
	if !r.deleted {
		return nil
	}

	h, size, err := r.dest.Head(ctx, r.key, "")
	switch {
	case s3client.IsNotFound(err):
		return r.dest.ConfirmAbsence(ctx, r.key, err)
	case err != nil, h.Get(s3client.HeaderSourceVersion) != "":
		return err
	case r.dest.isNewer(h, size, dateAbsence(nil, r.changes)):
		return nil
	}
	if err := r.c.checkNoPendingCopy(ctx, h, size, ""); err != nil {
		return err
	}
	return r.dest.PutDeleteMarker(ctx, r.key, http.Header{})
}

// noteAccounted records that a destination version has a counterpart at the source, or is due to be deleted.
func (r *versionReconciler) noteAccounted(v remoteVersion) {
	if r.unmatchedCurrent.id == v.id {
		r.unmatchedCurrent = remoteVersion{}
	}
}

// checkNotNewer returns errNewerAtDestination if the missing versions would hide a newer one that only the destination
// has.
func (r *versionReconciler) checkNotNewer(ctx context.Context) error {
	current := r.unmatchedCurrent
	i := slices.IndexFunc(r.missing, func(v sourceVersion) bool { return !v.Marker || r.dest.target.SendsDeletions() })
	if i < 0 || current.header == nil {
		return nil
	}

	newest := r.missing[i]
	times := dateState(time.Unix(newest.Date, 0).UTC(), r.changes)
	if slices.ContainsFunc(r.changes, func(c changefeed.Change) bool {
		return c.Kind == model.MarkerCreated && c.Cause == model.CauseExpiration && c.Version == newest.Version
	}) {
		times.written = time.Time{}
	}
	if !r.dest.isNewer(current.header, current.size, times) {
		return nil
	}

	// Hiding the same content loses nothing. It was copied before versioning was enabled, or by another tool.
	for _, v := range r.missing {
		if v.Marker || v.Size != current.size {
			continue
		}
		info, found, err := r.source.readVersion(ctx, sourceVersionID(v.Version, v.ID))
		if err != nil {
			return err
		}
		if found && hasSameContent(&info, current.header, current.size) {
			return nil
		}
	}
	return errNewerAtDestination
}
