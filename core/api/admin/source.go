package admin

import (
	"granary/core/cluster/membership"
	"granary/core/store/bucket"
)

// Source is a bucket of another store that is being imported.
type Source struct {
	Endpoint string `json:"endpoint"`
	Bucket   string `json:"bucket"` // there
	Region   string `json:"region,omitempty"`
	Key      string `json:"key"`              // of access, there
	Secret   string `json:"secret,omitempty"` // only in requests
	Since    int64  `json:"since,omitempty"`  // only in answers: when it began, in seconds since 1970
	// AllowDotSegments also forwards keys with a "." or ".." segment.
	AllowDotSegments bool `json:"allow_dot_segments,omitempty"`
}

func sourceOf(s *bucket.Source) *Source {
	if s == nil {
		return nil
	}
	return &Source{Endpoint: s.Endpoint, Bucket: s.Bucket, Region: s.Region, Key: s.Key, Since: s.Since,
		AllowDotSegments: s.AllowDotSegments}
}

func (h *Handler) setSource(r request, in Source) (Done, error) {
	return Done{}, h.changeSource(r, (*bucket.Source)(&in))
}

func (h *Handler) endSource(r request, _ none) (Done, error) { return Done{}, h.changeSource(r, nil) }

func (h *Handler) changeSource(r request, s *bucket.Source) error {
	if err := h.Cluster.Require(membership.LevelReadThrough); err != nil {
		return err
	}
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return err
	}
	return h.Buckets.SetSource(r.ctx, b, s)
}
