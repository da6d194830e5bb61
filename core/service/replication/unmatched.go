package replication

import (
	"context"
	"net/http"
	"slices"

	s3client "granary/core/s3/client"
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
	}
	if err := r.c.checkNoPendingCopy(ctx, h, size, ""); err != nil {
		return err
	}
	return r.dest.PutDeleteMarker(ctx, r.key, http.Header{})
}
