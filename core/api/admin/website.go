package admin

import "granary/core/s3/website"

// Website is the static website hosting configuration of a bucket.
type Website struct {
	Index string `json:"index"`           // index document of each directory
	Error string `json:"error,omitempty"` // error document; empty for the default page
}

func websiteOf(s *website.Config) *Website {
	if s == nil {
		return nil
	}
	return &Website{Index: s.Index, Error: s.Error}
}

// setWebsite enables static website hosting for a bucket. It preserves existing redirect rules.
func (h *Handler) setWebsite(r request, in Website) (EmptyResponse, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return EmptyResponse{}, err
	}
	site := &website.Config{Index: in.Index, Error: in.Error}
	if b.Website != nil {
		site.Rules = b.Website.Rules
	}
	if err := site.Check(); err != nil {
		return EmptyResponse{}, badRequest("%v", err)
	}
	return EmptyResponse{}, h.Buckets.SetWebsite(r.ctx, b, site)
}
