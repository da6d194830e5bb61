package s3

import (
	"net/http"
	"strconv"
	"strings"

	"granary/core/s3/website"
)

// getWebsite handles the S3 GetBucketWebsite operation.
func (c *request) getWebsite() error {
	if c.bucket.Website == nil {
		return newError("NoSuchWebsiteConfiguration", "").addDetail("BucketName", c.bucketName)
	}
	c.setWebsiteHeader()
	return c.sendXMLResult(func(d *xmlWriter) { d.writeWebsite(c.bucket.Website) })
}

// setWebsiteHeader sets X-Granary-Website to the URL of the bucket's static website.
func (c *request) setWebsiteHeader() {
	if c.h.websiteURL != "" {
		c.setHeader("X-Granary-Website", strings.ReplaceAll(c.h.websiteURL, "BUCKET", c.bucketName))
	}
}

// putWebsite handles the S3 PutBucketWebsite operation.
func (c *request) putWebsite() error {
	b, err := c.readBufferedBody(websiteBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	site, err := parseWebsite(b)
	if err != nil {
		return err
	}
	if err := c.h.buckets.SetWebsite(c.ctx, c.bucket, site); err != nil {
		return err
	}
	c.setWebsiteHeader()
	return c.sendEmpty(http.StatusOK)
}

// deleteWebsite handles the S3 DeleteBucketWebsite operation.
func (c *request) deleteWebsite() error {
	if err := c.h.buckets.SetWebsite(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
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

// websiteRule is a RoutingRule element of a website configuration.
type websiteRule struct {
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
			Rules []websiteRule `xml:"RoutingRule"`
		} `xml:"RoutingRules"`
	}
	if err := unmarshalConfig(b, "WebsiteConfiguration", &x); err != nil {
		return nil, err
	}
	site := &website.Config{Index: x.Index}
	if x.Error != nil {
		if site.Error = x.Error.Key; site.Error == "" {
			return nil, invalidArgument("ErrorDocument", "", "An ErrorDocument needs a Key.")
		}
	}
	if x.All != nil {
		site.All = &website.RedirectTarget{Host: x.All.HostName, Protocol: x.All.Protocol}
	}
	if x.Routing == nil {
		return site, site.Check()
	}
	if len(x.Routing.Rules) == 0 {
		return nil, errInvalidConfig("RoutingRules needs at least one RoutingRule.")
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
func (x *websiteRule) toRule() (r website.Rule, err error) {
	to, when := &x.Redirect, x.Condition
	r = website.Rule{Key: to.ReplaceKeyWith, NewPrefix: to.ReplaceKeyPrefixWith,
		Target: website.RedirectTarget{Host: to.HostName, Protocol: to.Protocol}}
	if r.Key != nil && r.NewPrefix != nil {
		return r, newError("InvalidRequest", "A Redirect cannot have both ReplaceKeyWith and ReplaceKeyPrefixWith.")
	}
	if r.Status, err = parseWebsiteStatus("HttpRedirectCode", to.HttpRedirectCode); err != nil || when == nil {
		return r, err
	}
	if prefix := when.KeyPrefixEquals; prefix != nil {
		r.Prefix, r.EmptyPrefix = *prefix, *prefix == ""
	}
	r.Error, err = parseWebsiteStatus("HttpErrorCodeReturnedEquals", when.HttpErrorCodeReturnedEquals)
	if err == nil && r.Error == 0 && when.KeyPrefixEquals == nil {
		err = newError("InvalidRequest", "A Condition cannot be empty: to redirect all requests, omit it.")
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
		return 0, invalidArgument(element, sanitizeForMessage(text),
			"The value must be an HTTP status code, such as 404.")
	}
	return n, nil
}

// writeWebsite appends the response document of GetBucketWebsite.
func (d *xmlWriter) writeWebsite(s *website.Config) {
	d.openRoot("WebsiteConfiguration")
	if s.All != nil {
		d.open("RedirectAllRequestsTo")
		d.writeWebsiteTarget(*s.All)
		d.close("RedirectAllRequestsTo")
	}
	if s.Index != "" {
		d.open("IndexDocument")
		d.writeText("Suffix", s.Index)
		d.close("IndexDocument")
	}
	if s.Error != "" {
		d.open("ErrorDocument")
		d.writeText("Key", s.Error)
		d.close("ErrorDocument")
	}
	if len(s.Rules) > 0 {
		d.open("RoutingRules")
		for i := range s.Rules {
			d.writeWebsiteRule(&s.Rules[i])
		}
		d.close("RoutingRules")
	}
	d.close("WebsiteConfiguration")
}

func (d *xmlWriter) writeWebsiteTarget(t website.RedirectTarget) {
	d.writeTextIfNotEmpty("HostName", t.Host)
	d.writeTextIfNotEmpty("Protocol", t.Protocol)
}

func (d *xmlWriter) writeWebsiteRule(r *website.Rule) {
	d.open("RoutingRule")
	if hasPrefix := r.Prefix != "" || r.EmptyPrefix; hasPrefix || r.Error != 0 {
		d.open("Condition")
		if hasPrefix {
			d.writeText("KeyPrefixEquals", r.Prefix)
		}
		if r.Error != 0 {
			d.writeInt("HttpErrorCodeReturnedEquals", int64(r.Error))
		}
		d.close("Condition")
	}
	d.open("Redirect")
	d.writeWebsiteTarget(r.Target)
	if r.Status != 0 {
		d.writeInt("HttpRedirectCode", int64(r.Status))
	}
	if r.Key != nil {
		d.writeText("ReplaceKeyWith", *r.Key)
	}
	if r.NewPrefix != nil {
		d.writeText("ReplaceKeyPrefixWith", *r.NewPrefix)
	}
	d.close("Redirect")
	d.close("RoutingRule")
}
