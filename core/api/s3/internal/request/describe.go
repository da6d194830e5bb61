package request

import (
	"cmp"
	"strconv"

	"granary/core/api/s3/internal/operation"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
)

// DescribeForPolicy adds to p, from policy.DescribeConnection, the other properties of the request that are the same
// for each of its actions.
func (r *Request) DescribeForPolicy(p policy.Request) policy.Request {
	p.Signature = r.DescribeSignature()
	p.PreparesUpload = r.Op == operation.CreateMultipartUpload || operation.PartUploads.Has(r.Op)
	const tls10 = 0x0301 // the wire value of TLS 1.0; a trusted proxy does not report the version
	if t := r.HTTP.TLS; t != nil && t.Version >= tls10 {
		p.TLSVersion = "1." + strconv.FormatInt(int64(t.Version-tls10), 10)
	}
	return p
}

// DescribeSignature returns the properties of the request's signature.
//
// Source: "Amazon S3 Signature Version 4 Authentication Specific Policy Keys" in the S3 API reference.
func (r *Request) DescribeSignature() (s policy.Signature) {
	v := &r.Signature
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
		s.Payload = cmp.Or(r.HTTP.Header.Get("X-Amz-Content-Sha256"), r.Params.Get("X-Amz-Content-Sha256"))
	}

	if v.Mechanism != auth.ByHeader { // the age does not grow while the request runs
		s.Age, s.HasAge = r.Env.Wall().Sub(v.At)-(r.Env.Now()-r.Start), true
	}
	return s
}
