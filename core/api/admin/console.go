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

func (h *Handler) addConsoleRoutes() {
	h.addHandler(ScopeNone, "POST /v1/session", h.signIn)
	addRoute(h, ScopeRead, "GET /v1/session", h.currentToken)
	addRoute(h, ScopeRead, "DELETE /v1/session", h.signOut)
	addRoute(h, ScopeAdmin, "POST /v1/sessions", h.createSignInLink)
	addRoute(h, ScopeAdmin, "DELETE /v1/sessions", h.signOutAll)
	addRoute(h, ScopeRead, "GET /v1/bucket-search", h.searchBuckets)
	addRoute(h, ScopeKeys, "GET /v1/buckets/{name}/presign", h.presignURL)
	addRoute(h, ScopeRead, "GET /v1/traffic",
		func(request, noBody) ([]audit.MinuteStats, error) { return h.Recent.TrafficByMinute(), nil })
	// Denied requests need the keys scope: a client that swaps its key ID and secret sends the secret as the
	// ID.
	addRoute(h, ScopeKeys, "GET /v1/refusals",
		func(request, noBody) ([]audit.DeniedRequest, error) { return h.Recent.Denied(), nil })
}

func (h *Handler) searchBuckets(r request, _ noBody) (page BucketPage, err error) {
	q := r.http.URL.Query()
	found, err := h.Buckets.Search(bucket.SearchQuery{From: q.Get("from"), Text: q.Get("text"),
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
			page.Buckets[i] = h.describeBucketWithUsage(ctx, found[i])
			return nil
		})
}

// presignURL signs one S3 request with an access key. This grants no extra privilege, because the caller's
// scope can already read the key's secret. The arguments are query parameters so that they appear in the
// audit log.
func (h *Handler) presignURL(r request, _ noBody) (ExpiringURL, error) {
	q := r.http.URL.Query()
	signed, err := buildS3Request(r.http.PathValue("name"), q)
	if err != nil {
		return ExpiringURL{}, err
	}
	seconds, err := strconv.ParseUint(cmp.Or(q.Get("seconds"), "60"), 10, 32)
	valid := time.Duration(seconds) * time.Second
	if err != nil || valid == 0 || valid > auth.ExpiresMax {
		return ExpiringURL{}, badRequest("seconds=%.40q: want 1 to %.0f", q.Get("seconds"), auth.ExpiresMax.Seconds())
	}
	key, err := h.Buckets.Key(r.ctx, bucket.KeyID(q.Get("key")))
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
func buildS3Request(name string, q url.Values) (auth.Request, error) {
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
		return r, badRequest("object %.80q: browsers cannot request this key; use an S3 client", object)
	}
	return r, bucket.CheckName(name)
}
