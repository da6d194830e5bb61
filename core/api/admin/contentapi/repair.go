package contentapi

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"granary/core/api/intake"
	"granary/core/store/object"
)

// RepairVersionQuery selects a version to repair.
type RepairVersionQuery struct {
	// Bucket is the name of the bucket.
	Bucket string `query:"bucket" json:"-"`
	// BucketID, if given, is the ID that the bucket must have.
	BucketID string `query:"bucket_id" json:"-"`
	// Key is the object key.
	Key string `query:"key" json:"-"`
	// ID is the version ID. The default is the current version.
	ID string `query:"id" json:"-"`
	// Write, if given, is the write that must have created the version.
	Write string `query:"write" json:"-"`
	// DryRun only reads the version to find out whether it needs a repair, and takes no content.
	DryRun bool `query:"dry_run" json:"-"`
}

// RepairedVersion is the result of the repair of a version.
type RepairedVersion struct {
	// Readable is false if a dry run has found missing or damaged content.
	Readable bool `json:"readable"`
}

// RepairVersion serves POST /v1/contents/repair.
func (h *Handler) RepairVersion(w http.ResponseWriter, r *http.Request, q RepairVersionQuery) error {
	intake.AllowPauses(w, restorePauseMax)
	isReadable, err := h.repairVersion(r.Context(), q, r.Body)
	return h.respond(w, r, RepairedVersion{Readable: isReadable}, err)
}

func (h *Handler) repairVersion(ctx context.Context, q RepairVersionQuery, content io.Reader) (isReadable bool,
	err error) {
	b, err := h.findBucket(ctx, q.Bucket, q.BucketID)
	if err != nil {
		return false, err
	}
	v, err := h.Objects.Export(ctx, b.ID, object.Key(q.Key), q.ID)
	if err != nil {
		return false, err
	}
	isOtherWrite := q.Write != "" && q.Write != describeEntry(v.VersionEntry).Write
	if v.Marker || isOtherWrite {
		return false, fmt.Errorf("object %q was deleted or overwritten: %w", q.Key, object.ErrNoSuchVersion)
	}

	if q.DryRun {
		return h.Objects.Restorer().IsReadable(ctx, b.ID, v.Key, q.ID)
	}
	err = h.Objects.Restorer().RepairContent(ctx, b.ID, v.Key, q.ID, content)
	return err == nil, err
}
