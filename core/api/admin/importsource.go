package admin

import (
	"granary/core/cluster/membership"
	"granary/core/store/bucket"
)

// ImportSource is a bucket in another S3 store that is being imported.
type ImportSource struct {
	Endpoint string `json:"endpoint"`
	Bucket   string `json:"bucket"` // bucket name in the remote store
	Region   string `json:"region,omitempty"`
	Key      string `json:"key"`              // access key ID in the remote store
	Secret   string `json:"secret,omitempty"` // set only in requests
	Since    int64  `json:"since,omitempty"`  // start of the import in Unix seconds; set only in responses
	// AllowDotSegments also forwards object keys that contain a "." or ".." path segment.
	AllowDotSegments bool `json:"allow_dot_segments,omitempty"`
}

func sourceOf(s *bucket.Source) *ImportSource {
	if s == nil {
		return nil
	}
	return &ImportSource{Endpoint: s.Endpoint, Bucket: s.Bucket, Region: s.Region, Key: s.Key, Since: s.Since,
		AllowDotSegments: s.AllowDotSegments}
}

func (h *Handler) setSource(r request, in ImportSource) (Empty, error) {
	return Empty{}, h.changeSource(r, (*bucket.Source)(&in))
}

func (h *Handler) clearSource(r request, _ noBody) (Empty, error) {
	return Empty{}, h.changeSource(r, nil)
}

func (h *Handler) changeSource(r request, s *bucket.Source) error {
	if err := h.Cluster.RequireLevel(membership.LevelReadThrough); err != nil {
		return err
	}
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return err
	}
	return h.Buckets.SetSource(r.ctx, b, s)
}
