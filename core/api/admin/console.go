package admin

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"granary/core/api/audit"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
)

// Console has the origins at which browsers reach a node.
type Console struct {
	URL string `json:"url"`
	S3  string `json:"s3_url"`
}

// pageSize is the number of buckets, or of objects, on a page.
const pageSize = 25

// BucketPage has some buckets with their usage, ordered by name.
type BucketPage struct {
	Buckets []Bucket `json:"buckets"`
	Next    string   `json:"next,omitempty"` // the first bucket of the next page; empty: there is none
}

func (h *Handler) consoleRoutes() {
	h.handle(ScopeNone, "POST /v1/session", h.signIn)
	route(h, ScopeRead, "GET /v1/session", h.ownToken)
	route(h, ScopeRead, "DELETE /v1/session", h.signOut)
	route(h, ScopeAdmin, "POST /v1/sessions", h.createLink)
	route(h, ScopeAdmin, "DELETE /v1/sessions", h.signOutAll)
	route(h, ScopeRead, "GET /v1/bucket-search", h.searchBuckets)
	route(h, ScopeKeys, "GET /v1/buckets/{name}/presign", h.presign)
	route(h, ScopeRead, "GET /v1/traffic",
		func(request, none) ([]audit.Minute, error) { return h.Recent.Traffic(), nil })
	// A client that confuses id and secret claims its secret as its key.
	route(h, ScopeKeys, "GET /v1/refusals",
		func(request, none) ([]audit.Refusal, error) { return h.Recent.Refusals(), nil })
}

func (h *Handler) searchBuckets(r request, _ none) (page BucketPage, err error) {
	q := r.http.URL.Query()
	found, err := h.Buckets.Search(bucket.Search{From: q.Get("from"), Text: q.Get("text"),
		Key: bucket.KeyID(q.Get("key")), Limit: pageSize + 1})
	if err != nil {
		return page, err
	}
	if len(found) > pageSize {
		found, page.Next = found[:pageSize], found[pageSize].Name
	}
	page.Buckets = make([]Bucket, len(found))
	return page, rt.Each(r.ctx, h.Env, "usage of bucket", pageSize, len(found),
		func(ctx context.Context, i int) error {
			page.Buckets[i] = h.withUsage(ctx, found[i])
			return nil
		})
}

// presign signs one S3 request with an access key. The caller's scope may read that key's secret, so it gains
// nothing. The arguments are in the query, so that the audit log has them.
func (h *Handler) presign(r request, _ none) (Link, error) {
	q := r.http.URL.Query()
	signed, err := s3Request(r.http.PathValue("name"), q)
	if err != nil {
		return Link{}, err
	}
	seconds, err := strconv.ParseUint(cmp.Or(q.Get("seconds"), "60"), 10, 32)
	valid := time.Duration(seconds) * time.Second
	if err != nil || valid == 0 || valid > auth.ExpiresMax {
		return Link{}, badRequest("seconds=%.40q: want 1 to %.0f", q.Get("seconds"),
			auth.ExpiresMax.Seconds())
	}
	key, err := h.Buckets.Key(r.ctx, bucket.KeyID(q.Get("key")))
	if err != nil {
		return Link{}, err
	}
	signer, now := auth.Signer{Key: auth.KeyID(key.ID), Secret: auth.Secret(key.Secret),
		Region: h.Facts(r.ctx).S3Region, Service: "s3"}, h.Env.Wall()
	_, signed.Host, _ = strings.Cut(h.Console.S3, "://")
	query, err := signer.Presign(&signed, now, valid)
	return Link{h.Console.S3 + signed.Path + "?" + query, now.Add(valid)}, err
}

// s3Request returns the request for an operation on objects. None is about the bucket itself or its settings.
func s3Request(name string, q url.Values) (auth.Request, error) {
	op, object := q.Get("op"), q.Get("object")
	r := auth.Request{Method: http.MethodGet, Path: "/" + name + "/"}
	switch op {
	case "list":
		r.Query = "list-type=2&delimiter=%2F&encoding-type=url&max-keys=" + strconv.Itoa(pageSize) +
			"&prefix=" + auth.EscapeQuery(object)
		if from := q.Get("from"); from != "" {
			r.Query += "&continuation-token=" + auth.EscapeQuery(from)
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
		return r, badRequest("object %.80q: a browser cannot ask for this name; use an S3 client", object)
	}
	return r, bucket.CheckName(name)
}
