package admin

import "granary/core/store/bucket"

func notificationOf(n *bucket.Notification) Notification {
	return Notification{URL: n.URL, Events: n.Events, Prefix: n.Prefix, Suffix: n.Suffix}
}

// notification says which webhook is told of a bucket's changes, and how that goes. Without one the answer is
// empty.
func (h *Handler) notification(r request, _ none) (Notification, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil || b.Notification == nil || h.Webhooks == nil {
		return Notification{}, err
	}
	s, err := h.Webhooks.State(r.ctx, b.ID)
	n := notificationOf(b.Notification)
	n.State = &NotificationState{s.Waiting, s.Oldest, s.Dropped, s.Error}
	return n, err
}

// setNotification has a webhook told of a bucket's changes. The answer has the secret that signs them.
func (h *Handler) setNotification(r request, in NewNotification) (Notification, error) {
	n, err := h.changeNotification(r, func(now *bucket.Notification) *bucket.Notification {
		next := &bucket.Notification{URL: in.URL, Events: in.Events, Prefix: in.Prefix, Suffix: in.Suffix}
		if now != nil && now.URL == in.URL && !in.NewSecret { // another receiver must not know it
			next.Secret = now.Secret
		}
		return next
	})
	if err != nil {
		return Notification{}, err
	}
	out := notificationOf(n)
	out.Secret = n.Secret
	return out, nil
}

func (h *Handler) deleteNotification(r request, _ none) (Done, error) {
	_, err := h.changeNotification(r, func(*bucket.Notification) *bucket.Notification { return nil })
	return Done{}, err
}

func (h *Handler) changeNotification(r request, change func(*bucket.Notification) *bucket.Notification) (
	*bucket.Notification, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return nil, err
	}
	return h.Buckets.SetNotification(r.ctx, b, change)
}
