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
}

// SearchBuckets serves GET /v1/bucket-search.
func (h *Handler) SearchBuckets(r route.Request, q BucketSearchQuery) (page BucketPage, err error) {
	found, err := h.Buckets.Search(bucket.SearchQuery{
		From:  q.Cursor,
		Text:  q.Text,
		Key:   identity.KeyID(q.Key),
		Limit: accessapi.PageSize + 1,
	})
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
			return nil
		})
}
