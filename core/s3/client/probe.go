package client

import (
	"context"
	"encoding/xml"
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
	err = b.doRequest(ctx, request{method: http.MethodGet, query: query}, func(resp *http.Response) error {
		server = resp.Header.Get("Server")
		var doc struct {
			XMLName xml.Name `xml:"ListBucketResult"`
		}
		if err := decodeXML(resp, &doc); err != nil {
			return fmt.Errorf("the response is not an S3 listing: %w", err)
		}
		return nil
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
	return etag != "" && !md5ETag.MatchString(etag) ||
		strings.HasPrefix(h.Get("X-Amz-Server-Side-Encryption"), "aws:kms")
}

// OverrideRetention is like SetRetention, but bypasses a retention in governance mode, as S3 requires for a change
// of the mode.
func (b *Bucket) OverrideRetention(ctx context.Context, key, id, mode, until string) error {
	doc, err := xml.Marshal(struct {
		XMLName               xml.Name `xml:"Retention"`
		Mode, RetainUntilDate string
	}{Mode: mode, RetainUntilDate: until})
	if err != nil {
		return err
	}
	q := withBodyAndMD5(request{method: http.MethodPut, key: key, query: versionQuery(id, "retention")}, doc)
	q.header.Set("X-Amz-Bypass-Governance-Retention", "true")
	return b.doRequest(ctx, q, nil)
}
