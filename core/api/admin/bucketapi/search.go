package bucketapi

import (
	"context"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// BucketPage is one page of buckets with their usage, ordered by name.
type BucketPage struct {
	Buckets []Bucket `json:"buckets"`
	Next    string   `json:"next,omitempty"` // first bucket of the next page; empty on the last page
}

// BucketSearchQuery selects a page of buckets.
type BucketSearchQuery struct {
	Text   string `query:"text" json:"-"`   // part of the bucket name
	Key    string `query:"key" json:"-"`    // ID of an access key that has a grant on the bucket
	Cursor string `query:"cursor" json:"-"` // value of next in the previous page
	// Caller is the ID of an access key, or user/NAME. It selects the buckets that this caller can see, and adds what
	// it may do there while it is active. It excludes text and key.
	Caller string `query:"caller" json:"-"`
}

// findBuckets returns the buckets of a page and the first of the next, with the caller that the query names, if any.
func (h *Handler) findBuckets(ctx context.Context, q BucketSearchQuery) ([]bucket.Bucket, *identity.Caller, error) {
	const limit = accessapi.PageSize + 1
	if q.Caller == "" {
		query := bucket.SearchQuery{From: q.Cursor, Text: q.Text, Key: identity.KeyID(q.Key), Limit: limit}
		found, err := h.Buckets.Search(query)
		return found, nil, err
	}
	if q.Text != "" || q.Key != "" {
		return nil, nil, route.BadRequest("caller cannot be combined with text or key")
	}
	caller, err := h.Keys.CallerIfEnabled(ctx, identity.KeyID(q.Caller))
	if err != nil {
		return nil, nil, err
	}
	found, err := h.Buckets.BucketsVisibleTo(ctx, caller, bucket.Page{From: q.Cursor, Limit: limit})
	return found, caller, err
}

// SearchBuckets serves GET /v1/bucket-search.
func (h *Handler) SearchBuckets(r route.Request, q BucketSearchQuery) (page BucketPage, err error) {
	found, caller, err := h.findBuckets(r.Ctx, q)
	if err != nil {
		return page, err
	}
	if len(found) > accessapi.PageSize {
		found, page.Next = found[:accessapi.PageSize], found[accessapi.PageSize].Name
	}
	page.Buckets = make([]Bucket, len(found))
	return page, rt.Each(r.Ctx, h.Env, "usage of bucket", accessapi.PageSize, len(found),
		func(ctx context.Context, i int) error {
			page.Buckets[i] = h.DescribeBucketWithUsage(ctx, found[i])
			if caller != nil {
				page.Buckets[i].CallerAccess = found[i].DescribeAccess(caller)
			}
			return nil
		})
}
