package bucketapi

import (
	"slices"

	"granary/core/api/admin/route"
	"granary/core/store/bucket"
)

// Webhook is a shared webhook, which S3 clients select by its ARN in a bucket's notification configuration.
type Webhook struct {
	Name string `json:"name"`
	ARN  string `json:"arn,omitempty"`
	URL  string `json:"url,omitempty"`
	// Buckets holds the names or patterns of the buckets that may use the webhook. If it is empty, all may.
	Buckets []string `json:"buckets,omitempty"`
	UsedBy  []string `json:"used_by"`          // the buckets whose rules name the webhook
	Secret  string   `json:"secret,omitempty"` // set only in the response to PUT
}

// SetWebhookRequest is a request to create or change a shared webhook.
type SetWebhookRequest struct {
	URL     string   `json:"url"`
	Buckets []string `json:"buckets,omitempty"`
	// NewSecret generates a new signing secret. Otherwise the secret is kept unless the URL changes.
	NewSecret bool `json:"new_secret,omitempty"`
	// AllowHTTP accepts a new destination with plain HTTP beyond private addresses. It is set only in requests.
	AllowHTTP bool `json:"allow_http,omitempty"`
}

// describeWebhook converts a shared webhook, without its secret. users are the buckets whose rules name it.
func describeWebhook(w bucket.Webhook, users []bucket.Bucket) Webhook {
	out := Webhook{Name: w.Name, ARN: w.ARN(), URL: w.URL, Buckets: w.Buckets, UsedBy: []string{}}
	for _, b := range users {
		out.UsedBy = append(out.UsedBy, b.Name)
	}
	return out
}

// ListWebhooks serves GET /v1/webhooks.
func (h *Handler) ListWebhooks(route.Request, route.NoBody) ([]Webhook, error) {
	all, err := h.Buckets.Cluster().Webhooks()
	out := []Webhook{}
	for _, w := range all {
		buckets, err := h.Buckets.Search(bucket.SearchQuery{In: bucket.WithWebhook(w.Name)})
		if err != nil {
			return nil, err
		}
		out = append(out, describeWebhook(w, buckets))
	}
	return out, err
}

// SetWebhook creates or changes a shared webhook. The response includes the secret that signs its events.
func (h *Handler) SetWebhook(r route.Request, in SetWebhookRequest) (Webhook, error) {
	buckets, err := h.Buckets.Search(bucket.SearchQuery{In: bucket.WithWebhook(r.HTTP.PathValue("name"))})
	if err != nil {
		return Webhook{}, err
	}
	all, err := h.Buckets.Cluster().Webhooks()
	if err != nil {
		return Webhook{}, err
	}
	isStored := slices.ContainsFunc(all, func(w bucket.Webhook) bool { return w.URL == in.URL })
	if err := route.CheckTransport(in.URL, in.AllowHTTP || isStored); err != nil {
		return Webhook{}, err
	}
	w, err := h.Buckets.Cluster().SetWebhook(r.Ctx,
		bucket.Webhook{Name: r.HTTP.PathValue("name"), URL: in.URL, Buckets: in.Buckets}, in.NewSecret)
	out := describeWebhook(w, buckets)
	out.Secret = w.Secret
	return out, err
}

// DeleteWebhook deletes a shared webhook. The response lists the buckets whose rules still name it.
func (h *Handler) DeleteWebhook(r route.Request, _ route.NoBody) (Webhook, error) {
	name := r.HTTP.PathValue("name")
	buckets, err := h.Buckets.Search(bucket.SearchQuery{In: bucket.WithWebhook(name)})
	if err != nil {
		return Webhook{}, err
	}
	return describeWebhook(bucket.Webhook{Name: name}, buckets), h.Buckets.Cluster().DeleteWebhook(r.Ctx, name)
}
