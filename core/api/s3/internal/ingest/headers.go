package ingest

import (
	"strings"
	"unicode/utf8"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/acl"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/importstate"
	"granary/core/s3/tagging"
	"granary/core/store/object"
)

// StoredHeaders returns the request headers to store with an object, and the bucket's default storage class.
func StoredHeaders(r *request.Request, a *access.Authorization) ([]object.Header, error) {
	headers, err := request.ExtractStoredHeaders(r.Headers)
	if err != nil {
		return nil, err
	}
	if r.ImportMark != "" {
		headers = append(headers, object.Header{Name: importstate.HeaderMark, Value: r.ImportMark})
	}

	// HTTP allows any byte above 127, but rows and backups hold headers as text.
	for _, h := range headers {
		if !utf8.ValidString(h.Name) || !utf8.ValidString(h.Value) {
			return nil, s3err.InvalidArgument(s3err.Sanitize(h.Name), s3err.Sanitize(h.Value),
				"The header cannot be stored, because it is not valid UTF-8. Send it as UTF-8, or percent-encode it.")
		}
	}
	return WithDefaultClass(a, headers), nil
}

// WithDefaultClass gives headers that name no storage class that of the bucket. A request for STANDARD counts as
// naming none, because some clients always send it.
func WithDefaultClass(a *access.Authorization, headers []object.Header) []object.Header {
	if a.Bucket.StorageClass == "" || object.StorageClassOf(headers) != object.ClassStandard {
		return headers
	}
	return object.WithStorageClass(headers, a.Bucket.StorageClass)
}

// NewObjectHeaders returns the headers to store with a new object, including its tags and ACL.
func NewObjectHeaders(r *request.Request, a *access.Authorization) ([]object.Header, error) {
	headers, err := StoredHeaders(r, a)
	if err == nil {
		headers, err = acl.ApplyToNewObject(r, a, headers)
	}
	if err != nil {
		return nil, err
	}
	tags, err := RequestTags(r, a)
	return object.WithTagging(headers, tags), err
}

// RequestTags parses and authorizes the x-amz-tagging header, and returns the tags in their stored encoding.
func RequestTags(r *request.Request, a *access.Authorization) (string, error) {
	tags, err := tagging.Parse(strings.Join(r.Headers[object.HeaderTagging], "&"))
	if err == nil {
		err = s3xml.CheckTags(tags, tagging.ObjectMax)
	}
	if err != nil {
		return "", err
	}
	if len(tags) == 0 {
		return "", nil
	}
	return tags.String(), a.Require("s3:PutObjectTagging")
}
