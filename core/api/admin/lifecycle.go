package admin

import (
	"encoding/hex"
)

// LifecyclePreview counts the data that a bucket's lifecycle rules would delete now, for one page of the
// bucket.
type LifecyclePreview struct {
	Objects  int64 `json:"objects"`
	Versions int64 `json:"versions"` // noncurrent versions and delete markers
	Uploads  int64 `json:"uploads"`
	Bytes    int64 `json:"bytes"` // space that would be freed
	// Next is the `from` parameter for the next page, or empty on the last page.
	Next string `json:"next,omitempty"`
}

// LifecyclePreviewQuery selects a page of a lifecycle preview.
type LifecyclePreviewQuery struct {
	From string `query:"from" json:"-"` // value of next in the previous page
}

// previewLifecycle counts the objects, versions and uploads that a bucket's lifecycle rules would delete now.
func (h *Handler) previewLifecycle(r request, q LifecyclePreviewQuery) (LifecyclePreview, error) {
	from, err := hex.DecodeString(q.From)
	if err != nil {
		return LifecyclePreview{}, badRequest("invalid from parameter: use the value of next from the previous " +
			"response")
	}
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil || h.Objects == nil {
		return LifecyclePreview{}, err
	}
	part, err := h.Objects.PreviewExpiration(r.ctx, &b, h.Env.Wall(), from)
	return LifecyclePreview{Objects: part.Objects, Versions: part.Versions, Uploads: part.Uploads, Bytes: part.Bytes,
		Next: hex.EncodeToString(part.Next)}, err
}
