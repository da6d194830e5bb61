package buckets

import (
	"strconv"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/website"
)

// websiteBodyMax limits the body of PutBucketWebsite, in bytes.
const websiteBodyMax = 256 << 10

// getWebsite handles the S3 GetBucketWebsite operation.
func (h *Handlers) getWebsite(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if a.Bucket.Website == nil {
		return s3err.New("NoSuchWebsiteConfiguration", "").AddDetail("BucketName", r.BucketName)
	}
	h.setWebsiteHeader(w, r)
	return w.SendXMLResult("WebsiteConfiguration", func(d *s3xml.Writer) { writeWebsite(d, a.Bucket.Website) })
}

// setWebsiteHeader sets X-Granary-Website to the URL of the bucket's static website.
func (h *Handlers) setWebsiteHeader(w *response.Writer, r *request.Request) {
	if h.WebsiteURL != "" {
		w.SetHeader("X-Granary-Website", strings.ReplaceAll(h.WebsiteURL, "BUCKET", r.BucketName))
	}
}

// putWebsite handles the S3 PutBucketWebsite operation.
func (h *Handlers) putWebsite(w *response.Writer, r *request.Request, a *access.Authorization) error {
	site, err := readConfiguration(a, websiteBodyMax, parseWebsite)
	if err != nil {
		return err
	}
	if err := h.Buckets.SetWebsite(r.Context, a.Bucket, site); err != nil {
		return err
	}
	h.setWebsiteHeader(w, r)
	return nil
}

// websiteTarget is the host and protocol of a redirect in a website configuration.
type websiteTarget struct {
	HostName string `xml:"HostName"`
	Protocol string `xml:"Protocol"`
}

// websiteCondition is the Condition element of a routing rule.
type websiteCondition struct {
	KeyPrefixEquals             *string `xml:"KeyPrefixEquals"`
	HttpErrorCodeReturnedEquals string  `xml:"HttpErrorCodeReturnedEquals"`
}

// websiteRuleElement is a RoutingRule element of a website configuration.
type websiteRuleElement struct {
	Condition *websiteCondition `xml:"Condition"`
	Redirect  struct {
		websiteTarget
		HttpRedirectCode     string  `xml:"HttpRedirectCode"`
		ReplaceKeyWith       *string `xml:"ReplaceKeyWith"`
		ReplaceKeyPrefixWith *string `xml:"ReplaceKeyPrefixWith"`
	} `xml:"Redirect"`
}

// parseWebsite parses and validates the body of a PutBucketWebsite request.
func parseWebsite(b []byte) (*website.Config, error) {
	var x struct {
		Index string `xml:"IndexDocument>Suffix"`
		Error *struct {
			Key string `xml:"Key"`
		} `xml:"ErrorDocument"`
		All     *websiteTarget `xml:"RedirectAllRequestsTo"`
		Routing *struct {
			Rules []websiteRuleElement `xml:"RoutingRule"`
		} `xml:"RoutingRules"`
	}
	if err := s3xml.UnmarshalConfig(b, "WebsiteConfiguration", &x); err != nil {
		return nil, err
	}

	site := &website.Config{Index: x.Index}
	if x.Error != nil {
		site.Error = x.Error.Key
		if site.Error == "" {
			return nil, s3err.InvalidArgument("ErrorDocument", "", "An ErrorDocument needs a Key.")
		}
	}
	if x.All != nil {
		site.All = &website.RedirectTarget{Host: x.All.HostName, Protocol: x.All.Protocol}
	}

	if x.Routing == nil {
		return site, site.Check()
	}
	if len(x.Routing.Rules) == 0 {
		return nil, s3xml.ErrInvalidConfig("RoutingRules needs at least one RoutingRule.")
	}
	for i := range x.Routing.Rules {
		rule, err := x.Routing.Rules[i].toRule()
		if err != nil {
			return nil, err
		}
		site.Rules = append(site.Rules, rule)
	}
	return site, site.Check()
}

// toRule converts the XML element to a rule.
func (e *websiteRuleElement) toRule() (r website.Rule, err error) {
	to, when := &e.Redirect, e.Condition
	r = website.Rule{
		Key:       to.ReplaceKeyWith,
		NewPrefix: to.ReplaceKeyPrefixWith,
		Target:    website.RedirectTarget{Host: to.HostName, Protocol: to.Protocol},
	}
	if r.Key != nil && r.NewPrefix != nil {
		return r, s3err.New("InvalidRequest", "A Redirect cannot have both ReplaceKeyWith and ReplaceKeyPrefixWith.")
	}
	if r.Status, err = parseWebsiteStatus("HttpRedirectCode", to.HttpRedirectCode); err != nil || when == nil {
		return r, err
	}
	if prefix := when.KeyPrefixEquals; prefix != nil {
		r.Prefix, r.EmptyPrefix = *prefix, *prefix == ""
	}
	r.Error, err = parseWebsiteStatus("HttpErrorCodeReturnedEquals", when.HttpErrorCodeReturnedEquals)
	if err == nil && r.Error == 0 && when.KeyPrefixEquals == nil {
		err = s3err.New("InvalidRequest", "A Condition cannot be empty: to redirect all requests, omit it.")
	}
	return r, err
}

// parseWebsiteStatus parses an HTTP status code in a routing rule. It returns 0 for empty text.
func parseWebsiteStatus(element, text string) (int, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return 0, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 100 || n > 999 {
		return 0, s3err.InvalidArgument(element, s3err.Sanitize(text),
			"The value must be an HTTP status code, such as 404.")
	}
	return n, nil
}

// writeWebsite appends the content of the response document of GetBucketWebsite.
func writeWebsite(d *s3xml.Writer, s *website.Config) {
	if s.All != nil {
		d.Open("RedirectAllRequestsTo")
		writeWebsiteTarget(d, *s.All)
		d.Close("RedirectAllRequestsTo")
	}
	if s.Index != "" {
		d.WriteNestedText("IndexDocument", "Suffix", s.Index)
	}
	if s.Error != "" {
		d.WriteNestedText("ErrorDocument", "Key", s.Error)
	}

	if len(s.Rules) > 0 {
		d.Open("RoutingRules")
		for i := range s.Rules {
			writeWebsiteRule(d, &s.Rules[i])
		}
		d.Close("RoutingRules")
	}
}

func writeWebsiteTarget(d *s3xml.Writer, t website.RedirectTarget) {
	d.WriteTextIfNotEmpty("HostName", t.Host)
	d.WriteTextIfNotEmpty("Protocol", t.Protocol)
}

func writeWebsiteRule(d *s3xml.Writer, r *website.Rule) {
	d.Open("RoutingRule")
	if hasPrefix := r.Prefix != "" || r.EmptyPrefix; hasPrefix || r.Error != 0 {
		d.Open("Condition")
		if hasPrefix {
			d.WriteText("KeyPrefixEquals", r.Prefix)
		}
		if r.Error != 0 {
			d.WriteInt("HttpErrorCodeReturnedEquals", int64(r.Error))
		}
		d.Close("Condition")
	}

	d.Open("Redirect")
	writeWebsiteTarget(d, r.Target)
	if r.Status != 0 {
		d.WriteInt("HttpRedirectCode", int64(r.Status))
	}
	if r.Key != nil {
		d.WriteText("ReplaceKeyWith", *r.Key)
	}
	if r.NewPrefix != nil {
		d.WriteText("ReplaceKeyPrefixWith", *r.NewPrefix)
	}
	d.Close("Redirect")
	d.Close("RoutingRule")
}
