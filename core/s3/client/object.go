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
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"granary/core/s3/auth"
	"granary/core/s3/tagging"
)

// ErrUnconfirmed means that an answer does not confirm that the body arrived as it was sent.
var ErrUnconfirmed = errors.New("the answer has neither the MD5 nor the CRC-64/NVME of what was sent")

// Stored says what became of an object.
type Stored struct {
	ETag    string // no quotes
	Version string // empty: the bucket keeps none
}

func storedOf(h http.Header) Stored {
	return Stored{ETag: strings.Trim(h.Get("Etag"), `"`), Version: h.Get("X-Amz-Version-Id")}
}

// version is the parameter of a version's id, and others without a value.
func version(id string, others ...string) url.Values {
	v := url.Values{}
	if id != "" {
		v.Set("versionId", id)
	}
	for _, name := range others {
		v.Set(name, "")
	}
	return v
}

// send sends content, and has the answer confirm it.
func (b *Bucket) send(ctx context.Context, q request) (stored Stored, err error) {
	sums := auth.NewHasher(auth.HasherOptions{Algorithm: auth.CRC64NVME})
	q.method, q.body = http.MethodPut, io.TeeReader(q.body, sums)
	err = b.do(ctx, q, func(answer *http.Response) error {
		stored = storedOf(answer.Header)
		sent := sums.Sums()
		if stored.ETag != hex.EncodeToString(sent.MD5[:]) &&
			answer.Header.Get(auth.CRC64NVME.Header()) != sent.Checksum.String() {
			return ErrUnconfirmed
		}
		return nil
	})
	return stored, err
}

// Put stores an object of size bytes. After ErrUnconfirmed it is there, and may be damaged.
func (b *Bucket) Put(ctx context.Context, key string, h http.Header, body io.Reader, size int64) (Stored,
	error) {
	return b.send(ctx, request{key: key, header: h, body: body, size: size})
}

// Head describes an object, or a version of it if id is not empty.
func (b *Bucket) Head(ctx context.Context, key, id string) (h http.Header, size int64, err error) {
	return b.head(ctx, key, version(id))
}

// HeadPart describes the first part of an object, or of a version of it. Its size is that of the object if
// the store knows no parts.
func (b *Bucket) HeadPart(ctx context.Context, key, id string) (h http.Header, size int64, err error) {
	query := version(id)
	query.Set("partNumber", "1")
	return b.head(ctx, key, query)
}

func (b *Bucket) head(ctx context.Context, key string, query url.Values) (h http.Header, size int64,
	err error) {
	err = b.do(ctx, request{method: http.MethodHead, key: key, query: query},
		func(answer *http.Response) error {
			h, size = answer.Header, answer.ContentLength
			return nil
		})
	return h, size, err
}

// ErrLength means that a store has sent another number of bytes than it was asked for.
var ErrLength = errors.New("the answer has another length")

// Get gives n bytes of a version, from an offset on, to use. Without a version's id it gives those of the
// object, as long as that has the ETag, if one is given. The body ends when use returns.
func (b *Bucket) Get(ctx context.Context, v *Version, off, n int64, use func(io.Reader) error) error {
	h := http.Header{}
	if v.VersionId == "" && v.ETag != "" {
		h.Set("If-Match", `"`+v.ETag+`"`)
	}
	if n > 0 {
		h.Set("Range", fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	}
	return b.do(ctx, request{method: http.MethodGet, key: v.Key, query: version(v.VersionId), header: h,
		answer: n}, func(answer *http.Response) error {
		if answer.ContentLength != n {
			return fmt.Errorf("%w: %d bytes, not %d", ErrLength, answer.ContentLength, n)
		}
		return use(answer.Body)
	})
}

// Copy makes a version of an object the present one.
func (b *Bucket) Copy(ctx context.Context, key, id string) error {
	from := auth.EscapePath(b.Name+"/"+key) + "?versionId=" + url.QueryEscape(id)
	return b.do(ctx, request{method: http.MethodPut, key: key,
		header: http.Header{"X-Amz-Copy-Source": {from}}}, late("PUT", key))
}

// Delete deletes an object, or a version of it for good if id is not empty.
func (b *Bucket) Delete(ctx context.Context, key, id string) error {
	return b.do(ctx, request{method: http.MethodDelete, key: key, query: version(id)}, nil)
}

// put sends a document about an object.
func (b *Bucket) put(ctx context.Context, key string, query url.Values, doc any) error {
	raw, err := xml.Marshal(doc)
	if err != nil {
		return err
	}
	return b.do(ctx, written(request{method: http.MethodPut, key: key, query: query}, raw), nil)
}

// written returns a request with a document as its body.
func written(q request, doc []byte) request {
	sum := md5.Sum(doc)
	q.header = http.Header{"Content-Md5": {base64.StdEncoding.EncodeToString(sum[:])}}
	q.body, q.size = bytes.NewReader(doc), int64(len(doc))
	return q
}

// Tags returns the tags of an object, or of a version.
func (b *Bucket) Tags(ctx context.Context, key, id string) (tagging.Set, error) {
	var doc struct {
		Tag []struct{ Key, Value string } `xml:"TagSet>Tag"`
	}
	err := b.do(ctx, request{method: http.MethodGet, key: key, query: version(id, "tagging")},
		func(answer *http.Response) error { return document(answer, &doc) })
	var tags tagging.Set
	for _, t := range doc.Tag {
		tags = append(tags, tagging.Tag(t))
	}
	return tags, err
}

// SetTags replaces the tags of an object, or of a version.
func (b *Bucket) SetTags(ctx context.Context, key, id string, tags tagging.Set) error {
	type pair struct{ Key, Value string }
	doc := struct {
		XMLName xml.Name `xml:"Tagging"`
		Tags    []pair   `xml:"TagSet>Tag"`
	}{}
	for _, t := range tags {
		doc.Tags = append(doc.Tags, pair(t))
	}
	if len(tags) == 0 {
		return b.do(ctx, request{method: http.MethodDelete, key: key, query: version(id, "tagging")}, nil)
	}
	return b.put(ctx, key, version(id, "tagging"), doc)
}

// SetRetention sets the retention of a version, as its headers say it: mode and date.
func (b *Bucket) SetRetention(ctx context.Context, key, id, mode, until string) error {
	return b.put(ctx, key, version(id, "retention"), struct {
		XMLName               xml.Name `xml:"Retention"`
		Mode, RetainUntilDate string
	}{Mode: mode, RetainUntilDate: until})
}

// SetHold puts a version on legal hold, or ends that.
func (b *Bucket) SetHold(ctx context.Context, key, id string, on bool) error {
	return b.put(ctx, key, version(id, "legal-hold"), struct {
		XMLName xml.Name `xml:"LegalHold"`
		Status  string
	}{Status: map[bool]string{true: "ON", false: "OFF"}[on]})
}

// Part is a part of a multipart upload.
type Part struct {
	PartNumber int
	ETag       string // no quotes
	Size       int64
}

// Create begins a multipart upload, and returns its id.
func (b *Bucket) Create(ctx context.Context, key string, h http.Header) (upload string, err error) {
	var doc struct{ UploadId string }
	err = b.do(ctx, request{method: http.MethodPost, key: key, query: url.Values{"uploads": {""}}, header: h},
		func(answer *http.Response) error { return document(answer, &doc) })
	if err == nil && doc.UploadId == "" {
		err = fmt.Errorf("POST %q: the answer has no id of an upload", key)
	}
	return doc.UploadId, err
}

// PutPart stores a part of an upload.
func (b *Bucket) PutPart(ctx context.Context, key, upload string, n int, h http.Header, body io.Reader,
	size int64) (Part, error) {
	stored, err := b.send(ctx, request{key: key, header: h, body: body, size: size,
		query: url.Values{"uploadId": {upload}, "partNumber": {strconv.Itoa(n)}}})
	return Part{PartNumber: n, ETag: stored.ETag, Size: size}, err
}

// Parts returns up to 1,000 parts of an upload, those behind a number.
func (b *Bucket) Parts(ctx context.Context, key, upload string, after int) ([]Part, error) {
	var doc struct{ Part []Part }
	err := b.do(ctx, request{method: http.MethodGet, key: key, query: url.Values{"uploadId": {upload},
		"part-number-marker": {strconv.Itoa(after)}}},
		func(answer *http.Response) error { return document(answer, &doc) })
	for i := range doc.Part {
		doc.Part[i].ETag = strings.Trim(doc.Part[i].ETag, `"`)
	}
	return doc.Part, err
}

// ETagOf returns the ETag of an object that is made of parts.
func ETagOf(parts []Part) string {
	sum := md5.New()
	for _, p := range parts {
		raw, _ := hex.DecodeString(p.ETag) // another form gives another ETag
		sum.Write(raw)
	}
	return fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts))
}

// Uploads returns the ids of up to 1,000 unfinished uploads of a key.
func (b *Bucket) Uploads(ctx context.Context, key string) (ids []string, err error) {
	var doc struct {
		Upload []struct{ Key, UploadId string }
	}
	err = b.get(ctx, url.Values{"uploads": {""}, "prefix": {key}}, &doc)
	for _, u := range doc.Upload {
		if u.Key == key {
			ids = append(ids, u.UploadId)
		}
	}
	return ids, err
}

// Complete makes an object of the parts of an upload. h may have a condition.
func (b *Bucket) Complete(ctx context.Context, key, upload string, h http.Header, parts []Part) error {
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
	return b.do(ctx, request{method: http.MethodPost, key: key, query: url.Values{"uploadId": {upload}},
		header: h, body: bytes.NewReader(raw), size: int64(len(raw))}, late("POST", key))
}

// late reads an answer that may tell of a failure after its status.
func late(method, key string) func(*http.Response) error {
	return func(answer *http.Response) error {
		var said struct {
			XMLName xml.Name
			Error
		}
		err := document(answer, &said)
		if err == nil && said.XMLName.Local == "Error" {
			said.Op, said.Status = fmt.Sprintf("%s %q", method, key), answer.StatusCode
			err = &said.Error
		}
		return err
	}
}

// Abort ends an upload, and frees its parts.
func (b *Bucket) Abort(ctx context.Context, key, upload string) error {
	return b.do(ctx, request{method: http.MethodDelete, key: key,
		query: url.Values{"uploadId": {upload}}}, nil)
}
