package s3

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"granary/core/s3/cors"
	"granary/core/store/bucket"
)

// setCORSHeaders sets the CORS response headers if the bucket's rules allow the request's origin. It runs
// before authentication so that a web page can read the error of a denied request.
func (c *request) setCORSHeaders() {
	if c.bucketName == "" || !cors.HasOrigin(c.http.Header) {
		return
	}
	rules, err := c.authorizer.CORS(c.ctx, c.bucketName)
	if err == nil { // a later step reports any error
		method := cmp.Or(c.http.Header.Get("Access-Control-Request-Method"), c.http.Method) // as in S3
		rules.SetResponseHeaders(c.w.Header(), c.http.Header, method)
	}
}

// handlePreflight responds to a CORS preflight request, which is unsigned. To avoid revealing bucket names, a
// missing bucket gets the same response as a bucket without rules.
func (c *request) handlePreflight() error {
	c.opName = "Preflight"
	var rules cors.Rules
	if c.bucketName != "" {
		var err error
		if rules, err = c.authorizer.CORS(c.ctx, c.bucketName); err != nil &&
			!errors.Is(err, bucket.ErrNoSuchBucket) {
			f := toAPIError(err, false)
			f.message = "" // do not reveal the cause to an unauthenticated client
			return f
		}
	}
	switch err := rules.SetPreflightHeaders(c.w.Header(), c.http.Header); {
	case errors.Is(err, cors.ErrNotPreflight):
		return newError("BadRequest",
			"A preflight request requires the Origin and Access-Control-Request-Method headers.")
	case err != nil:
		return newError("AccessForbidden", "")
	}
	return c.sendEmpty(http.StatusOK)
}

// getCORS handles the S3 GetBucketCors operation.
func (c *request) getCORS() error {
	if len(c.bucket.CORS) == 0 {
		return newError("NoSuchCORSConfiguration", "").addDetail("BucketName", c.bucketName)
	}
	return c.sendXMLResult(func(d *xmlWriter) { d.writeCORS(c.bucket.CORS) })
}

// putCORS handles the S3 PutBucketCors operation.
func (c *request) putCORS() error {
	b, err := c.readBufferedBody(corsBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	rules, err := parseCORS(b)
	if err != nil {
		return err
	}
	if err := c.h.buckets.SetCORS(c.ctx, c.bucket, rules); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}

// deleteCORS handles the S3 DeleteBucketCors operation.
func (c *request) deleteCORS() error {
	if err := c.h.buckets.SetCORS(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}

// corsRule is a CORSRule element of a CORS configuration.
type corsRule struct {
	ID            string   `xml:"ID"`
	AllowedOrigin []string `xml:"AllowedOrigin"`
	AllowedMethod []string `xml:"AllowedMethod"`
	AllowedHeader []string `xml:"AllowedHeader"`
	ExposeHeader  []string `xml:"ExposeHeader"`
	MaxAgeSeconds *string  `xml:"MaxAgeSeconds"`
}

// parseCORS parses and validates the body of a PutBucketCors request.
func parseCORS(b []byte) (cors.Rules, error) {
	var x struct {
		Rule []corsRule `xml:"CORSRule"`
	}
	if err := unmarshalConfig(b, "CORSConfiguration", &x); err != nil {
		return nil, err
	}
	if len(x.Rule) == 0 {
		return nil, errInvalidConfig("A CORSConfiguration needs at least one CORSRule.")
	}
	rules := make(cors.Rules, 0, len(x.Rule))
	for i := range x.Rule {
		r := &x.Rule[i]
		rule := cors.Rule{ID: strings.TrimSpace(r.ID), Origins: trimAll(r.AllowedOrigin),
			Methods: trimAll(r.AllowedMethod), Headers: trimAll(r.AllowedHeader),
			Expose: trimAll(r.ExposeHeader)}
		if r.MaxAgeSeconds != nil {
			n, err := strconv.ParseInt(strings.TrimSpace(*r.MaxAgeSeconds), 10, 32)
			if err != nil {
				return nil, newError("InvalidRequest", "MaxAgeSeconds must be a number no greater than 2147483647.").
					addDetail("MaxAgeSeconds", sanitizeForMessage(*r.MaxAgeSeconds))
			}
			age := int32(n)
			rule.MaxAge = &age
		}
		rules = append(rules, rule)
	}
	return rules, rules.Check()
}

func trimAll(list []string) []string {
	for i, s := range list {
		list[i] = strings.TrimSpace(s)
	}
	return list
}

// writeCORS appends the response document of GetBucketCors.
func (d *xmlWriter) writeCORS(rules cors.Rules) {
	d.openRoot("CORSConfiguration")
	for _, r := range rules {
		d.open("CORSRule")
		d.writeTextIfNotEmpty("ID", r.ID)
		for _, l := range []struct {
			name string
			list []string
		}{{"AllowedOrigin", r.Origins}, {"AllowedMethod", r.Methods}, {"AllowedHeader", r.Headers},
			{"ExposeHeader", r.Expose}} {
			for _, s := range l.list {
				d.writeText(l.name, s)
			}
		}
		if r.MaxAge != nil {
			d.writeInt("MaxAgeSeconds", int64(*r.MaxAge))
		}
		d.close("CORSRule")
	}
	d.close("CORSConfiguration")
}
