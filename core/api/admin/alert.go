package admin

import (
	"context"
	"errors"
	"time"

	"granary/core/service/alert"
	"granary/core/service/health"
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
}

func errNoAlerts() error { return errMissingComponent("does not send alerts") }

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

func (h *Handler) listAlertDestinations(request, NoBody) ([]AlertDestination, error) {
	if h.Alerts == nil {
		return nil, errNoAlerts()
	}
	all, err := h.Alerts.Destinations()
	out := []AlertDestination{}
	for _, d := range all {
		out = append(out, h.describeAlertDestination(d))
	}
	return out, err
}

func (h *Handler) setAlertDestination(r request, in SetAlertDestinationRequest) (AlertDestination, error) {
	d, err := h.putAlertDestination(r, r.http.PathValue("name"), in.URL)
	if err != nil {
		return AlertDestination{}, err
	}
	return h.describeAlertDestination(d), nil
}

// putAlertDestination adds a destination, or changes its URL. A change silences the former recipient, so it is
// protected like a removal.
func (h *Handler) putAlertDestination(r request, name, url string) (d alert.Destination, err error) {
	if h.Alerts == nil {
		return d, errNoAlerts()
	}
	set := func() (err error) {
		d, err = h.Alerts.SetDestination(r.ctx, name, url)
		return err
	}
	old, err := h.Alerts.ReadDestination(r.ctx, name)
	switch {
	case errors.Is(err, alert.ErrNoSuchDestination), err == nil && old.URL == url:
		err = set()
	case err == nil:
		err = h.runProtected(r, protectedOperation{"change the URL of the alert destination " + name, url}, set)
	}
	return d, err
}

// removeAlertDestination is a protected operation, because a waiting period helps only if somebody hears of it.
func (h *Handler) removeAlertDestination(r request, _ NoBody) (EmptyResponse, error) {
	if h.Alerts == nil {
		return EmptyResponse{}, errNoAlerts()
	}
	d, err := h.Alerts.ReadDestination(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return EmptyResponse{}, err
	}
	return EmptyResponse{}, h.runProtected(r, protectedOperation{"remove the alert destination " + d.Name, d.Added},
		func() error { return h.Alerts.RemoveDestination(r.ctx, d.Name) })
}

func (h *Handler) testAlertDestination(r request, _ NoBody) (EmptyResponse, error) {
	if h.Alerts == nil {
		return EmptyResponse{}, errNoAlerts()
	}
	return EmptyResponse{}, h.Alerts.SendTest(r.ctx, r.http.PathValue("name"))
}

// backupAlertDestinations returns a backup entry for each alert destination.
func (h *Handler) backupAlertDestinations() (entries []BackupEntry, err error) {
	if h.Alerts == nil {
		return nil, nil
	}
	all, err := h.Alerts.Destinations()
	for _, d := range all {
		entries = append(entries, BackupEntry{Alert: d.Name, Row: []byte(d.URL)})
	}
	return entries, err
}

// LocalWarnings returns the warnings of the status that rest on this node's own observation. It sends no
// messages. After an error, the list is incomplete.
func (h *Handler) LocalWarnings(ctx context.Context) (health.Warnings, error) {
	f := h.ProcessInfo(ctx)
	list, err := h.localWarnings(f, h.Cluster.Status())
	if h.Health != nil {
		self := health.NodeSpace{ID: h.Env.Self().String(), Name: f.Name, SpaceUsage: h.Health.LocalSpace(ctx)}
		if !self.Unknown {
			list = append(list, spaceWarnings([]health.NodeSpace{self})...)
		}
	}
	return list, err
}

// StatusWarnings returns all warnings of the status. After an error, the list is incomplete.
//
// Cost: a round trip to every node.
func (h *Handler) StatusWarnings(ctx context.Context) (health.Warnings, error) {
	f, c := h.ProcessInfo(ctx), h.statusWithMissingBlocks(ctx)
	s := Status{Nodes: h.describeNodes(f, c)}
	surveyErr := h.addHealthToStatus(ctx, &s)
	list, err := h.collectWarnings(ctx, f, c, &s)
	return list, errors.Join(surveyErr, err)
}
