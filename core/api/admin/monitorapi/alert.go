package monitorapi

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/service/alert"
)

// AlertDestination describes a receiver of alerts, without the secret parts of its URL.
type AlertDestination struct {
	Name string `json:"name"`
	// Service is the scheme and host of the URL.
	Service string `json:"service"`
	// Pending is the number of alerts that the destination has not received yet.
	Pending int `json:"pending"`
	// PendingSeconds is the age of the oldest of them.
	PendingSeconds int64 `json:"pending_seconds,omitempty"`
	// Error is why the responding node's last attempt to deliver them failed.
	Error string `json:"error,omitempty"`
}

// SetAlertDestinationRequest is a request to add a receiver of alerts, or to change its URL.
type SetAlertDestinationRequest struct {
	// URL has the scheme ntfy, smtp, matrix, https or http. Only a backup returns it.
	URL string `json:"url"`
	// AllowHTTP accepts a new destination with plain HTTP beyond private addresses. It is set only in requests.
	AllowHTTP bool `json:"allow_http,omitempty"`
}

func (h *Handler) describeAlertDestination(d alert.Destination) AlertDestination {
	s := h.Alerts.Status(d)
	out := AlertDestination{Name: d.Name, Pending: s.Pending, PendingSeconds: int64(s.Age / time.Second)}
	var err error
	if out.Service, err = h.Alerts.Sender.Describe(d.URL); err != nil { // another version has accepted the URL
		out.Error = err.Error()
	} else if s.LastErr != nil {
		out.Error = s.LastErr.Error()
	}
	return out
}

// ListAlertDestinations serves GET /v1/alerts.
func (h *Handler) ListAlertDestinations(route.Request, route.NoBody) ([]AlertDestination, error) {
	all, err := h.Alerts.Destinations()
	out := []AlertDestination{}
	for _, d := range all {
		out = append(out, h.describeAlertDestination(d))
	}
	return out, err
}

// SetAlertDestination serves PUT /v1/alerts/{name}.
func (h *Handler) SetAlertDestination(r route.Request, in SetAlertDestinationRequest) (AlertDestination, error) {
	if _, err := h.Alerts.Sender.Describe(in.URL); err != nil {
		return AlertDestination{}, fmt.Errorf("%w: %w", alert.ErrInvalidDestination, err)
	}
	all, err := h.Alerts.Destinations()
	if err != nil {
		return AlertDestination{}, err
	}
	isStored := slices.ContainsFunc(all, func(d alert.Destination) bool { return d.URL == in.URL })
	if err := route.CheckTransport(in.URL, in.AllowHTTP || isStored); err != nil {
		return AlertDestination{}, err
	}
	d, err := h.PutAlertDestination(r, r.HTTP.PathValue("name"), in.URL)
	if err != nil {
		return AlertDestination{}, err
	}
	return h.describeAlertDestination(d), nil
}

// PutAlertDestination adds a destination, or changes its URL. A change silences the former recipient, so it is
// protected like a removal.
func (h *Handler) PutAlertDestination(r route.Request, name, url string) (d alert.Destination, err error) {
	set := func() (err error) {
		d, err = h.Alerts.SetDestination(r.Ctx, name, url)
		return err
	}
	old, err := h.Alerts.ReadDestination(r.Ctx, name)
	switch {
	case errors.Is(err, alert.ErrNoSuchDestination), err == nil && old.URL == url:
		err = set()
	case err == nil:
		err = h.Delays.RunProtected(r, lockapi.Operation{
			Text:      "change the URL of the alert destination " + name,
			Arguments: url,
		}, set)
	}
	return d, err
}

// RemoveAlertDestination is a protected operation, because a waiting period helps only if somebody hears of it.
func (h *Handler) RemoveAlertDestination(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	d, err := h.Alerts.ReadDestination(r.Ctx, r.HTTP.PathValue("name"))
	if err != nil {
		return route.EmptyResponse{}, err
	}
	return route.EmptyResponse{}, h.Delays.RunProtected(r, lockapi.Operation{
		Text: "remove the alert destination " +
			d.Name,
		Arguments: d.Added,
	}, func() error { return h.Alerts.RemoveDestination(r.Ctx, d.Name) })
}

// TestAlertDestination serves POST /v1/alerts/{name}/test.
func (h *Handler) TestAlertDestination(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Alerts.SendTest(r.Ctx, r.HTTP.PathValue("name"))
}
