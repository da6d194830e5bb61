package admin

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"granary/core/api/audit"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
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
	Text string `query:"text" json:"-"` // part of the bucket name
	Key  string `query:"key" json:"-"`  // ID of an access key that has a grant on the bucket
	From string `query:"from" json:"-"` // value of next in the previous page
}

// PresignQuery describes an S3 request to presign.
type PresignQuery struct {
	Op     string `query:"op" json:"-"`     // list, get, download, put or delete
	Object string `query:"object" json:"-"` // object key, or the prefix of a listing
	Key    string `query:"key" json:"-"`    // ID of the access key that signs the request
	From   string `query:"from" json:"-"`   // continuation token of a listing
	// Seconds is how long the URL stays valid, at most seven days. 0 means one minute.
	Seconds uint32 `query:"seconds" json:"-"`
}

func (h *Handler) getTraffic(request, NoBody) ([]audit.MinuteStats, error) {
	return h.Recent.TrafficByMinute(), nil
}

func (h *Handler) listDeniedRequests(request, NoBody) ([]audit.DeniedRequest, error) {
	return h.Recent.Denied(), nil
}

func (h *Handler) searchBuckets(r request, q BucketSearchQuery) (page BucketPage, err error) {
	found, err := h.Buckets.Search(bucket.SearchQuery{From: q.From, Text: q.Text, Key: bucket.KeyID(q.Key),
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

// presignURL signs one S3 request with an access key. This grants no extra privilege, because the caller's
// scope can already read the key's secret. The arguments are query parameters so that they appear in the
// audit log.
func (h *Handler) presignURL(r request, q PresignQuery) (ExpiringURL, error) {
	signed, err := buildS3Request(r.http.PathValue("name"), q)
	if err != nil {
		return ExpiringURL{}, err
	}
	valid := time.Duration(cmp.Or(q.Seconds, 60)) * time.Second
	if valid > auth.ExpiresMax {
		return ExpiringURL{}, badRequest("seconds=%d: want 1 to %.0f", q.Seconds, auth.ExpiresMax.Seconds())
	}
	key, err := h.Buckets.Key(r.ctx, bucket.KeyID(q.Key))
	if err != nil {
		return ExpiringURL{}, err
	}
	signer, now := auth.Signer{Key: auth.KeyID(key.ID), Secret: auth.Secret(key.Secret),
		Region: h.ProcessInfo(r.ctx).S3Region, Service: "s3"}, h.Env.Wall()
	_, signed.Host, _ = strings.Cut(h.Console.S3, "://")
	query, err := signer.Presign(&signed, now, valid)
	return ExpiringURL{h.Console.S3 + signed.Path + "?" + query, now.Add(valid)}, err
}

// buildS3Request returns the S3 request to presign for an object operation or listing. It never returns a
// request that changes the bucket or accesses its settings.
func buildS3Request(name string, q PresignQuery) (auth.Request, error) {
	op, object := q.Op, q.Object
	r := auth.Request{Method: http.MethodGet, Path: "/" + name + "/"}
	switch op {
	case "list":
		r.Query = "list-type=2&delimiter=%2F&encoding-type=url&max-keys=" + strconv.Itoa(pageSize) +
			"&prefix=" + auth.EscapeQuery(object)
		if q.From != "" {
			r.Query += "&continuation-token=" + auth.EscapeQuery(q.From)
		}
		return r, bucket.CheckName(name)
	case "download":
		r.Query = "response-content-disposition=attachment"
	case "get", "put", "delete":
		r.Method = strings.ToUpper(op)
	default:
		return r, badRequest("op=%.40q: want list, get, download, put or delete", op)
	}
	r.Path += auth.EscapePath(object)
	if object == "" || strings.Contains(r.Path+"/", "/./") || strings.Contains(r.Path+"/", "/../") {
		return r, badRequest("object %.80q: browsers cannot request this key; use an S3 client", object)
	}
	return r, bucket.CheckName(name)
}
