package admin

import (
	"context"

	"granary/core/api/audit"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// ConsoleOrigins holds the origins at which browsers reach a node's web console and S3 endpoint.
type ConsoleOrigins struct {
	URL string `json:"url"`
	S3  string `json:"s3_url"`
}

// pageSize is the number of buckets or objects on one page of the console.
const pageSize = 25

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

func (h *Handler) getTraffic(request, NoBody) ([]audit.MinuteStats, error) {
	return h.Recent.TrafficByMinute(), nil
}

func (h *Handler) listDeniedRequests(request, NoBody) ([]audit.DeniedRequest, error) {
	return h.Recent.Denied(), nil
}

func (h *Handler) searchBuckets(r request, q BucketSearchQuery) (page BucketPage, err error) {
	found, err := h.Buckets.Search(bucket.SearchQuery{From: q.Cursor, Text: q.Text, Key: identity.KeyID(q.Key),
		Limit: pageSize + 1})
	if err != nil {
		return page, err
	}
	if len(found) > pageSize {
		found, page.Next = found[:pageSize], found[pageSize].Name
	}
	page.Buckets = make([]Bucket, len(found))
	return page, rt.Each(r.ctx, h.Env, "usage of bucket", pageSize, len(found),
		func(ctx context.Context, i int) error {
			page.Buckets[i] = h.describeBucketWithUsage(ctx, found[i])
			return nil
		})
}
