package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// Probe checks that the bucket exists and that the keys with a prefix may be listed. It returns the Server header
// with which the endpoint identifies itself, which may be empty.
func (b *Bucket) Probe(ctx context.Context, prefix string) (server string, err error) {
	query := url.Values{"list-type": {"2"}, "prefix": {prefix}, "max-keys": {"1"}, "encoding-type": {"url"}}
	q := request{method: http.MethodGet, query: query}
	err = b.doRequest(ctx, q, func(resp *http.Response) error {
		server = resp.Header.Get("Server")
		raw, err := readBody(resp)
		if err == nil {
			err = b.checkRoot(q, resp, raw, rootListing)
		}
		if errors.Is(err, ErrUnexpectedDocument) {
			return fmt.Errorf("the response is not an S3 listing: %w", err)
		}
		return err
	})
	return server, err
}

// md5ETag matches an ETag that has the form of an MD5, or of the ETag of a multipart upload.
var md5ETag = regexp.MustCompile(`^"?[0-9a-fA-F]{32}(-[1-9][0-9]*)?"?$`)

// HasOpaqueETag reports whether the ETag in the response header h is known not to derive from the MD5 of the
// content, because of its form or because the object is encrypted with a KMS key.
//
// Source: "ETag" under "Object" in the S3 API reference.
func HasOpaqueETag(h http.Header) bool {
	etag := h.Get("Etag")
	return (etag != "" && !md5ETag.MatchString(etag)) ||
		strings.HasPrefix(h.Get("X-Amz-Server-Side-Encryption"), "aws:kms")
}
