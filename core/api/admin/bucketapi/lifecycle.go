package bucketapi

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin/route"
	"granary/core/lib/phrase"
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
	Cursor string `query:"cursor" json:"-"` // value of next in the previous page
}

// PreviewLifecycle counts the objects, versions and uploads that a bucket's lifecycle rules would delete now.
func (h *Handler) PreviewLifecycle(r route.Request, q LifecyclePreviewQuery) (LifecyclePreview, error) {
	from, err := hex.DecodeString(q.Cursor)
	if err != nil {
		return LifecyclePreview{}, route.BadRequest("invalid from parameter: use the value of next from the previous " +
			"response")
	}
	b, err := h.Buckets.ByName(r.Ctx, r.HTTP.PathValue("name"))
	if err != nil {
		return LifecyclePreview{}, err
	}
	part, err := h.Previews.PreviewExpiration(r.Ctx, &b, h.Env.Wall(), from)
	return LifecyclePreview{
		Objects:         part.Objects,
		Versions:        part.Versions,
		Uploads:         part.Uploads,
		Bytes:           part.Bytes,
		Transitions:     part.Transitions,
		TransitionBytes: part.TransitionBytes,
		Next:            hex.EncodeToString(part.Next),
	}, err
}

// LifecycleRuleEffect describes the existing data that a lifecycle rule would delete. The counts come from a scan of
// limited size, so they are lower bounds.
type LifecycleRuleEffect struct {
	// Objects and Versions count the current objects and the noncurrent versions that expire sooner or later.
	Objects  int64 `json:"objects"`
	Versions int64 `json:"versions"`
	// Due is the number of those that are old enough already.
	Due int64 `json:"due"`
	// Truncated is set if the scan did not reach the end of the rule's prefix.
	Truncated bool `json:"truncated,omitempty"`
	// Warning is the text that a person should confirm. It is absent if the rule puts no existing data at risk.
	Warning string `json:"warning,omitempty"`
}

// PreviewLifecycleRule counts the existing data that PutLifecycleRule would newly expose to deletion.
func (h *Handler) PreviewLifecycleRule(r route.Request, in lifecycle.Rule) (out LifecycleRuleEffect, err error) {
	in.ID = cmp.Or(in.ID, DefaultLifecycleRuleID(in.Prefix))
	if err := (lifecycle.Rules{in}).CheckAndAssignIDs(); err != nil {
		return out, err
	}
	b, err := h.Buckets.ByNameFromQuorum(r.Ctx, r.HTTP.PathValue("name"))
	if err != nil {
		return out, err
	}
	rule, expires := b.Lifecycle.AddedExpirations(in)
	if !expires {
		return out, nil
	}

	// The preview runs twice: for today, and for the time by which the rule has reached every object.
	b.Lifecycle, b.Trash = lifecycle.Rules{rule}, false // the trash expires its versions with or without the rule
	due, err := h.Previews.PreviewExpiration(r.Ctx, &b, h.Env.Wall(), nil)
	if err != nil {
		return out, err
	}
	all, err := h.Previews.PreviewExpiration(r.Ctx, &b, rule.Horizon(h.Env.Wall()), nil)
	if err != nil {
		return out, err
	}
	if rule.NoncurrentDays == 0 { // these are only delete markers that hide nothing
		all.Versions, due.Versions = 0, 0
	}

	out = LifecycleRuleEffect{
		Objects:   all.Objects,
		Versions:  all.Versions,
		Due:       due.Objects + due.Versions,
		Truncated: all.Next != nil,
	}
	out.Warning = out.describe(b.Versioning == bucket.Versioned)
	return out, nil
}

func (e LifecycleRuleEffect) describe(versioned bool) string {
	var counts []string
	if e.Objects > 0 {
		counts = append(counts, phrase.Count(e.Objects, "existing object"))
	}
	if e.Versions > 0 {
		counts = append(counts, phrase.Count(e.Versions, "old version"))
	}
	switch {
	case len(counts) == 0 && e.Truncated:
		return "this rule may delete existing objects: the bucket is too large to count them"
	case len(counts) == 0:
		return ""
	}

	text := fmt.Sprintf("this rule would delete at least %s: %d within a day, and any others when they are old enough",
		strings.Join(counts, " and "), e.Due)
	if e.Truncated {
		text += "; only a part of the bucket was counted"
	}
	if versioned && e.Objects > 0 {
		text += "; the objects become old versions"
	}
	return text
}

// DefaultLifecycleRuleID returns the ID of a lifecycle rule for a prefix that is added without an ID.
func DefaultLifecycleRuleID(prefix string) string { return strings.TrimSpace("expire " + prefix) }

// EditLifecycleRuleRequest is a request to add or replace one lifecycle rule, unless it has changed.
type EditLifecycleRuleRequest struct {
	lifecycle.Rule
	Precondition
}

// FindLifecycleRule returns the rule with an ID, or nil.
func FindLifecycleRule(rules lifecycle.Rules, id string) *lifecycle.Rule {
	if i := slices.IndexFunc(rules, func(r lifecycle.Rule) bool { return r.ID == id }); i >= 0 {
		return &rules[i]
	}
	return nil
}

// PutLifecycleRule adds a lifecycle rule, or replaces the one with the same ID.
func (h *Handler) PutLifecycleRule(r route.Request, in lifecycle.Rule) (Bucket, error) {
	return h.EditLifecycleRule(r, EditLifecycleRuleRequest{Rule: in})
}

// EditLifecycleRule is PutLifecycleRule with a precondition.
func (h *Handler) EditLifecycleRule(r route.Request, in EditLifecycleRuleRequest) (Bucket, error) {
	in.ID = cmp.Or(in.ID, DefaultLifecycleRuleID(in.Prefix))
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if err := in.check(b, "lifecycle rule", FindLifecycleRule(b.Lifecycle, in.ID)); err != nil {
			return err
		}
		if len(b.Lifecycle) > 0 {
			in.MinimumVariesByClass = b.Lifecycle[0].MinimumVariesByClass
		}
		b.Lifecycle = replaceOrAppend(b.Lifecycle, in.Rule, func(o lifecycle.Rule) bool { return o.ID == in.ID })
		return h.Buckets.SetLifecycle(r.Ctx, *b, b.Lifecycle)
	})
}

// RemoveLifecycleRuleRequest is a request to remove one lifecycle rule.
type RemoveLifecycleRuleRequest struct {
	ID string `json:"id"`
	Precondition
}

// RemoveLifecycleRule serves POST /v1/buckets/{name}/lifecycle/remove.
func (h *Handler) RemoveLifecycleRule(r route.Request, in RemoveLifecycleRuleRequest) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if err := in.check(b, "lifecycle rule", FindLifecycleRule(b.Lifecycle, in.ID)); err != nil {
			return err
		}
		kept := slices.DeleteFunc(slices.Clone(b.Lifecycle), func(o lifecycle.Rule) bool { return o.ID == in.ID })
		if len(kept) == len(b.Lifecycle) {
			return errNoSuchRule(b, "lifecycle rule %.260q", in.ID)
		}
		b.Lifecycle = kept
		return h.Buckets.SetLifecycle(r.Ctx, *b, kept)
	})
}
