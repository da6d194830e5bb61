package client

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"granary/core/s3/auth"
)

// ErrUnconfirmed means that the response to an upload has no digest matching the data sent.
var ErrUnconfirmed = errors.New("the response matches neither the MD5 nor the CRC-64/NVME of the uploaded data")

// PutResult identifies the object version that an upload created.
type PutResult struct {
	ETag    string // without quotes
	Version string // version ID; empty if the bucket is unversioned
}

// parseETag returns the ETag of a response without its quotes.
func parseETag(h http.Header) string { return strings.Trim(h.Get("Etag"), `"`) }

// versionQuery returns a query with the versionId parameter, unless id is empty, and the named sub-resources.
func versionQuery(id string, others ...string) url.Values {
	v := url.Values{}
	if id != "" {
		v.Set("versionId", id)
	}
	for _, name := range others {
		v.Set(name, "")
	}
	return v
}

// putVerified uploads the request's body and verifies its digest against the response. If the response has an
// opaque ETag, it relies on the endpoint's check of the request's Content-MD5 header.
func (b *Bucket) putVerified(ctx context.Context, q request) (stored PutResult, err error) {
	sums := auth.NewHasher(auth.HasherOptions{Algorithm: auth.CRC64NVME})
	q.method, q.body = http.MethodPut, io.TeeReader(q.body, sums)
	err = b.doRequest(ctx, q, func(answer *http.Response) error {
		stored = PutResult{ETag: parseETag(answer.Header), Version: answer.Header.Get("X-Amz-Version-Id")}
		sent := sums.Sums()
		hasSentMD5 := q.header.Get("Content-Md5") == base64.StdEncoding.EncodeToString(sent.MD5[:])
		checked := hasSentMD5 && HasOpaqueETag(answer.Header)
		if !checked && stored.ETag != hex.EncodeToString(sent.MD5[:]) &&
			answer.Header.Get(auth.CRC64NVME.HeaderName()) != sent.Checksum.String() {
			return ErrUnconfirmed
		}
		return nil
	})
	return stored, err
}

// Put uploads an object of size bytes. After ErrUnconfirmed, the object exists but may be corrupted.
func (b *Bucket) Put(ctx context.Context, key string, h http.Header, body io.Reader, size int64) (PutResult, error) {
	return b.putVerified(ctx, request{key: key, header: h, body: body, size: size})
}

// Head returns the header and size of an object, or of one version if id is not empty.
func (b *Bucket) Head(ctx context.Context, key, id string) (h http.Header, size int64, err error) {
	return b.headObject(ctx, key, versionQuery(id))
}

// HeadFirstPart is like Head, but for the first part of the object. If the endpoint does not track parts, size is
// the size of the whole object.
func (b *Bucket) HeadFirstPart(ctx context.Context, key, id string) (h http.Header, size int64, err error) {
	query := versionQuery(id)
	query.Set("partNumber", "1")
	return b.headObject(ctx, key, query)
}

func (b *Bucket) headObject(ctx context.Context, key string, query url.Values) (h http.Header, size int64, err error) {
	header := http.Header{}
	if b.CountsTags {
		header.Set(HeaderCountTags, "true")
	}
	err = b.readObject(ctx, request{method: http.MethodHead, key: key, query: query, header: header},
		func(answer *http.Response) error {
			h, size = answer.Header, answer.ContentLength
			b.Traits.removeDerivedExpiry(h)
			return nil
		})
	return h, size, err
}

// readObject is like doRequest, but gets an object as it is stored. It accepts gzip only after a response has been
// transcoded, because Cloudflare R2 would otherwise compress other objects. q.header must not be nil.
func (b *Bucket) readObject(ctx context.Context, q request, handle func(*http.Response) error) error {
	mustRepeat := false
	err := b.doRequest(ctx, q, func(answer *http.Response) error {
		mustRepeat = isTranscoded(answer)
		if mustRepeat {
			return nil
		}
		return handle(answer)
	})
	if !mustRepeat {
		return err
	}
	q.header.Set("Accept-Encoding", "gzip")
	return b.doRequest(ctx, q, handle)
}

// ErrLength means that the length of a response differs from the length requested.
var ErrLength = errors.New("unexpected response length")

// GetRange passes a reader of n bytes of v, starting at off, to use. If v has no version ID, it reads the current
// object. That and the null version can be overwritten, so reading them fails with status 412 unless they match
// v.ETag, if that is set. The reader is valid until use returns.
func (b *Bucket) GetRange(ctx context.Context, v *Version, off, n int64, use func(io.Reader) error) error {
	h := http.Header{}
	if v.VersionId == "" && v.ETag != "" {
		h.Set("If-Match", `"`+v.ETag+`"`)
	}
	if n > 0 {
		h.Set("Range", fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	}

	q := request{method: http.MethodGet, key: v.Key, query: versionQuery(v.VersionId), header: h}
	return b.readObject(ctx, q, func(answer *http.Response) error {
		// SeaweedFS would evaluate If-Match against the current version, and not against the requested one.
		if v.VersionId == "null" && v.ETag != "" && parseETag(answer.Header) != v.ETag {
			return &Error{
				Op:      fmt.Sprintf("GET %q", v.Key),
				Status:  http.StatusPreconditionFailed,
				Message: "the null version was overwritten",
			}
		}
		if answer.ContentLength != n {
			return fmt.Errorf("%w: %d bytes, not %d", ErrLength, answer.ContentLength, n)
		}
		// The status is no guide, because rclone returns a range with 200.
		if got := answer.Header.Get("Content-Range"); n > 0 && (got != "" || off > 0) &&
			!strings.HasPrefix(got, fmt.Sprintf("bytes %d-", off)) {
			return fmt.Errorf("%w: want the bytes from %d, got the range %.60q", ErrUnexpectedDocument, off, got)
		}
		return use(answer.Body)
	})
}

// CopyVersion copies the object source, or its version id if that is not empty, to a key in the same bucket. h holds
// further headers, and may be nil.
func (b *Bucket) CopyVersion(ctx context.Context, key, source, id string, h http.Header) error {
	from := auth.EscapePath(b.Name + "/" + source)
	if id != "" {
		from += "?versionId=" + url.QueryEscape(id)
	}
	q := request{method: http.MethodPut, key: key, header: http.Header{"X-Amz-Copy-Source": {from}}}
	maps.Copy(q.header, h)
	return b.requestDocument(ctx, q, &struct{}{}, "CopyObjectResult")
}

// Delete deletes an object, or permanently deletes one version if id is not empty.
func (b *Bucket) Delete(ctx context.Context, key, id string) error {
	return b.doRequest(ctx, request{method: http.MethodDelete, key: key, query: versionQuery(id)}, nil)
}

// asDocumentPut returns q as a PUT request with doc as its body and the matching Content-MD5 header.
func asDocumentPut(q request, doc []byte) request {
	sum := md5.Sum(doc)
	h := http.Header{"Content-Md5": {base64.StdEncoding.EncodeToString(sum[:])}}
	maps.Copy(h, q.header)
	q.method = http.MethodPut
	q.header = h
	q.body = bytes.NewReader(doc)
	q.size = int64(len(doc))
	return q
}

// Part is a part of a multipart upload.
type Part struct {
	PartNumber int
	ETag       string // without quotes
	Size       int64
}

// CreateUpload starts a multipart upload and returns its ID.
func (b *Bucket) CreateUpload(ctx context.Context, key string, h http.Header) (upload string, err error) {
	var doc struct{ UploadId string }
	q := request{method: http.MethodPost, key: key, query: url.Values{"uploads": {""}}, header: h}
	err = b.requestDocument(ctx, q, &doc, "InitiateMultipartUploadResult",
		"InitiateMultipartUpload") // rclone's name
	if err == nil && doc.UploadId == "" {
		err = fmt.Errorf("POST %q: the response has no upload ID", key)
	}
	return doc.UploadId, err
}

// PutPart uploads part n of a multipart upload.
func (b *Bucket) PutPart(ctx context.Context, key, upload string, n int, h http.Header, body io.Reader,
	size int64) (Part, error) {
	stored, err := b.putVerified(ctx, request{
		key:    key,
		header: h,
		body:   body,
		size:   size,
		query:  url.Values{"uploadId": {upload}, "partNumber": {strconv.Itoa(n)}},
	})
	return Part{PartNumber: n, ETag: stored.ETag, Size: size}, err
}

// ListParts returns up to 1,000 parts of a multipart upload with part numbers greater than after.
func (b *Bucket) ListParts(ctx context.Context, key, upload string, after int) ([]Part, error) {
	var doc struct{ Part []Part }
	query := url.Values{"uploadId": {upload}, "part-number-marker": {strconv.Itoa(after)}}
	err := b.requestDocument(ctx, request{method: http.MethodGet, key: key, query: query}, &doc, "ListPartsResult")
	for i := range doc.Part {
		doc.Part[i].ETag = strings.Trim(doc.Part[i].ETag, `"`)
	}
	return doc.Part, err
}

// MultipartETag computes the ETag of the object that results from completing an upload with these parts.
func MultipartETag(parts []Part) string {
	sum := md5.New()
	for _, p := range parts {
		raw, _ := hex.DecodeString(p.ETag) // a part ETag that is not an MD5 just yields a different result
		sum.Write(raw)
	}
	return fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts))
}

// ListUploads returns the IDs of up to 1,000 incomplete multipart uploads for a key.
func (b *Bucket) ListUploads(ctx context.Context, key string) (ids []string, err error) {
	query := url.Values{"uploads": {""}, "prefix": {key}}
	for {
		var doc struct {
			Upload                            []struct{ Key, UploadId string }
			IsTruncated                       bool
			NextKeyMarker, NextUploadIdMarker string
		}

		err = b.getBucketXML(ctx, query, "ListMultipartUploadsResult", &doc)
		for _, u := range doc.Upload {
			if u.Key == key {
				ids = append(ids, u.UploadId)
			}
		}

		// The key sorts before all others with its prefix. A store that ignores markers repeats the page.
		if err != nil || !doc.IsTruncated || doc.NextKeyMarker != key ||
			doc.NextUploadIdMarker == query.Get("upload-id-marker") {
			return ids, err
		}
		query.Set("key-marker", key)
		query.Set("upload-id-marker", doc.NextUploadIdMarker)
	}
}

// FindUpload returns the key of one of the bucket's incomplete multipart uploads, or "" if there is none.
func (b *Bucket) FindUpload(ctx context.Context) (key string, err error) {
	var doc struct{ Upload struct{ Key string } }
	err = b.getBucketXML(ctx, url.Values{"uploads": {""}, "max-uploads": {"1"}}, "ListMultipartUploadsResult", &doc)
	return doc.Upload.Key, err
}

// CompleteUpload completes a multipart upload with the given parts. h may hold conditional headers.
func (b *Bucket) CompleteUpload(ctx context.Context, key, upload string, h http.Header, parts []Part) error {
	type part struct {
		PartNumber int
		ETag       string
	}

	doc := struct {
		XMLName xml.Name `xml:"CompleteMultipartUpload"`
		Part    []part
	}{}

	for _, p := range parts {
		doc.Part = append(doc.Part, part{p.PartNumber, p.ETag})
	}
	raw, err := xml.Marshal(doc)
	if err != nil {
		return err
	}

	q := request{
		method: http.MethodPost,
		key:    key,
		query:  url.Values{"uploadId": {upload}},
		header: h,
		body:   bytes.NewReader(raw),
		size:   int64(len(raw)),
	}
	return b.requestDocument(ctx, q, &struct{}{}, "CompleteMultipartUploadResult")
}

// AbortUpload aborts a multipart upload and frees its parts.
func (b *Bucket) AbortUpload(ctx context.Context, key, upload string) error {
	return b.doRequest(ctx, request{
		method: http.MethodDelete,
		key:    key,
		query:  url.Values{"uploadId": {upload}},
	}, nil)
}
