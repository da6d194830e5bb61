package bucketapi

import (
	"granary/core/api/admin/route"
	"granary/core/s3/importstate"
	"granary/core/service/diagnosis"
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
	// AllowHTTP accepts a new destination with plain HTTP beyond private addresses. It is set only in requests.
	AllowHTTP bool `json:"allow_http,omitempty"`
}

func importSourceOf(s *bucket.ImportSource) *ImportSource {
	if s == nil {
		return nil
	}
	return &ImportSource{
		Endpoint:         s.Endpoint,
		Bucket:           s.Bucket,
		Region:           s.Region,
		Key:              s.Key,
		Since:            s.Since,
		AllowDotSegments: s.AllowDotSegments,
	}
}

// SetReadThrough serves PUT /v1/buckets/{name}/read-through.
func (h *Handler) SetReadThrough(r route.Request, b bucket.Bucket, in ImportSource) (route.EmptyResponse, error) {
	if err := route.CheckTransport(in.Endpoint, in.AllowHTTP, diagnosis.ListDestinationURLs(&b)...); err != nil {
		return route.EmptyResponse{}, err
	}
	source := &bucket.ImportSource{
		Endpoint:         in.Endpoint,
		Bucket:           in.Bucket,
		Region:           in.Region,
		Key:              in.Key,
		Secret:           in.Secret,
		Since:            in.Since,
		AllowDotSegments: in.AllowDotSegments,
	}
	return route.EmptyResponse{}, h.Buckets.SetImportSource(r.Ctx, b, source)
}

// DisableReadThrough serves DELETE /v1/buckets/{name}/read-through.
func (h *Handler) DisableReadThrough(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	// The state comes first, so that no repeated import can enable read-through again.
	_, err := h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if !importstate.IsRunning(b.Tags) {
			return nil
		}
		return h.Buckets.SetTags(r.Ctx, *b, importstate.Finish(b.Tags))
	})
	if err != nil {
		return route.EmptyResponse{}, err
	}
	b, err := h.Buckets.ByName(r.Ctx, r.HTTP.PathValue("name"))
	if err != nil {
		return route.EmptyResponse{}, err
	}
	return route.EmptyResponse{}, h.Buckets.SetImportSource(r.Ctx, b, nil)
}

// ListUnlistedKeys returns the keys that read-through has found in the source although its listings omit them.
func (h *Handler) ListUnlistedKeys(r route.Request, b bucket.Bucket, _ route.NoBody) ([]string, error) {
	keys, err := h.Buckets.UnlistedKeys(r.Ctx, b.ID)
	return append([]string{}, keys...), err
}
