package s3

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"

	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// describeRequest adds to r the properties of the request that are the same for each of its actions.
func (c *request) describeRequest(r policy.Request) policy.Request {
	r.UploadHeaders, r.Signature = c.uploadHeaders, c.describeSignature()
	r.PreparesUpload = c.opID == opCreateMultipartUpload || opsPart.has(c.opID)
	const tls10 = 0x0301 // the wire value of TLS 1.0; a trusted proxy does not report the version
	if t := c.http.TLS; t != nil && t.Version >= tls10 {
		r.TLSVersion = "1." + itoa(int64(t.Version-tls10))
	}
	return r
}

// describeSignature returns the properties of the request's signature.
//
// Source: "Amazon S3 Signature Version 4 Authentication Specific Policy Keys" in the S3 API reference.
func (c *request) describeSignature() (s policy.Signature) {
	v := &c.verified
	switch v.Mechanism {
	case auth.Anonymous:
		return s
	case auth.ByHeader:
		s.AuthType = "REST-HEADER"
	case auth.ByQuery:
		s.AuthType = "REST-QUERY-STRING"
	case auth.ByForm:
		s.AuthType = "POST"
	}
	if v.V2 {
		s.Version = "AWS"
		return s
	}
	s.Version = "AWS4-HMAC-SHA256"
	if v.Mechanism != auth.ByForm {
		s.Payload = "UNSIGNED-PAYLOAD"
	}
	if v.Payload.Mode != auth.Unsigned && v.Mechanism != auth.ByForm {
		s.Payload = cmp.Or(c.http.Header.Get("X-Amz-Content-Sha256"), c.params.get("X-Amz-Content-Sha256"))
	}
	if v.Mechanism != auth.ByHeader { // the age does not grow while the request runs
		s.Age, s.HasAge = c.h.env.Wall().Sub(v.At)-(c.h.env.Now()-c.start), true
	}
	return s
}

// encodeUploadRequest returns the headers of a CreateMultipartUpload request that a policy may test when it
// authorizes the upload's parts and completion. Clients cannot repeat them with those requests.
func (c *request) encodeUploadRequest() string {
	values := url.Values{}
	for _, name := range policy.UploadHeaderNames {
		if sent := c.headers[name]; len(sent) > 0 {
			values[name] = sent
		}
	}
	return values.Encode()
}

// loadUploadHeaders reads the headers from encodeUploadRequest, if the request continues an upload and a
// policy depends on them. A missing upload has none, so that a client cannot learn whether it exists
// before it is authorized.
func (c *request) loadUploadHeaders(b *bucket.Bucket) error {
	if !opsPart.has(c.opID) && c.opID != opCompleteMultipartUpload || !b.NeedsUploadHeaders(c.caller) {
		return nil
	}
	c.uploadHeaders = http.Header{}
	id, err := c.uploadID()
	if err != nil {
		return nil
	}
	up, err := c.objects.HeadUpload(c.ctx, b.ID, c.key, id)
	if err != nil && !errors.Is(err, object.ErrNoSuchUpload) {
		return err
	}
	values, _ := url.ParseQuery(up.Request) // the stored value is always well-formed
	c.uploadHeaders = http.Header(values)
	return nil
}
