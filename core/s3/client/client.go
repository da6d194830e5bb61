// Package client is an S3 client for the endpoints of other object stores.
//
// A [Bucket] makes requests signed with Signature Version 4, in the path style unless that is refused. It streams
// request bodies, and verifies each upload against the MD5 or CRC-64/NVME in the response. It repeats only a request
// that was refused for its address, because only the caller knows which others are safe to repeat, and when. [Classify]
// decides which errors are worth a retry, and [Traits] records what a store can do.
// A request may take any time, but fails with [outbound.ErrStalled] if it stops making progress.
//
// Some stores ignore a sub-resource that they lack, and apply the request to the object or bucket itself. Every
// response must therefore be the document that was requested (see [ErrUnexpectedDocument]), and the tags or
// lock of an object are written only after the store has shown that it knows that sub-resource.
//
// This package is not public API, and may change at any time.
package client

import (
	"cmp"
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

// responseDocumentMax limits a response body that is read into memory. It is enough for a listing of
// 1,000 versions that each have the longest key and four former keys, all three times as long in URL encoding.
const responseDocumentMax = 20 << 20

// Bucket is a client for one bucket on a remote S3 endpoint. Env, HTTP, Endpoint and Name are required. It is
// safe for concurrent use.
type Bucket struct {
	Env      rt.Env // provides the signing time and timeouts
	HTTP     outbound.Client
	Endpoint string // http://host or https://host, with an optional port
	Name     string
	Region   string // defaults to the one that the store asks for, or us-east-1
	Key      string // access key ID; if empty, requests are anonymous
	Secret   string
	Token    string // the session token of temporary credentials
	// Traits is what has been learned about the store. If it is nil, each request learns anew.
	Traits *Traits
	// NoReadThrough asks a granary endpoint to serve only its own data, without reading through to the source
	// of an import.
	NoReadThrough bool
	// CountsTags asks a granary endpoint to state the number of an object's tags even if it is zero. A missing count
	// can also mean that the tags may not be read.
	CountsTags bool
	// Consistency is the consistency level that a granary endpoint is asked for. If it is empty, the bucket's level
	// applies.
	Consistency string
	// RefuseDotSegments fails requests for keys with a "." or ".." segment with ErrDotSegment. Set it when
	// the keys are untrusted, because a store or proxy that normalizes paths could resolve them outside the
	// bucket.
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

// HeaderReadThrough is the request header that implements Bucket.NoReadThrough, with the value "off".
const HeaderReadThrough = "X-Granary-Read-Through"

// HeaderCountTags is the request header that implements Bucket.CountsTags, with the value "true".
const HeaderCountTags = "X-Granary-Count-Tags"

// HeaderConsistency is the request header that selects the consistency level of one request.
const HeaderConsistency = "X-Granary-Consistency"

// HeaderModified is the header with which a granary endpoint accepts an explicit modification date, in HTTP
// format. Responses have it for the objects and delete markers that were written that way.
const HeaderModified = "X-Granary-Last-Modified"

// HeaderDateRestored is the response header that is "true" if HeaderModified was not chosen by a writer: a recovery
// from a backup has set it to the time of the original write.
const HeaderDateRestored = "X-Granary-Date-Restored"

// HeaderSourceVersion is the user metadata field in which bucket replication records the ID of the version that it has
// copied.
const HeaderSourceVersion = "X-Amz-Meta-Granary-Version"

// HeaderOriginalDate is the user metadata field in which bucket replication records the modification date of an object,
// in RFC 3339 format, if the destination does not accept HeaderModified. A fraction of a second is a checksum, and no
// part of the date.
const HeaderOriginalDate = "X-Amz-Meta-Granary-Modified"

// OriginalDate returns the date in HeaderOriginalDate. ok is false if that is absent or invalid.
func OriginalDate(h http.Header) (date time.Time, ok bool) {
	date, err := time.Parse(time.RFC3339, h.Get(HeaderOriginalDate))
	return date.Truncate(time.Second), err == nil
}

// HeaderReplicatesTo names a bucket in a HeadBucket request. If the addressed bucket is replicated to one of that name,
// a granary endpoint responds with the same header, which then has the ID of the access key that it uses there.
const HeaderReplicatesTo = "X-Granary-Replicates-To"

// HeaderPendingDeletions is "true" in such a response if the request bypasses read-through, and replication may have
// deletions left to send.
const HeaderPendingDeletions = "X-Granary-Pending-Deletions"

// HeaderAliasOf has the bucket's own name in a granary endpoint's response to a signed request that has used an alias.
const HeaderAliasOf = "X-Granary-Alias-Of"

// HeaderTrash is "true" in a granary endpoint's response to GetBucketVersioning if the bucket is a place with a trash.
// Renames leave no version there, so the history of a key also consists of the FormerVersions of other keys.
const HeaderTrash = "X-Granary-Trash"

// Error is an error response from the remote endpoint.
type Error struct {
	Op      string      `xml:"-"` // HTTP method and object key or bucket
	Status  int         `xml:"-"`
	Code    string      `xml:"Code"` // S3 error code; empty if the response has none
	Message string      `xml:"Message"`
	Header  http.Header `xml:"-"` // of the response; may be nil
	// Region is the bucket's region, if the request was refused because it was signed for another.
	Region string `xml:"Region"`
}

// remedies holds the advice for error codes.
var remedies = map[string]string{
	"SignatureDoesNotMatch": "check the secret",
	"InvalidAccessKeyId":    "check the access key and the endpoint",
	"RequestTimeTooSkewed":  "correct this machine's clock",
	"ExpiredToken":          "renew the temporary credentials",
	"InvalidObjectState":    "the provider has archived this: restore it there, and remove the lifecycle rule",
}

// Error formats the request, the HTTP status, the S3 error code and message, each cut to 200 characters, and a remedy.
func (e *Error) Error() string {
	text := fmt.Sprintf("%s: status %d", e.Op, e.Status)
	for _, s := range []string{e.Code, e.Message} {
		if s != "" {
			text += fmt.Sprintf(": %.200s", s)
		}
	}
	if e.Region != "" {
		return fmt.Sprintf("%s (the bucket is in the region %.40s: use its endpoint, and --region)", text, e.Region)
	}
	if remedy := remedies[e.Code]; remedy != "" {
		return text + " (" + remedy + ")"
	}
	return text
}

// IsNotFound reports whether err is a response with status 404. Use IsAbsent where a proxy's 404 would do harm.
func IsNotFound(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Status == http.StatusNotFound
}

// request describes an S3 request on the bucket or, if key is not empty, on an object.
type request struct {
	method, key string
	query       url.Values
	header      http.Header
	body        io.Reader // may be nil
	size        int64     // length of body
}

// doRequest signs and sends a request, and passes a successful response to handle, which may be nil and must
// not retain the response body.
//
// Errors: *Error for any status other than 2xx; ErrDotSegment; the error from handle.
func (b *Bucket) doRequest(ctx context.Context, q request, handle func(*http.Response) error) error {
	if b.RefuseDotSegments && hasDotSegment(q.key) {
		return fmt.Errorf("%s: %w", b.describeRequest(q), ErrDotSegment)
	}
	if b.Traits == nil {
		b = new(*b)
		b.Traits = new(Traits)
	}
	for repetitions := 0; ; repetitions++ { // one for the style, and one for the region
		err := b.sendRequest(ctx, q, handle)
		e, ok := errors.AsType[*Error](err)
		if !ok {
			return err
		}
		b.explainRefusal(ctx, q, e)
		if !b.learnAddress(e) || q.body != nil || repetitions == 2 {
			return err
		}
	}
}

// requestHeader sends a request, and returns the header of a successful response.
func (b *Bucket) requestHeader(ctx context.Context, q request) (h http.Header, err error) {
	err = b.doRequest(ctx, q, func(answer *http.Response) error {
		h = answer.Header
		return nil
	})
	return h, err
}

// explainRefusal adds the reason to the refusal of a HEAD request for an object. Only a response to GET has one.
func (b *Bucket) explainRefusal(ctx context.Context, q request, e *Error) {
	isRefusal := e.Status == http.StatusBadRequest || e.Status == http.StatusForbidden
	if q.method != http.MethodHead || q.key == "" || !isRefusal || e.Code != "" {
		return
	}
	q.method = http.MethodGet
	if get, ok := errors.AsType[*Error](b.sendRequest(ctx, q, nil)); ok && get.Status == e.Status {
		e.Code, e.Message = get.Code, get.Message
		e.Region = get.Region
	}
}

// sendRequest makes one attempt of doRequest.
func (b *Bucket) sendRequest(ctx context.Context, q request, handle func(*http.Response) error) error {
	r, sent, err := b.newSignedRequest(ctx, q)
	if err != nil {
		return err
	}

	resp, err := outbound.WithStallTimeout(b.Env, b.HTTP, outbound.StallTimeout).Do(r)
	if err == nil {
		err = b.handleResponse(q, resp, handle)
		resp.Body.Close()
	}

	_, _ = sent.Get(rt.Forever) // wait until the HTTP client has released the request body
	if err == nil || errors.As(err, new(*Error)) {
		return err
	}
	if urlErr := new(url.Error); errors.As(err, &urlErr) {
		err = urlErr.Err // drop the URL from the message
	}
	return fmt.Errorf("%s: %w", b.describeRequest(q), err)
}

// describeRequest returns the method and target of a request, for error messages.
func (b *Bucket) describeRequest(q request) string {
	if setting := strings.TrimSuffix(q.query.Encode(), "="); q.key == "" && settingRoots[setting] != "" {
		return fmt.Sprintf("%s the %s setting of bucket %q", q.method, setting, b.Name)
	}
	if q.key == "" {
		return fmt.Sprintf("%s bucket %q", q.method, b.Name)
	}
	return fmt.Sprintf("%s %q", q.method, q.key)
}

// handleResponse passes a 2xx response to handle, and converts any other response to an *Error.
func (b *Bucket) handleResponse(q request, resp *http.Response, handle func(*http.Response) error) error {
	if resp.StatusCode/100 == 2 {
		if handle == nil {
			return nil
		}
		return handle(resp)
	}
	e := &Error{Op: b.describeRequest(q), Status: resp.StatusCode, Header: resp.Header}
	e.Code = resp.Header.Get("X-Minio-Error-Code") // for a response to HEAD, which has no body
	if raw, err := readBody(resp); err != nil || xml.Unmarshal(raw, e) != nil || resp.StatusCode/100 == 3 {
		e.Message = resp.Header.Get("Location") // a redirect to another region or host is not followed
	}
	// Some stores name their region in every response.
	e.Region = cmp.Or(resp.Header.Get("X-Amz-Bucket-Region"), e.Region)
	isMisaddressed := e.Code == "AuthorizationHeaderMalformed" || resp.StatusCode/100 == 3
	if !isMisaddressed || e.Region == b.SigningRegion() {
		e.Region = ""
	}
	return e
}

// newSignedRequest builds and signs the HTTP request for q. sent is set once the HTTP client has finished
// reading the body.
func (b *Bucket) newSignedRequest(ctx context.Context, q request) (r *http.Request, sent *rt.Future[struct{}],
	err error) {
	endpoint := strings.TrimSuffix(b.Endpoint, "/")
	target := endpoint + "/" + auth.EscapePath(b.Name)
	isVirtualHosted := b.Name != "" && b.Traits.virtualHosted.Load()
	if isVirtualHosted {
		target = strings.Replace(endpoint, "://", "://"+url.QueryEscape(b.Name)+".", 1)
	}
	if q.key != "" || isVirtualHosted {
		target += "/" + auth.EscapePath(q.key)
	}

	body := &closeSignalingBody{Reader: q.body, closed: rt.NewFuture[struct{}](b.Env)}
	r, err = http.NewRequestWithContext(ctx, q.method, target, body)
	if err != nil {
		return nil, nil, err
	}
	r.URL.RawQuery = strings.ReplaceAll(q.query.Encode(), "+", "%20")
	if q.header != nil {
		r.Header = q.header.Clone()
	}
	if b.NoReadThrough {
		r.Header.Set(HeaderReadThrough, "off")
	}
	if b.Consistency != "" {
		r.Header.Set(HeaderConsistency, b.Consistency)
	}
	r.ContentLength = q.size
	if q.size == 0 {
		r.Body = http.NoBody
		body.Close()
	}

	signer := auth.Signer{
		Key:     auth.KeyID(b.Key),
		Secret:  auth.Secret(b.Secret),
		Token:   b.Token,
		Region:  b.SigningRegion(),
		Service: "s3",
	}
	parts := auth.NewRequest(r, r.URL.EscapedPath(), r.URL.RawQuery)
	_, err = signer.Sign(&parts, b.Env.Wall(), auth.PayloadHash(auth.Unsigned, [32]byte{}))
	return r, body.closed, err
}

// closeSignalingBody is a request body that signals when it is closed. The HTTP client closes it after its last
// read, which may be after the response has arrived.
type closeSignalingBody struct {
	io.Reader
	closed *rt.Future[struct{}]
}

// Close signals that the HTTP client has finished with the body. It does not close the underlying reader.
func (b *closeSignalingBody) Close() error {
	b.closed.Set(struct{}{}, nil)
	return nil
}
