package admin

import "granary/core/s3/website"

// Site has the pages of a bucket that is a web site.
type Site struct {
	Index string `json:"index"`           // of each folder
	Error string `json:"error,omitempty"` // empty: a plain one
}

func siteOf(s *website.Site) *Site {
	if s == nil {
		return nil
	}
	return &Site{Index: s.Index, Error: s.Error}
}

// setSite makes a bucket a web site. Its rules for redirects stay.
func (h *Handler) setSite(r request, in Site) (Done, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return Done{}, err
	}
	site := &website.Site{Index: in.Index, Error: in.Error}
	if b.Site != nil {
		site.Rules = b.Site.Rules
	}
	if err := site.Check(); err != nil {
		return Done{}, badRequest("%v", err)
	}
	return Done{}, h.Buckets.SetSite(r.ctx, b, site)
}
