package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// ErrUnexpectedDocument means that a successful response is not the document that was requested. If it is the
// object or the bucket's listing instead, the error also satisfies IsUnsupported. Anything else, such as the page
// of a proxy, is no evidence that the store lacks a feature.
var ErrUnexpectedDocument = errors.New("unexpected response")

var errIgnoredSubresource = fmt.Errorf("%w: the store ignores the sub-resource", ErrUnexpectedDocument)

// rootListing is the root element of a listing of objects.
const rootListing = "ListBucketResult"

// settingRoots maps the XML sub-resources of a bucket to the root elements of their documents.
var settingRoots = map[string]string{
	"acl":               "AccessControlPolicy",
	"cors":              "CORSConfiguration",
	"encryption":        "ServerSideEncryptionConfiguration",
	"lifecycle":         "LifecycleConfiguration",
	"logging":           "BucketLoggingStatus",
	"notification":      "NotificationConfiguration",
	"object-lock":       "ObjectLockConfiguration",
	"ownershipControls": "OwnershipControls",
	"publicAccessBlock": "PublicAccessBlockConfiguration",
	"replication":       "ReplicationConfiguration",
	"tagging":           "Tagging",
	"versioning":        "VersioningConfiguration",
	"website":           "WebsiteConfiguration",
}

// readBody reads a response that is a document.
func readBody(resp *http.Response) ([]byte, error) {
	return io.ReadAll(io.LimitReader(resp.Body, responseDocumentMax))
}

// requestDocument sends a request, and decodes its XML response, which must have one of the given root elements.
//
// Errors: ErrUnexpectedDocument; *Error, also for an error document with a success status.
func (b *Bucket) requestDocument(ctx context.Context, q request, into any, roots ...string) error {
	return b.doRequest(ctx, q, func(resp *http.Response) error {
		// An object can have any content, including the requested document, so only its headers give it away.
		if q.method == http.MethodGet && q.key != "" && resp.Header.Get("Etag") != "" &&
			resp.Header.Get("Last-Modified") != "" {
			return fmt.Errorf("%w, and returned the object instead of %s", errIgnoredSubresource, roots[0])
		}

		raw, err := readBody(resp)
		if err == nil {
			err = b.checkRoot(q, resp, raw, roots...)
		}
		if err != nil {
			return err
		}
		return xml.Unmarshal(raw, into)
	})
}

// checkRoot checks that raw, the body of a successful response, starts with one of the given root elements.
func (b *Bucket) checkRoot(q request, resp *http.Response, raw []byte, roots ...string) error {
	root, err := findRoot(raw)
	switch {
	case err == nil && slices.Contains(roots, root):
		return nil
	case root == "Error":
		e := &Error{Op: b.describeRequest(q), Status: resp.StatusCode, Header: resp.Header}
		if err := xml.Unmarshal(raw, e); err != nil {
			return err
		}
		return e
	case root == rootListing && q.key == "" && b.Name != "":
		return fmt.Errorf("%w, and listed the bucket instead of returning %s", errIgnoredSubresource, roots[0])
	case err == io.EOF && q.method != http.MethodGet:
		return io.ErrUnexpectedEOF // a slow write sends whitespace before its result, and may be cut off there
	}
	return fmt.Errorf("%w: want %s, got %.60q", ErrUnexpectedDocument, roots[0], cmp.Or(root, string(raw)))
}

// findRoot returns the name of the first element of an XML document, or io.EOF if it has none.
func findRoot(raw []byte) (string, error) {
	for d := xml.NewDecoder(bytes.NewReader(raw)); ; {
		token, err := d.Token()
		if err != nil {
			return "", err
		}
		if start, ok := token.(xml.StartElement); ok {
			return start.Name.Local, nil
		}
	}
}

// getBucketXML sends a GET request for the bucket, and decodes the document with the given root element.
func (b *Bucket) getBucketXML(ctx context.Context, query url.Values, root string, into any) error {
	return b.requestDocument(ctx, request{method: http.MethodGet, query: query}, into, root)
}

// getSetting decodes the document of a sub-resource in settingRoots.
func (b *Bucket) getSetting(ctx context.Context, name string, into any) error {
	return b.getBucketXML(ctx, url.Values{name: {""}}, settingRoots[name], into)
}

// GetSubresource returns the document of a bucket sub-resource, such as "policy", and the response header. The
// document is nil if the response is empty.
func (b *Bucket) GetSubresource(ctx context.Context, name string) (doc []byte, h http.Header, err error) {
	root, known := settingRoots[name]
	if name == "policy" {
		root = "a JSON policy"
	} else if !known {
		return nil, nil, fmt.Errorf("the document of the sub-resource %q is not known", name)
	}

	q := request{method: http.MethodGet, query: url.Values{name: {""}}}
	err = b.doRequest(ctx, q, func(resp *http.Response) error {
		raw, err := readBody(resp)
		h = resp.Header
		if err != nil || len(bytes.TrimSpace(raw)) == 0 {
			return err
		}
		if name != "policy" || !json.Valid(raw) {
			err = b.checkRoot(q, resp, raw, root, "Block"+root) // Ceph 16 misnames the public access block
		}
		if err == nil {
			doc = raw
		}
		return err
	})
	return doc, h, err
}

// WebsiteDocument returns the sub-resource "website" with an index document, and an error document unless that is "".
func WebsiteDocument(index, errorKey string) []byte {
	text := "<IndexDocument><Suffix>" + escapeText(index) + "</Suffix></IndexDocument>"
	if errorKey != "" {
		text += "<ErrorDocument><Key>" + escapeText(errorKey) + "</Key></ErrorDocument>"
	}
	return []byte("<WebsiteConfiguration>" + text + "</WebsiteConfiguration>")
}

func escapeText(s string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(s)) // a Builder never fails
	return b.String()
}
