// Package client speaks to S3 endpoints of other stores.
//
// A [Bucket] signs by Signature Version 4, with the bucket in the path. It sends bodies as they are read, and
// has the answer confirm what was sent, by MD5 or CRC-64/NVME. It never tries twice: callers know what may be
// repeated, and when.
package client

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
)

const (
	// documentMax bounds an answer that is read whole: a listing of 1,000 long keys has less.
	documentMax = 8 << 20
	// requestMax bounds a request, and speedMin adds time for each byte of its body.
	requestMax = 2 * time.Minute
	speedMin   = 64 << 10 // bytes per second
)

// Bucket is a bucket of another store. The fields up to Name are needed. Safe for concurrent use.
type Bucket struct {
	Env      rt.Env // its wall clock signs, and its tasks wait
	HTTP     outbound.Client
	Endpoint string // http://host or https://host, with a port if it is another one
	Name     string
	Region   string // empty: us-east-1
	Key      string // of access; empty: requests are not signed
	Secret   string
	// NoReadThrough asks a granary to answer without the source of an import.
	NoReadThrough bool
	// RefuseDotSegments fails requests for keys with a "." or ".." segment with ErrDotSegment. Set it if
	// others choose the keys: a store or proxy that normalizes paths would resolve them outside the bucket.
	RefuseDotSegments bool
}

// ErrDotSegment means that a request was not sent, because of RefuseDotSegments.
var ErrDotSegment = errors.New(`keys with a "." or ".." segment are not sent to another store, unless the ` +
	"operator allows it with --allow-dot-segments")

// hasDotSegment reports whether a key has a segment that RFC 3986 §5.2.4 removes from a path.
func hasDotSegment(key string) bool {
	key = "/" + key + "/"
	return strings.Contains(key, "/./") || strings.Contains(key, "/../")
}

// HeaderReadThrough is the header that asks for that, with the value off.
const HeaderReadThrough = "X-Granary-Read-Through"

// Error is the answer of a store that refuses a request.
type Error struct {
	Op      string `xml:"-"` // method and key, or bucket
	Status  int    `xml:"-"`
	Code    string `xml:"Code"` // as S3 has it; empty if the answer has none
	Message string `xml:"Message"`
}

// Error implements error.
func (e *Error) Error() string {
	text := fmt.Sprintf("%s: status %d", e.Op, e.Status)
	for _, s := range []string{e.Code, e.Message} {
		if s != "" {
			text += fmt.Sprintf(": %.200s", s)
		}
	}
	return text
}

// Absent reports whether an error says that what was asked for does not exist.
func Absent(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Status == http.StatusNotFound
}

// Refused reports whether an error says that the request itself is wrong: the same one would fail again.
func Refused(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Status/100 == 4 && e.Status != http.StatusRequestTimeout &&
		e.Status != http.StatusTooManyRequests
}

// Unsupported reports whether an error says that the other store does not know the operation, or a header.
func Unsupported(err error) bool {
	var e *Error
	return errors.As(err, &e) && (e.Status == http.StatusNotImplemented ||
		e.Status == http.StatusMethodNotAllowed || e.Code == "NotImplemented")
}

// request is one request about a bucket, or an object in it if key is not empty.
type request struct {
	method, key string
	query       url.Values
	header      http.Header
	body        io.Reader // nil: none
	size        int64     // of the body
	answer      int64     // size of the answer, if it is content
}

// do sends a request, and gives the answer to use, which must not keep its body. use may be nil.
//
// Errors: *Error for any status but 2xx, ErrDotSegment, those of use.
func (b *Bucket) do(ctx context.Context, q request, use func(*http.Response) error) error {
	if b.RefuseDotSegments && hasDotSegment(q.key) {
		return fmt.Errorf("%s: %w", b.about(q), ErrDotSegment)
	}
	content := time.Duration(max(q.size, q.answer)/speedMin) * time.Second
	ctx, cancel := b.Env.WithTimeout(ctx, requestMax+content)
	defer cancel()
	r, sent, err := b.sign(ctx, q)
	if err != nil {
		return err
	}
	answer, err := b.HTTP.Do(r)
	if err == nil {
		err = b.read(q, answer, use)
		answer.Body.Close()
	}
	_, _ = sent.Get(rt.Forever) // until nobody reads the body any more
	if err == nil || errors.As(err, new(*Error)) {
		return err
	}
	if of := new(url.Error); errors.As(err, &of) {
		err = of.Err // the rest is the URL
	}
	return fmt.Errorf("%s: %w", b.about(q), err)
}

// about says what a request asks.
func (b *Bucket) about(q request) string {
	if q.key == "" {
		return fmt.Sprintf("%s bucket %q", q.method, b.Name)
	}
	return fmt.Sprintf("%s %q", q.method, q.key)
}

// read gives an answer to use, or makes it an error.
func (b *Bucket) read(q request, answer *http.Response, use func(*http.Response) error) error {
	if answer.StatusCode/100 == 2 {
		if use == nil {
			return nil
		}
		return use(answer)
	}
	e := &Error{Op: b.about(q), Status: answer.StatusCode}
	if err := document(answer, e); err != nil || answer.StatusCode/100 == 3 {
		e.Message = answer.Header.Get("Location") // a redirect to another region or host is not followed
	}
	return e
}

// document reads an XML document.
func document(answer *http.Response, into any) error {
	raw, err := io.ReadAll(io.LimitReader(answer.Body, documentMax))
	if err != nil {
		return err
	}
	return xml.Unmarshal(raw, into)
}

// sign makes a signed request. sent is set when its body is not read any more.
func (b *Bucket) sign(ctx context.Context, q request) (r *http.Request, sent *rt.Future[struct{}],
	err error) {
	target := strings.TrimSuffix(b.Endpoint, "/") + "/" + auth.EscapePath(b.Name)
	if q.key != "" {
		target += "/" + auth.EscapePath(q.key)
	}
	body := &body{Reader: q.body, closed: rt.NewFuture[struct{}](b.Env)}
	r, err = http.NewRequestWithContext(ctx, q.method, target, body)
	if err != nil {
		return nil, nil, err
	}
	if r.URL.RawQuery = strings.ReplaceAll(q.query.Encode(), "+", "%20"); q.header != nil {
		r.Header = q.header.Clone()
	}
	if b.NoReadThrough {
		r.Header.Set(HeaderReadThrough, "off")
	}
	if r.ContentLength = q.size; q.size == 0 {
		r.Body = http.NoBody
		body.Close()
	}
	region := b.Region
	if region == "" {
		region = "us-east-1"
	}
	signer := auth.Signer{Key: auth.KeyID(b.Key), Secret: auth.Secret(b.Secret), Region: region,
		Service: "s3"}
	_, err = signer.Sign(&auth.Request{Method: q.method, Path: r.URL.EscapedPath(), Query: r.URL.RawQuery,
		Host: r.URL.Host, Header: r.Header, ContentLength: q.size}, b.Env.Wall(),
		auth.PayloadHash(auth.Unsigned, [32]byte{}))
	return r, body.closed, err
}

// body is that of a request. An HTTP client closes it when it does not read it any more, which may be after
// the answer has come.
type body struct {
	io.Reader
	closed *rt.Future[struct{}]
}

// Close implements io.Closer.
func (b *body) Close() error {
	b.closed.Set(struct{}{}, nil)
	return nil
}
