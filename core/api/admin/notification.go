package admin

import "granary/core/store/bucket"

func notificationOf(n *bucket.NotificationConfig) Notification {
	return Notification{URL: n.URL, Events: n.Events, Prefix: n.Prefix, Suffix: n.Suffix}
}

// notificationStatus returns a bucket's event notification configuration and delivery status. The response is
// empty if notifications are disabled.
func (h *Handler) notificationStatus(r request, _ noBody) (Notification, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil || b.Notification == nil || h.Webhooks == nil {
		return Notification{}, err
	}
	s, err := h.Webhooks.Status(r.ctx, b.ID)
	n := notificationOf(b.Notification)
	n.State = &NotificationStatus{s.Backlog, s.Oldest, s.Dropped, s.Error}
	return n, err
}

// setNotification enables event notifications for a bucket. The response includes the secret that signs them.
func (h *Handler) setNotification(r request, in SetNotificationRequest) (Notification, error) {
	n, err := h.changeNotification(r, func(current *bucket.NotificationConfig) *bucket.NotificationConfig {
		next := &bucket.NotificationConfig{URL: in.URL, Events: in.Events, Prefix: in.Prefix, Suffix: in.Suffix}
		// a different receiver must not learn the old secret
		if current != nil && current.URL == in.URL && !in.NewSecret {
			next.Secret = current.Secret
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

func (h *Handler) deleteNotification(r request, _ noBody) (EmptyResponse, error) {
	_, err := h.changeNotification(r, func(*bucket.NotificationConfig) *bucket.NotificationConfig { return nil })
	return EmptyResponse{}, err
}

func (h *Handler) changeNotification(r request, change func(*bucket.NotificationConfig) *bucket.NotificationConfig) (
	*bucket.NotificationConfig, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return nil, err
	}
	return h.Buckets.SetNotification(r.ctx, b, change)
}
