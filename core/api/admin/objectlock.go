package admin

import (
	"cmp"
	"fmt"
	"net/http"
	"time"

	"granary/core/store/bucket"
)

// ObjectLockStatus has the cluster-wide settings of object lock, and the requests that it delays.
type ObjectLockStatus struct {
	MaxRetentionDays int `json:"max_retention_days"`
	// DelaySeconds is the waiting period of requests to the answering node.
	DelaySeconds int64            `json:"delay_seconds"`
	Requests     []DelayedRequest `json:"requests"`
}

// DelayedRequest is a request that its token can repeat once after a waiting period.
type DelayedRequest struct {
	ID        string    `json:"id"`
	Token     string    `json:"token"` // its name
	Operation string    `json:"operation"`
	NotBefore time.Time `json:"not_before"`
	Expires   time.Time `json:"expires"`
	// Ready is set once the wait has ended. That is after NotBefore if the cluster was off in between.
	Ready bool `json:"ready"`
}

// MaxRetention sets a maximum retention. 0 removes that of a bucket, and restores the cluster's default.
type MaxRetention struct {
	Days *int `json:"max_retention_days"`
}

func (h *Handler) objectLockRoutes() {
	route(h, ScopeRead, "GET /v1/object-lock", h.objectLockStatus)
	route(h, ScopeAdmin, "PUT /v1/object-lock", h.setClusterMaxRetention)
	route(h, ScopeAdmin, "DELETE /v1/object-lock/requests/{id}", h.cancelDelayed)
	route(h, ScopeKeys, "PUT /v1/buckets/{name}/max-retention", h.setMaxRetention)
}

func (h *Handler) objectLockStatus(request, none) (s ObjectLockStatus, err error) {
	s = ObjectLockStatus{DelaySeconds: int64(h.lockDelay() / time.Second), Requests: []DelayedRequest{}}
	if s.MaxRetentionDays, err = h.Buckets.ClusterMaxRetention(); err != nil {
		return s, err
	}
	all, err := h.Buckets.DelayedRequests()
	for _, d := range all {
		s.Requests = append(s.Requests, h.describeDelayed(d))
	}
	return s, err
}

// cancelDelayed deletes every request with the id. A token holder could search for two requests whose short
// ids collide.
func (h *Handler) cancelDelayed(r request, _ none) (Done, error) {
	if err := h.Buckets.Fresh(r.ctx); err != nil {
		return Done{}, err
	}
	all, err := h.Buckets.DelayedRequests()
	if err != nil {
		return Done{}, err
	}
	id, found := r.http.PathValue("id"), false
	for _, d := range all {
		if h.describeDelayed(d).ID != id {
			continue
		}
		if err := h.Buckets.DeleteDelayedRequest(r.ctx, d.ID); err != nil {
			return Done{}, err
		}
		found = true
	}
	if !found {
		return Done{}, &Error{Status: http.StatusNotFound, Code: "no_such_request",
			Message: fmt.Sprintf("no delayed request has the id %.40q", id),
			Hint:    "see granary object-lock status"}
	}
	return Done{}, nil
}

// setClusterMaxRetention lowers the maximum at once. Raising it is protected: the maximum bounds how long a
// token holder, who can create keys, can occupy the disks.
func (h *Handler) setClusterMaxRetention(r request, in MaxRetention) (ObjectLockStatus, error) {
	if in.Days == nil {
		return ObjectLockStatus{}, badRequest("no max_retention_days given")
	}
	days := cmp.Or(*in.Days, bucket.DefaultMaxRetentionDays)
	present, err := h.Buckets.ClusterMaxRetention()
	if err = cmp.Or(err, bucket.CheckMaxRetention(days)); err != nil {
		return ObjectLockStatus{}, err
	}
	set := func() error { return h.Buckets.SetClusterMaxRetention(r.ctx, days) }
	if days > present {
		err = h.protect(r, operation{text: fmt.Sprintf("raise the maximum retention to %d days", days)}, set)
	} else {
		err = set()
	}
	if err != nil {
		return ObjectLockStatus{}, err
	}
	return h.objectLockStatus(r, none{})
}

func (h *Handler) setMaxRetention(r request, in MaxRetention) (Bucket, error) {
	if in.Days == nil {
		return Bucket{}, badRequest("no max_retention_days given")
	}
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return Bucket{}, err
	}
	if err := h.Buckets.SetMaxRetention(r.ctx, b, *in.Days); err != nil {
		return Bucket{}, err
	}
	b.MaxRetentionDays = *in.Days
	return bucketOf(b), nil
}
