package bucketapi

import (
	"cmp"
	"time"

	"granary/core/api/admin/route"
	"granary/core/service/diagnosis"
	"granary/core/store/bucket"
)

// ReplicationTarget is the bucket in another S3 store to which a bucket is replicated.
type ReplicationTarget struct {
	Endpoint string `json:"endpoint,omitempty"` // empty if replication is disabled
	Bucket   string `json:"bucket,omitempty"`   // bucket name in the remote store
	Region   string `json:"region,omitempty"`
	Key      string `json:"key,omitempty"`    // access key ID in the remote store
	Secret   string `json:"secret,omitempty"` // set only in requests
	Prefix   string `json:"prefix,omitempty"` // prepended to every key in the target
	// Deletions enables replication of deletions to the target.
	Deletions bool `json:"deletions,omitempty"`
	// AllowDotSegments also forwards object keys that contain a "." or ".." path segment.
	AllowDotSegments bool `json:"allow_dot_segments,omitempty"`
	// K2VEndpoint is the K2V endpoint of the target. If it is set, K2V items and their deletions are replicated.
	K2VEndpoint string `json:"k2v_endpoint,omitempty"`
	// AllowHTTP accepts a new destination with plain HTTP beyond private addresses. It is set only in requests.
	AllowHTTP bool `json:"allow_http,omitempty"`
	// State is the replication status. It is set only in responses to GET.
	State *ReplicationStatus `json:"state,omitempty"`
}

// ReplicationStatus reports a bucket's replication backlog and errors.
type ReplicationStatus struct {
	Pending     int64        `json:"pending"`      // number of changes in the backlog
	Lag         int64        `json:"lag_seconds"`  // age of the oldest pending change
	PendingKeys []PendingKey `json:"pending_keys"` // first pending keys; empty for the read scope
	// Listing is set while the initial copy is still enumerating objects. Listed counts the objects
	// enumerated so far.
	Listing     bool     `json:"listing,omitempty"`
	Listed      int64    `json:"listed,omitempty"`
	Failed      int      `json:"failed,omitempty"`      // keys that failed and will be retried
	Error       string   `json:"error,omitempty"`       // error that blocks all replication
	Unsupported []string `json:"unsupported,omitempty"` // features or headers that the target does not keep
	// ItemsSyncedAt is the time up to which the target has the K2V items. It is absent until the first pass ends.
	ItemsSyncedAt time.Time `json:"items_synced_at,omitzero"`
	ItemsError    string    `json:"items_error,omitempty"` // error of the last pass over the K2V items
}

// PendingKey is an object key that is out of date in the replication target.
type PendingKey struct {
	Key   string    `json:"key"`
	Since time.Time `json:"since"`
	Error string    `json:"error,omitempty"` // error of the last attempt
}

// ReplicationTargetOf describes a replication target without its secret. It returns the zero value for nil.
func ReplicationTargetOf(c *bucket.ReplicationTarget) ReplicationTarget {
	if c == nil {
		return ReplicationTarget{}
	}
	return ReplicationTarget{
		Endpoint:         c.Endpoint,
		Bucket:           c.Bucket,
		Region:           c.Region,
		Key:              c.Key,
		Prefix:           c.Prefix,
		Deletions:        c.Deletions,
		AllowDotSegments: c.AllowDotSegments,
		K2VEndpoint:      c.K2VEndpoint,
	}
}

// GetReplication returns a bucket's replication target and backlog.
func (h *Handler) GetReplication(r route.Request, b bucket.Bucket, _ route.NoBody) (ReplicationTarget, error) {
	if b.Replication == nil {
		return ReplicationTarget{}, nil
	}
	s, err := h.Replicator.Status(r.Ctx, b.ID)
	if err != nil {
		return ReplicationTarget{}, err
	}

	out := ReplicationTargetOf(b.Replication)
	out.State = &ReplicationStatus{
		Pending:     s.Backlog,
		PendingKeys: []PendingKey{},
		Listing:     s.Backfilling,
		Listed:      s.Backfilled,
		Failed:      s.Failed,
		Error:       s.Error,
		Unsupported: s.Unsupported,
		ItemsError:  s.Items.Error,
	}
	if s.Items.SyncedAt > 0 {
		out.State.ItemsSyncedAt = time.UnixMilli(s.Items.SyncedAt).UTC()
	}
	if s.Since > 0 {
		out.State.Lag = max(0, h.Env.Wall().UnixMilli()-s.Since) / 1000
	}

	if !route.HasScope(r.HTTP, route.ScopeKeys) { // error messages can contain object keys too
		for _, text := range []*string{&out.State.Error, &out.State.ItemsError} {
			if *text != "" {
				*text = "the error is shown only to tokens with the keys or admin scope"
			}
		}
		return out, nil
	}
	for _, l := range s.Pending {
		since := time.UnixMilli(l.Since).UTC()
		out.State.PendingKeys = append(out.State.PendingKeys, PendingKey{string(l.Key), since, l.Error})
	}
	return out, nil
}

// SetReplication serves PUT /v1/buckets/{name}/replication.
func (h *Handler) SetReplication(r route.Request, b bucket.Bucket, in ReplicationTarget) (ReplicationTarget, error) {
	stored := diagnosis.ListDestinationURLs(&b)
	err := cmp.Or(route.CheckTransport(in.Endpoint, in.AllowHTTP, stored...),
		route.CheckTransport(in.K2VEndpoint, in.AllowHTTP, stored...))
	if err != nil {
		return ReplicationTarget{}, err
	}
	to := &bucket.ReplicationTarget{
		Endpoint:         in.Endpoint,
		Bucket:           in.Bucket,
		Region:           in.Region,
		Key:              in.Key,
		Secret:           in.Secret,
		Prefix:           in.Prefix,
		Deletions:        in.Deletions,
		AllowDotSegments: in.AllowDotSegments,
		K2VEndpoint:      in.K2VEndpoint,
	}
	return ReplicationTargetOf(to), h.Replicator.SetDestination(r.Ctx, b, to)
}

// DisableReplication serves DELETE /v1/buckets/{name}/replication.
func (h *Handler) DisableReplication(r route.Request, b bucket.Bucket, _ route.NoBody) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Replicator.SetDestination(r.Ctx, b, nil)
}
