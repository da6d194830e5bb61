package lockapi

import (
	"cmp"
	"fmt"
	"net/http"
	"time"

	"granary/core/api/admin/route"
	"granary/core/store/bucket"
)

// ObjectLockStatus holds the cluster-wide object lock settings and the admin requests that object lock
// delays.
type ObjectLockStatus struct {
	MaxRetentionDays int `json:"max_retention_days"`
	// DelaySeconds is the waiting period for protected requests to the responding node.
	DelaySeconds int64            `json:"delay_seconds"`
	Requests     []DelayedRequest `json:"requests"`
}

// DelayedRequest is a protected admin request that the same token can repeat once after a waiting period.
type DelayedRequest struct {
	ID        string    `json:"id"`
	Token     string    `json:"token"` // token name
	Operation string    `json:"operation"`
	NotBefore time.Time `json:"not_before"`
	Expires   time.Time `json:"expires"`
	// Ready is set once the waiting period has ended. This is later than NotBefore if the cluster was down in
	// between.
	Ready bool `json:"ready"`
}

// SetMaxRetentionRequest is a request to set a maximum retention. 0 removes a bucket's maximum, or restores the
// cluster's default.
type SetMaxRetentionRequest struct {
	Days *int `json:"max_retention_days"`
}

// GetObjectLockStatus serves GET /v1/object-lock.
func (h *Handler) GetObjectLockStatus(route.Request, route.NoBody) (s ObjectLockStatus, err error) {
	s = ObjectLockStatus{DelaySeconds: int64(h.waitingPeriod() / time.Second), Requests: []DelayedRequest{}}
	if s.MaxRetentionDays, err = h.Buckets.Cluster().MaxRetention(); err != nil {
		return s, err
	}
	all, err := h.Buckets.Cluster().DelayedRequests()
	for _, d := range all {
		s.Requests = append(s.Requests, h.describeDelayedRequest(d))
	}
	return s, err
}

// CancelDelayedRequest deletes every delayed request with the given short ID. There can be several, because a token
// holder could search for two requests with colliding short IDs.
func (h *Handler) CancelDelayedRequest(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	all, err := h.Buckets.Cluster().DelayedRequests()
	if err != nil {
		return route.EmptyResponse{}, err
	}

	id, found := r.HTTP.PathValue("id"), false
	for _, d := range all {
		if h.describeDelayedRequest(d).ID != id {
			continue
		}
		if err := h.Buckets.Cluster().DeleteDelayedRequest(r.Ctx, d.ID); err != nil {
			return route.EmptyResponse{}, err
		}
		found = true
	}

	if !found {
		return route.EmptyResponse{}, &route.Error{
			Status:  http.StatusNotFound,
			Code:    "no_such_request",
			Message: fmt.Sprintf("no delayed request has the id %.40q", id),
			Hint:    "see granary object-lock status",
		}
	}
	return route.EmptyResponse{}, nil
}

// SetClusterMaxRetention sets the cluster's maximum retention. Lowering it takes effect immediately. Raising
// it is a protected operation, because the maximum bounds how long a token holder, who can create keys, can
// tie up disk space.
func (h *Handler) SetClusterMaxRetention(r route.Request, in SetMaxRetentionRequest) (ObjectLockStatus, error) {
	if in.Days == nil {
		return ObjectLockStatus{}, route.BadRequest("no max_retention_days given")
	}
	days := cmp.Or(*in.Days, bucket.DefaultMaxRetentionDays)
	current, err := h.Buckets.Cluster().MaxRetention()
	if err = cmp.Or(err, bucket.CheckMaxRetention(days)); err != nil {
		return ObjectLockStatus{}, err
	}

	set := func() error { return h.Buckets.SetClusterMaxRetention(r.Ctx, days) }
	if days > current {
		err = h.RunProtected(r, Operation{Text: fmt.Sprintf("raise the maximum retention to %d days",
			days)}, set)
	} else {
		err = set()
	}
	if err != nil {
		return ObjectLockStatus{}, err
	}
	return h.GetObjectLockStatus(r, nil)
}
