package bucketapi

import (
	"time"

	"granary/core/api/admin/route"
	"granary/core/service/diagnosis"
	"granary/core/store/bucket"
)

// Notifications lists the webhooks that receive a bucket's events.
type Notifications struct {
	Destinations []NotificationDestination `json:"destinations"`
}

// NotificationDestination is a webhook of a bucket: either a private webhook with its URL, or the name of a shared
// webhook that the bucket's S3 notification configuration selects.
type NotificationDestination struct {
	URL     string             `json:"url,omitempty"`
	Webhook string             `json:"webhook,omitempty"`
	Rules   []NotificationRule `json:"rules"`
	Secret  string             `json:"secret,omitempty"` // set only in the response to PUT
	// State is the delivery status. It is set only in the response to GET.
	State *NotificationStatus `json:"state,omitempty"`
}

// NotificationRule selects the events that a webhook receives.
type NotificationRule struct {
	ID     string   `json:"id,omitempty"`
	Events []string `json:"events"` // event names, or name prefixes followed by *
	Prefix string   `json:"prefix,omitempty"`
	Suffix string   `json:"suffix,omitempty"`
}

// NotificationStatus reports a webhook's backlog and last error.
type NotificationStatus struct {
	Pending int64     `json:"pending"` // number of changes in the backlog
	Oldest  time.Time `json:"oldest,omitzero"`
	// Dropped counts the events that were discarded after waiting too long.
	Dropped int64  `json:"dropped"`
	Error   string `json:"error,omitempty"` // error of the last delivery
}

// SetNotificationRequest is a request to add a private webhook to a bucket, or to change the one with the same URL.
type SetNotificationRequest struct {
	URL    string   `json:"url"`
	Events []string `json:"events,omitempty"` // if empty, all events that create or remove objects
	Prefix string   `json:"prefix,omitempty"`
	Suffix string   `json:"suffix,omitempty"`
	// NewSecret generates a new signing secret for an existing webhook.
	NewSecret bool `json:"new_secret,omitempty"`
	// AllowHTTP accepts a new destination with plain HTTP beyond private addresses. It is set only in requests.
	AllowHTTP bool `json:"allow_http,omitempty"`
}

// describeDestination converts the rules of one destination, without its secret.
func describeDestination(rules ...bucket.NotificationRule) NotificationDestination {
	out := NotificationDestination{URL: rules[0].URL, Webhook: rules[0].Webhook}
	for _, n := range rules {
		out.Rules = append(out.Rules, NotificationRule{ID: n.ID, Events: n.Events, Prefix: n.Prefix, Suffix: n.Suffix})
	}
	return out
}

// GetNotifications returns the rules and the delivery status of each webhook of a bucket.
func (h *Handler) GetNotifications(r route.Request, b bucket.Bucket, _ route.NoBody) (Notifications, error) {
	out := Notifications{Destinations: []NotificationDestination{}}
	for _, feed := range b.NotificationFeeds().Split() {
		s, err := h.Webhooks.Status(r.Ctx, b.ID, feed)
		if err != nil {
			return out, err
		}
		to := describeDestination(b.RulesOfFeed(feed)...)
		to.State = &NotificationStatus{s.Backlog, s.Oldest, s.Dropped, s.Error}
		out.Destinations = append(out.Destinations, to)
	}
	return out, nil
}

// SetNotification adds or changes a private webhook. The response includes the secret that signs its events.
func (h *Handler) SetNotification(r route.Request, b bucket.Bucket, in SetNotificationRequest) (
	NotificationDestination, error) {
	if err := route.CheckTransport(in.URL, in.AllowHTTP, diagnosis.ListDestinationURLs(&b)...); err != nil {
		return NotificationDestination{}, err
	}
	n, err := h.Buckets.SetPrivateWebhook(r.Ctx, b,
		bucket.NotificationRule{URL: in.URL, Events: in.Events, Prefix: in.Prefix, Suffix: in.Suffix}, in.NewSecret)
	out := describeDestination(n)
	out.Secret = n.Secret
	return out, err
}

// RemoveNotificationRequest is a request to remove one webhook from a bucket. The destination is not part of the
// request's URL, which is logged, because it may contain a token.
type RemoveNotificationRequest struct {
	Destination string `json:"destination"` // the URL of a private webhook, or the name of a shared one
}

// RemoveNotification serves POST /v1/buckets/{name}/notifications/remove.
func (h *Handler) RemoveNotification(r route.Request, in RemoveNotificationRequest) (route.EmptyResponse, error) {
	if in.Destination == "" {
		return route.EmptyResponse{}, route.BadRequest("specify the destination: a URL or the name of a shared webhook")
	}
	return route.EmptyResponse{}, h.removeNotifications(r, in.Destination)
}

// DeleteNotifications serves DELETE /v1/buckets/{name}/notifications.
func (h *Handler) DeleteNotifications(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.removeNotifications(r, "")
}

func (h *Handler) removeNotifications(r route.Request, destination string) error {
	b, err := h.Buckets.ByName(r.Ctx, r.HTTP.PathValue("name"))
	if err != nil {
		return err
	}
	return h.Buckets.RemoveNotifications(r.Ctx, b, destination)
}

// summarizeNotifications describes a bucket's webhooks for the read scope, which must not see their URLs,
// because those may contain tokens.
func summarizeNotifications(b *bucket.Bucket) (list []NotificationDestination) {
	for _, feed := range b.NotificationFeeds().Split() {
		to := describeDestination(b.RulesOfFeed(feed)...)
		to.URL = ""
		list = append(list, to)
	}
	return list
}

// SubscribeWebhookRequest is a request to send a bucket's events to a shared webhook.
type SubscribeWebhookRequest struct {
	Webhook string   `json:"webhook"`
	Events  []string `json:"events,omitempty"` // if empty, all events that create or remove objects
	Prefix  string   `json:"prefix,omitempty"`
	Suffix  string   `json:"suffix,omitempty"`
}

// SubscribeWebhook adds or replaces the rule whose ID is the webhook's name in a bucket's S3 notification
// configuration. It keeps all other rules, including those for the same webhook.
func (h *Handler) SubscribeWebhook(r route.Request, in SubscribeWebhookRequest) (Bucket, error) {
	if len(in.Events) == 0 {
		in.Events = bucket.DefaultEvents()
	}
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		w, err := h.Buckets.WebhookFor(r.Ctx, b.Name, in.Webhook)
		if err != nil {
			return err
		}
		rule := bucket.NotificationRule{
			ID:      w.Name,
			Webhook: w.Name,
			ARN:     w.ARN(),
			Events:  in.Events,
			Prefix:  in.Prefix,
			Suffix:  in.Suffix,
		}
		rules := replaceOrAppend(b.NotificationRules, rule,
			func(o bucket.NotificationRule) bool { return o.ID == rule.ID && o.Webhook == rule.Webhook })
		if err := h.Buckets.SetNotificationRules(r.Ctx, *b, rules); err != nil {
			return err
		}
		*b, err = h.Buckets.ByName(r.Ctx, b.Name) // the store has assigned the rule's feed
		return err
	})
}
