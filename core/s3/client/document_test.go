package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"granary/core/s3/tagging"
)

func errorOf[T any](_ T, err error) error { return err }

// TestOnlyTheRequestedDocumentIsAccepted checks each request that returns a document with that document, and with
// the others that a store or a proxy may send with status 200.
func TestOnlyTheRequestedDocumentIsAccepted(t *testing.T) {
	var ctx context.Context
	var b *Bucket
	getSetting := func(name string) func() error {
		return func() error { _, _, err := b.GetSubresource(ctx, name); return err }
	}
	tests := []struct {
		root string
		call func() error
	}{
		{root: "ListBucketResult", call: func() error { return errorOf(b.List(ctx, "", "")) }},
		{root: "ListBucketResult", call: func() error { return errorOf(b.Probe(ctx, "")) }},
		{root: "ListVersionsResult", call: func() error { return errorOf(b.ListVersions(ctx, "", "", "")) }},
		{root: "ListAllMyBucketsResult", call: func() error { return errorOf(b.ListBuckets(ctx)) }},
		{root: "ListMultipartUploadsResult", call: func() error { return errorOf(b.ListUploads(ctx, "k")) }},
		{root: "ListPartsResult", call: func() error { return errorOf(b.ListParts(ctx, "k", "u", 0)) }},
		{root: "InitiateMultipartUploadResult", call: func() error { return errorOf(b.CreateUpload(ctx, "k", nil)) }},
		{root: "InitiateMultipartUpload", call: func() error { return errorOf(b.CreateUpload(ctx, "k", nil)) }},
		{
			root: "CompleteMultipartUploadResult",
			call: func() error { return b.CompleteUpload(ctx, "k", "u", nil, nil) },
		},
		{root: "CopyObjectResult", call: func() error { return b.CopyVersion(ctx, "k", "k", "v", nil) }},
		{root: "VersioningConfiguration", call: func() error { return errorOf(b.VersioningStatus(ctx)) }},
		{root: "ObjectLockConfiguration", call: func() error { return errorOf(b.ObjectLockEnabled(ctx)) }},
		{root: "Tagging", call: func() error { return errorOf(b.Tags(ctx, "k", "")) }},
		{root: "CORSConfiguration", call: getSetting("cors")},
		{call: getSetting("policy")},
	}
	for _, tt := range tests {
		right := fmt.Sprintf(`<?xml version="1.0"?> <%s xmlns="n"><UploadId>u</UploadId></%[1]s>`, tt.root)
		if tt.root == "" {
			right = `{"Statement":[]}`
		}
		for _, body := range []string{right, "<html><UploadId>u</UploadId></html>", "\x00\xff"} {
			against(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) },
				func(c context.Context, bucket *Bucket) {
					ctx, b = c, bucket
					err := tt.call()
					if (body == right && err != nil) ||
						(body != right && (!errors.Is(err, ErrUnexpectedDocument) || IsUnsupported(err))) {
						t.Errorf("%s with the response %q: %v", tt.root, body, err)
					}
				})
		}
	}
}

// TestListingInsteadOfSubresource checks that a store that lists the bucket lacks the requested feature. In
// particular, its objects are not taken for all of its versions.
func TestListingInsteadOfSubresource(t *testing.T) {
	against(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "<ListBucketResult><Contents><Key>k</Key></Contents></ListBucketResult>")
	}, func(ctx context.Context, b *Bucket) {
		_, _, policyErr := b.GetSubresource(ctx, "policy")
		_, _, websiteErr := b.GetSubresource(ctx, "website")
		for i, err := range []error{policyErr, websiteErr, errorOf(b.ListVersions(ctx, "", "", ""))} {
			if !IsUnsupported(err) {
				t.Errorf("request %d: %v", i, err)
			}
		}
		if enabled, err := b.ObjectLockEnabled(ctx); enabled || err != nil {
			t.Errorf("object lock: %v, %v", enabled, err)
		}
	})
}

// TestSubresourceIsReadBeforeItIsWritten checks that tags and locks are written only to a store that returns their
// document or their own error code.
func TestSubresourceIsReadBeforeItIsWritten(t *testing.T) {
	const until = "2030-01-01T00:00:00Z"
	for _, write := range []struct {
		root, absentCode string
		call             func(context.Context, *Bucket) error
	}{
		{
			root:       "Tagging",
			absentCode: "NoSuchTagSet",
			call: func(ctx context.Context, b *Bucket) error {
				return b.SetTags(ctx, "k", "v", tagging.Set{{Key: "a"}})
			},
		},
		{
			root:       "Tagging",
			absentCode: "NoSuchTagSet",
			call: func(ctx context.Context, b *Bucket) error {
				return b.SetTags(ctx, "k", "v", nil)
			},
		},
		{
			root:       "Retention",
			absentCode: "NoSuchObjectLockConfiguration",
			call: func(ctx context.Context, b *Bucket) error {
				return b.SetRetention(ctx, "k", "v", "GOVERNANCE", until)
			},
		},
		{
			root:       "Retention",
			absentCode: "ObjectLockConfigurationNotFoundError",
			call: func(ctx context.Context, b *Bucket) error {
				return b.OverrideRetention(ctx, "k", "v", "COMPLIANCE", until)
			},
		},
		{
			root:       "LegalHold",
			absentCode: "NoSuchObjectLegalHold",
			call:       func(ctx context.Context, b *Bucket) error { return b.SetLegalHold(ctx, "k", "v", true) },
		},
	} {
		document, absent := "<"+write.root+"/>", "<Error><Code>"+write.absentCode+"</Code></Error>"
		for _, tt := range []struct {
			name             string
			status           int
			body             string
			isObject, writes bool
		}{
			{name: "the document", status: 200, body: document, writes: true},
			{name: "its error code", status: 404, body: absent, writes: true},
			{name: "an image", status: 200, body: "<svg/>", isObject: true},
			{name: "an object that holds the document", status: 200, body: document, isObject: true},
			{name: "an image without headers", status: 200, body: "<svg/>"},
			{name: "its error code as content", status: 200, body: absent},
			{name: "nothing", status: 200},
			{name: "half of the document", status: 200, body: "<" + write.root + ">"},
			{name: "another error code", status: 404, body: "<Error><Code>NoSuchKey</Code></Error>"},
			{name: "a denial", status: 403},
		} {
			written := false
			against(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Method != http.MethodGet {
					written = true
					return
				}
				if tt.isObject {
					w.Header().Set("Etag", `"e"`)
					w.Header().Set("Last-Modified", "Thu, 01 Jan 2015 00:00:00 GMT")
				}
				w.WriteHeader(tt.status)
				io.WriteString(w, tt.body)
			}, func(ctx context.Context, b *Bucket) {
				err := write.call(ctx, b)
				if written != tt.writes || (err == nil) != tt.writes || IsUnsupported(err) != tt.isObject {
					t.Errorf("%s after %s: written %v, error %v", write.root, tt.name, written, err)
				}
			})
		}
	}
}

// TestOtherRangeIsRejected checks that the right number of bytes from the wrong offset are not used.
func TestOtherRangeIsRejected(t *testing.T) {
	for _, got := range []string{"bytes 1-2/4", "bytes 0-1/4", "bytes 10-11/40", ""} {
		against(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Range", got)
			w.Header().Set("Content-Length", "2")
			io.WriteString(w, "12")
		}, func(ctx context.Context, b *Bucket) {
			err := b.GetRange(ctx, &Version{Key: "k"}, 1, 2, func(io.Reader) error { return nil })
			if (err == nil) != strings.HasPrefix(got, "bytes 1-") {
				t.Errorf("range %q: %v", got, err)
			}
		})
	}
}
