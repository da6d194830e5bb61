package buckets

import (
	"strconv"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/cors"
)

// corsBodyMax limits the body of PutBucketCors in bytes, including markup and whitespace.
const corsBodyMax = 4 * cors.SizeMax

// getCORS handles the S3 GetBucketCors operation.
func getCORS(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if len(a.Bucket.CORS) == 0 {
		return s3err.New("NoSuchCORSConfiguration", "").AddDetail("BucketName", r.BucketName)
	}
	return w.SendXMLResult("CORSConfiguration", func(d *s3xml.Writer) { writeCORS(d, a.Bucket.CORS) })
}

// putCORS handles the S3 PutBucketCors operation.
func (h *Handlers) putCORS(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	rules, err := readConfiguration(a, corsBodyMax, parseCORS)
	if err != nil {
		return err
	}
	return h.Buckets.SetCORS(r.Context, a.Bucket, rules)
}

// corsRuleElement is a CORSRule element of a CORS configuration.
type corsRuleElement struct {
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
		Rule []corsRuleElement `xml:"CORSRule"`
	}
	if err := s3xml.UnmarshalConfig(b, "CORSConfiguration", &x); err != nil {
		return nil, err
	}
	if len(x.Rule) == 0 {
		return nil, s3xml.ErrInvalidConfig("A CORSConfiguration needs at least one CORSRule.")
	}

	rules := make(cors.Rules, 0, len(x.Rule))
	for i := range x.Rule {
		r := &x.Rule[i]
		rule := cors.Rule{
			ID:      strings.TrimSpace(r.ID),
			Origins: trimAll(r.AllowedOrigin),
			Methods: trimAll(r.AllowedMethod),
			Headers: trimAll(r.AllowedHeader),
			Expose:  trimAll(r.ExposeHeader),
		}
		if r.MaxAgeSeconds != nil {
			n, err := strconv.ParseInt(strings.TrimSpace(*r.MaxAgeSeconds), 10, 32)
			if err != nil {
				return nil, s3err.New("InvalidRequest", "MaxAgeSeconds must be a number no greater than 2147483647.").
					AddDetail("MaxAgeSeconds", s3err.Sanitize(*r.MaxAgeSeconds))
			}
			rule.MaxAge = new(int32(n))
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

// writeCORS appends the content of the response document of GetBucketCors.
func writeCORS(d *s3xml.Writer, rules cors.Rules) {
	for _, r := range rules {
		d.Open("CORSRule")
		d.WriteTextIfNotEmpty("ID", r.ID)
		for _, l := range []struct {
			name string
			list []string
		}{{"AllowedOrigin", r.Origins}, {"AllowedMethod", r.Methods}, {"AllowedHeader", r.Headers},
			{"ExposeHeader", r.Expose}} {
			for _, s := range l.list {
				d.WriteText(l.name, s)
			}
		}
		if r.MaxAge != nil {
			d.WriteInt("MaxAgeSeconds", int64(*r.MaxAge))
		}
		d.Close("CORSRule")
	}
}
