package contentapi

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/s3/importstate"
	"granary/core/service/trash"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
)

// PurgeTarget binds a purge to the bucket, the time and the replication that its plan has described.
type PurgeTarget struct {
	// BucketID must match, so that a purge never reaches a later bucket of the same name.
	BucketID string `json:"bucket_id"`
	// Before spares the objects that were written later, and the versions that became noncurrent later. It does not
	// spare K2V items, or an object without a version ID that is overwritten while its page is being deleted.
	Before time.Time `json:"before"`
	// ObjectsReplicatedTo and ItemsReplicatedTo are the destinations to which replication passes on the deletions of
	// objects and of K2V items. Each is absent if there is none. A purge is refused if its deletions would now
	// reach another destination.
	ObjectsReplicatedTo string `json:"objects_replicated_to,omitempty"`
	ItemsReplicatedTo   string `json:"items_replicated_to,omitempty"`
}

// PurgePlan describes the contents of a bucket, and the consequences of deleting them.
type PurgePlan struct {
	PurgeTarget
	Usage      bucketapi.Usage `json:"usage"`
	ObjectLock bool            `json:"object_lock,omitempty"` // versions may be locked
}

// The steps that delete a bucket with its contents, in their order.
const (
	PurgeOldVersions = "old-versions" // also the delete markers that then hide nothing
	PurgeObjects     = "objects"
	PurgeItems       = "items"
	PurgeEmptyBucket = "bucket" // also aborts the multipart uploads
)

// PurgeRequest is a request to perform one page of a step of a purge.
type PurgeRequest struct {
	PurgeTarget
	// Step is old-versions, objects, items or bucket. Completing them in this order deletes a bucket with its contents.
	Step string `json:"step"`
	From string `json:"from,omitempty"` // the field next of the previous response
}

// PurgeResult is the result of a PurgeRequest.
type PurgeResult struct {
	Deleted int64  `json:"deleted"`        // the number of versions, objects or items, without delete markers
	Bytes   int64  `json:"bytes"`          // the size of those versions or objects
	Locked  int64  `json:"locked"`         // the number of versions that a retention or a legal hold has kept
	Next    string `json:"next,omitempty"` // absent after the last page
}

// findPurgeableBucket returns the bucket in a request's path, which must have the given ID unless that is empty.
func (h *Handler) findPurgeableBucket(r route.Request, id string) (*bucket.Bucket, error) {
	b, err := h.findBucket(r.Ctx, r.HTTP.PathValue("name"), id)
	switch {
	case err != nil:
		return nil, err
	case b.ReservedFor != "":
		return nil, route.BadRequest("bucket %s belongs to %s: see granary mail purge and granary mail user remove",
			b.Name, b.ReservedFor)
	case b.Source != nil:
		return nil, route.BadRequest("bucket %s is being imported, and its source would serve the deleted objects: "+
			"finish the import, or see granary bucket read-through", b.Name)
	case importstate.IsRunning(b.Tags):
		return nil, route.BadRequest("bucket %[1]s is being imported, which could bring the deleted objects back: "+
			"finish the import, or run granary bucket end-import %[1]s", b.Name)
	}
	return b, nil
}

// PlanPurge serves GET /v1/buckets/{name}/purge.
func (h *Handler) PlanPurge(r route.Request, _ route.NoBody) (PurgePlan, error) {
	b, err := h.findPurgeableBucket(r, "")
	if err != nil {
		return PurgePlan{}, err
	}

	// Versions are dated by their timestamps, which are ahead of the wall clock after a restart, or beside a fast
	// clock. Many then share a millisecond, so the plan ends the present one to separate the later writes.
	h.Clock.MergeBounded(h.Clock.Last().Add(time.Millisecond))
	now, err := h.Clock.Now(r.Ctx)
	if err != nil {
		return PurgePlan{}, err
	}
	target := PurgeTarget{BucketID: b.ID.String(), Before: now.Add(-time.Millisecond).Time()}
	plan := PurgePlan{PurgeTarget: target, ObjectLock: b.ObjectLock != nil}
	usage, err := h.Usage.FetchUsage(r.Ctx, b.ID)
	if err != nil {
		return PurgePlan{}, err
	}
	plan.Usage = *bucketapi.UsageOf(usage)
	plan.ObjectsReplicatedTo, plan.ItemsReplicatedTo = destinationsOfDeletions(b)
	return plan, nil
}

// destinationsOfDeletions returns where replication passes on the deletions of a bucket's objects and of its K2V items,
// or "" for nowhere. Replication that is paused after a restore counts, because it catches up when it is set again.
func destinationsOfDeletions(b *bucket.Bucket) (objects, items string) {
	if to := b.Replication; to != nil {
		if to.Deletions {
			objects = to.String()
		}
		if to.K2VEndpoint != "" {
			items = to.K2VEndpoint + "/" + to.Bucket
		}
	}
	return objects, items
}

// PurgeBucket serves POST /v1/buckets/{name}/purge.
func (h *Handler) PurgeBucket(r route.Request, in PurgeRequest) (PurgeResult, error) {
	if in.BucketID == "" || in.Before.IsZero() {
		return PurgeResult{}, route.BadRequest("specify bucket_id and before, as the plan has them")
	}
	b, err := h.findPurgeableBucket(r, in.BucketID)
	if err != nil {
		return PurgeResult{}, err
	}

	// Replication may have changed since the plan was confirmed. Losing a destination is harmless, but a new one would
	// be emptied without the operator's consent.
	objects, items := destinationsOfDeletions(b)
	if (objects != "" && objects != in.ObjectsReplicatedTo) || (items != "" && items != in.ItemsReplicatedTo) {
		return PurgeResult{}, route.BadRequest("replication of bucket %s now passes deletions on to a destination "+
			"that the plan did not name: start again, and read the new plan", b.Name)
	}

	var done trash.Emptied
	versions := trash.Trash{Env: h.Env, Objects: h.Objects, Bucket: b}
	switch in.Step {
	case PurgeOldVersions:
		allowAll := func(context.Context, object.Key, string) (bool, error) { return true, nil }
		done, err = versions.Empty(r.Ctx, in.Before, in.From, allowAll)
	case PurgeObjects:
		done, err = versions.DeleteCurrent(r.Ctx, in.Before, in.From)
	case PurgeItems:
		done, err = h.deleteItemsPage(r.Ctx, b.ID, in.From)
	case PurgeEmptyBucket:
		err = h.Buckets.Delete(r.Ctx, *b)
		if errors.Is(err, bucket.ErrDeletionUnfinished) {
			// The deletion stores its own position, so any non-empty cursor will do to make the client ask again.
			return PurgeResult{Next: "continue"}, nil
		}
	default:
		err = route.BadRequest("step=%.40q: want old-versions, objects, items or bucket", in.Step)
	}

	if done.Files > 0 { // the audit log is off by default
		h.Env.Warn("bucket purged", "bucket", b.Name, "step", in.Step, "token_name", route.TokenOf(r.HTTP).Name,
			"deleted", done.Files, "bytes", done.Bytes)
	}
	return PurgeResult{Deleted: done.Files, Bytes: done.Bytes, Locked: done.Kept, Next: done.Next}, convertError(err)
}

// deleteItemsPage deletes one page of a bucket's K2V items.
func (h *Handler) deleteItemsPage(ctx context.Context, b bucket.BucketID, cursor string) (trash.Emptied, error) {
	page, next, err := h.readItemsPage(ctx, b, cursor)
	if err != nil {
		return trash.Emptied{}, err
	}
	var deletions []k2v.Write
	for _, partition := range page {
		for _, item := range partition.Items {
			key := k2v.Key{Bucket: b, PK: partition.PK, SK: item.SortKey}
			deletions = append(deletions, k2v.Write{Key: key, Seen: item.Context, Value: k2v.Value{Deleted: true}})
		}
	}

	done := trash.Emptied{Next: next}
	for batch := range slices.Chunk(deletions, h.Env.BatchLimit("k2v: deletions per batch", k2v.BatchMax)) {
		if err := h.Items.InsertBatch(ctx, batch); err != nil {
			return done, err
		}
		done.Files += int64(len(batch))
	}
	return done, nil
}

// AnnotateAudit adds the step of a purge, and the amount that it has deleted, to an operation's audit log entry.
func (h *Handler) AnnotateAudit(e *audit.Entry, o route.Outcome) {
	if out, isPurge := o.Out.(PurgeResult); isPurge && o.Err == nil {
		e.Change = fmt.Sprintf(`{"step":%q,"deleted":%d,"bytes":%d}`, o.In.(PurgeRequest).Step, out.Deleted, out.Bytes)
	}
}
