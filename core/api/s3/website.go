package s3

import (
	"net/http"
	"strconv"
	"strings"

	"granary/core/s3/website"
)

// getWebsite answers GetBucketWebsite.
func (c *call) getWebsite() error {
	if c.bucket.Site == nil {
		return refuse("NoSuchWebsiteConfiguration", "").with("BucketName", c.bucketName)
	}
	c.tellSite()
	return c.document(func(d *doc) { d.website(c.bucket.Site) })
}

// tellSite sends the URL of the bucket's web site in a header.
func (c *call) tellSite() {
	if c.h.siteURL != "" {
		c.set("X-Granary-Website", strings.ReplaceAll(c.h.siteURL, "BUCKET", c.bucketName))
	}
}

// putWebsite answers PutBucketWebsite.
func (c *call) putWebsite() error {
	b, err := c.readDocument(websiteMax, digestsChecked)
	if err != nil {
		return err
	}
	site, err := parseWebsite(b)
	if err != nil {
		return err
	}
	if err := c.h.buckets.SetSite(c.ctx, c.bucket, site); err != nil {
		return err
	}
	c.tellSite()
	return c.empty(http.StatusOK)
}

// deleteWebsite answers DeleteBucketWebsite.
func (c *call) deleteWebsite() error {
	if err := c.h.buckets.SetSite(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.empty(http.StatusNoContent)
}

// websiteTarget is a redirect in the document.
type websiteTarget struct {
	HostName string `xml:"HostName"`
	Protocol string `xml:"Protocol"`
}

// websiteRule is one routing rule of the document.
type websiteRule struct {
	Condition struct {
		KeyPrefixEquals             string `xml:"KeyPrefixEquals"`
		HttpErrorCodeReturnedEquals string `xml:"HttpErrorCodeReturnedEquals"`
	} `xml:"Condition"`
	Redirect struct {
		websiteTarget
		HttpRedirectCode     string  `xml:"HttpRedirectCode"`
		ReplaceKeyWith       *string `xml:"ReplaceKeyWith"`
		ReplaceKeyPrefixWith *string `xml:"ReplaceKeyPrefixWith"`
	} `xml:"Redirect"`
}

// parseWebsite parses and checks the document of a PutBucketWebsite.
func parseWebsite(b []byte) (*website.Site, error) {
	var x struct {
		Index string         `xml:"IndexDocument>Suffix"`
		Error string         `xml:"ErrorDocument>Key"`
		All   *websiteTarget `xml:"RedirectAllRequestsTo"`
		Rules []websiteRule  `xml:"RoutingRules>RoutingRule"`
	}
	if err := unmarshal(b, "WebsiteConfiguration", &x); err != nil {
		return nil, err
	}
	site := &website.Site{Index: x.Index, Error: x.Error}
	if x.All != nil {
		site.All = &website.Target{Host: x.All.HostName, Protocol: x.All.Protocol}
	}
	for i := range x.Rules {
		rule, err := x.Rules[i].rule()
		if err != nil {
			return nil, err
		}
		site.Rules = append(site.Rules, rule)
	}
	return site, site.Check()
}

// rule converts the element to a rule.
func (x *websiteRule) rule() (r website.Rule, err error) {
	to, when := &x.Redirect, &x.Condition
	r = website.Rule{Prefix: when.KeyPrefixEquals, Key: to.ReplaceKeyWith, NewPrefix: to.ReplaceKeyPrefixWith,
		Target: website.Target{Host: to.HostName, Protocol: to.Protocol}}
	if r.Status, err = websiteStatus("HttpRedirectCode", to.HttpRedirectCode); err == nil {
		r.Error, err = websiteStatus("HttpErrorCodeReturnedEquals", when.HttpErrorCodeReturnedEquals)
	}
	return r, err
}

// websiteStatus parses a status of HTTP; none is 0.
func websiteStatus(element, text string) (int, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return 0, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 100 || n > 999 {
		return 0, invalidArgument(element, printable(text), "Give a status of HTTP, as 404.")
	}
	return n, nil
}

// website adds the document of a GetBucketWebsite.
func (d *doc) website(s *website.Site) {
	d.begin("WebsiteConfiguration")
	if s.All != nil {
		d.open("RedirectAllRequestsTo")
		d.websiteTarget(*s.All)
		d.close("RedirectAllRequestsTo")
	}
	if s.Index != "" {
		d.open("IndexDocument")
		d.text("Suffix", s.Index)
		d.close("IndexDocument")
	}
	if s.Error != "" {
		d.open("ErrorDocument")
		d.text("Key", s.Error)
		d.close("ErrorDocument")
	}
	if len(s.Rules) > 0 {
		d.open("RoutingRules")
		for i := range s.Rules {
			d.websiteRule(&s.Rules[i])
		}
		d.close("RoutingRules")
	}
	d.close("WebsiteConfiguration")
}

func (d *doc) websiteTarget(t website.Target) {
	d.some("HostName", t.Host)
	d.some("Protocol", t.Protocol)
}

func (d *doc) websiteRule(r *website.Rule) {
	d.open("RoutingRule")
	if r.Prefix != "" || r.Error != 0 {
		d.open("Condition")
		d.some("KeyPrefixEquals", r.Prefix)
		if r.Error != 0 {
			d.int("HttpErrorCodeReturnedEquals", int64(r.Error))
		}
		d.close("Condition")
	}
	d.open("Redirect")
	d.websiteTarget(r.Target)
	if r.Status != 0 {
		d.int("HttpRedirectCode", int64(r.Status))
	}
	if r.Key != nil {
		d.text("ReplaceKeyWith", *r.Key)
	}
	if r.NewPrefix != nil {
		d.text("ReplaceKeyPrefixWith", *r.NewPrefix)
	}
	d.close("Redirect")
	d.close("RoutingRule")
}
