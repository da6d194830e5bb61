package bucketapi

import (
	"granary/core/api/admin/route"
	"granary/core/s3/website"
	"granary/core/store/bucket"
)

// Website is the static website hosting configuration of a bucket.
type Website struct {
	Index string `json:"index"`           // index document of each directory
	Error string `json:"error,omitempty"` // error document; empty for the default page
	// RedirectAll is the host to which all requests are redirected, and RedirectRules the number of routing
	// rules. They are set through S3, and appear only in responses.
	RedirectAll   string `json:"redirect_all,omitempty"`
	RedirectRules int    `json:"redirect_rules,omitempty"`
}

func websiteOf(s *website.Config) *Website {
	if s == nil {
		return nil
	}
	out := &Website{Index: s.Index, Error: s.Error, RedirectRules: len(s.Rules)}
	if s.All != nil {
		out.RedirectAll = s.All.Host
	}
	return out
}

// EditWebsiteRequest is a request to enable or change static website hosting, unless it has changed.
type EditWebsiteRequest struct {
	Website
	Precondition
}

// SetWebsite enables static website hosting for a bucket. It preserves existing routing rules.
func (h *Handler) SetWebsite(r route.Request, in Website) (Bucket, error) {
	return h.EditWebsite(r, EditWebsiteRequest{Website: in})
}

// EditWebsite is SetWebsite with a precondition.
func (h *Handler) EditWebsite(r route.Request, in EditWebsiteRequest) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if err := in.check(b, "website", websiteOf(b.Website)); err != nil {
			return err
		}
		site := &website.Config{Index: in.Index, Error: in.Error}
		if b.Website != nil {
			if b.Website.All != nil {
				e := route.BadRequest("the website of bucket %s redirects all requests to %s", b.Name,
					b.Website.All.Host)
				e.Hint = "remove the redirect first: granary bucket website " + b.Name + " --disable"
				return e
			}
			site.Rules = b.Website.Rules
		}
		if err := site.Check(); err != nil {
			return route.BadRequest("%v", err)
		}
		b.Website = site
		return h.Buckets.SetWebsite(r.Ctx, *b, site)
	})
}

// DisableWebsite serves DELETE /v1/buckets/{name}/website.
func (h *Handler) DisableWebsite(r route.Request, _ route.NoBody) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		b.Website = nil
		return h.Buckets.SetWebsite(r.Ctx, *b, nil)
	})
}
