package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
)

// canned is a store that gives one answer to all requests.
type canned struct {
	status       int
	header, body string
}

// Do implements outbound.Client.
func (c canned) Do(r *http.Request) (*http.Response, error) {
	_, err := io.Copy(io.Discard, r.Body)
	h := http.Header{"Etag": {c.header}, "Location": {c.header}}
	return &http.Response{
		StatusCode:    c.status,
		Header:        h,
		ContentLength: int64(len(c.body)),
		Body:          io.NopCloser(strings.NewReader(c.body)),
	}, errors.Join(err, r.Body.Close())
}

// FuzzAnswers: no answer panics. Any status but 2xx is a short Error with that status. A listing has only
// versions, and their ETags have no quotes.
//
//fuzz:others
func FuzzAnswers(f *testing.F) {
	for _, body := range []string{
		"<ListVersionsResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>" +
			"<NextKeyMarker>a%20</NextKeyMarker><CommonPrefixes><Prefix>p%2F</Prefix></CommonPrefixes>" +
			"<DeleteMarker><Key>a</Key></DeleteMarker>" +
			`<Version><Key>a+b</Key><ETag>"e"</ETag><Size>1</Size>` +
			"<LastModified>2020-01-01T00:00:00Z</LastModified></Version><Name>b</Name></ListVersionsResult>",
		`<ListPartsResult><Part><PartNumber>1</PartNumber><ETag>"00"</ETag></Part></ListPartsResult>`,
		"<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>",
		"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>",
		"<Error><Code>Busy</Code><Message>later</Message></Error>",
		"<Error><Status>404</Status></Error>",
	} {
		f.Add(uint16(200), `"9dd4e461268c8034f5c8564e155c67a6"`, body)
		f.Add(uint16(503), "http://elsewhere/", body)
	}
	f.Fuzz(func(t *testing.T, code uint16, header, body string) {
		status := int(code % 600)
		check := func(_ any, err error) {
			var e *Error
			if (errors.As(err, &e) && (e.Status != status || len(e.Error()) > 2048)) ||
				(e == nil && status/100 != 2) {
				t.Errorf("status %d with %q: %v", status, body, err)
			}
		}
		against(t, nil, func(ctx context.Context, b *Bucket) {
			b.HTTP = canned{status, header, body}
			page, err := b.ListVersions(ctx, "", "", "")
			check(page, err)
			for _, v := range page.Versions {
				kind := v.XMLName.Local
				if strings.Trim(v.ETag, `"`) != v.ETag ||
					(kind != "Version" && kind != "Contents" && !v.IsDeleteMarker()) {
					t.Errorf("%q lists %+v", body, v)
				}
			}
			h, _, err := b.Head(ctx, "k", "")
			check(h, err)
			check(b.Put(ctx, "k", nil, strings.NewReader("x"), 1))
			check(b.ListBuckets(ctx))
			check(b.Tags(ctx, "k", ""))
			check(b.ReadLock(ctx, "k", ""))
			doc, _, err := b.GetSubresource(ctx, "policy")
			check(doc, err)
			check(b.CreateUpload(ctx, "k", nil))
			check(b.ListUploads(ctx, "k"))
			parts, err := b.ListParts(ctx, "k", "u", 0)
			check(MultipartETag(parts), err)
			check(nil, b.CompleteUpload(ctx, "k", "u", nil, parts))
		})
	})
}
