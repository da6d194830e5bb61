package admin

import (
	"cmp"
	"encoding/hex"
	"slices"
	"strings"

	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
)

// LifecyclePreview counts the data that a bucket's lifecycle rules would delete or transition now, for one
// page of the bucket.
type LifecyclePreview struct {
	Objects  int64 `json:"objects"`
	Versions int64 `json:"versions"` // noncurrent versions and delete markers
	Uploads  int64 `json:"uploads"`
	Bytes    int64 `json:"bytes"` // space that would be freed
	// Transitions counts the versions that are due for a transition, and TransitionBytes is their size.
	Transitions     int64 `json:"transitions"`
	TransitionBytes int64 `json:"transition_bytes"`
	// Next is the `from` parameter for the next page, or empty on the last page.
	Next string `json:"next,omitempty"`
}

// LifecyclePreviewQuery selects a page of a lifecycle preview.
type LifecyclePreviewQuery struct {
	From string `query:"from" json:"-"` // value of next in the previous page
}

// previewLifecycle counts the objects, versions and uploads that a bucket's lifecycle rules would delete now.
func (h *Handler) previewLifecycle(r request, q LifecyclePreviewQuery) (LifecyclePreview, error) {
	from, err := hex.DecodeString(q.From)
	if err != nil {
		return LifecyclePreview{}, badRequest("invalid from parameter: use the value of next from the previous " +
			"response")
	}
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil || h.Objects == nil {
		return LifecyclePreview{}, err
	}
	part, err := h.Objects.PreviewExpiration(r.ctx, &b, h.Env.Wall(), from)
	return LifecyclePreview{Objects: part.Objects, Versions: part.Versions, Uploads: part.Uploads, Bytes: part.Bytes,
		Transitions: part.Transitions, TransitionBytes: part.TransitionBytes, Next: hex.EncodeToString(part.Next)}, err
}

// DefaultLifecycleRuleID returns the ID of a lifecycle rule for a prefix that is added without an ID.
func DefaultLifecycleRuleID(prefix string) string { return strings.TrimSpace("expire " + prefix) }

// putLifecycleRule adds a lifecycle rule, or replaces the one with the same ID.
func (h *Handler) putLifecycleRule(r request, in lifecycle.Rule) (Bucket, error) {
	in.ID = cmp.Or(in.ID, DefaultLifecycleRuleID(in.Prefix))
	return h.changeBucket(r, func(b *bucket.Bucket) error {
		if len(b.Lifecycle) > 0 {
			in.MinimumVariesByClass = b.Lifecycle[0].MinimumVariesByClass
		}
		b.Lifecycle = replaceOrAppend(b.Lifecycle, in, func(o lifecycle.Rule) bool { return o.ID == in.ID })
		return h.Buckets.SetLifecycle(r.ctx, *b, b.Lifecycle)
	})
}

// RemoveLifecycleRuleRequest is a request to remove one lifecycle rule.
type RemoveLifecycleRuleRequest struct {
	ID string `json:"id"`
}

func (h *Handler) removeLifecycleRule(r request, in RemoveLifecycleRuleRequest) (Bucket, error) {
	return h.changeBucket(r, func(b *bucket.Bucket) error {
		kept := slices.DeleteFunc(slices.Clone(b.Lifecycle), func(o lifecycle.Rule) bool { return o.ID == in.ID })
		if len(kept) == len(b.Lifecycle) {
			return errNoSuchRule(b, "lifecycle rule %.260q", in.ID)
		}
		b.Lifecycle = kept
		return h.Buckets.SetLifecycle(r.ctx, *b, kept)
	})
}
