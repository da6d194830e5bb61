package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"granary/core/api/k2v"
	"granary/core/s3/auth"
)

// HTTPDoer sends HTTP requests. *http.Client implements it.
type HTTPDoer interface {
	Do(*http.Request) (*http.Response, error)
}

// responseMax is the maximum size of a response body, in bytes.
const responseMax = 256 << 20

// Client sends K2V requests for one bucket. All fields are required, except that Key, Secret and Region may
// be empty if HTTP signs the requests itself. It is safe for concurrent use if HTTP is.
type Client struct {
	HTTP     HTTPDoer
	Endpoint string // base URL, such as http://127.0.0.1:3904
	Bucket   string
	Region   string
	Key      auth.KeyID
	Secret   auth.Secret
	// Now returns the time used to sign requests. It is time.Now outside the simulator.
	Now func() time.Time
	// UseReserve is optional, and makes Insert and InsertIf send k2v.UseReserveHeader.
	UseReserve bool
	// Replicates is optional, and sends k2v.ReplicationHeader. Replace then keeps the newer values of other clients.
	Replicates bool
}

// CausalityToken is an opaque causality token that identifies the values a client has read. It is empty if the client
// has read none.
type CausalityToken string

// Value is one of the concurrent values of an item. nil is a tombstone.
type Value []byte

// Item is the result of reading an item. It has several Values if they were written concurrently.
type Item struct {
	SortKey      string         `json:"sk"`
	Token        CausalityToken `json:"ct"`
	Values       []Value        `json:"v"`
	OriginalTime uint64         `json:"originalTime"` // Unix milliseconds, or 0; see k2v.ReplicationHeader
}

// Error is an error response from the server.
type Error struct {
	Status  int
	Code    string `json:"code"`
	Message string `json:"message"`
}

// Error returns the K2V error code, the HTTP status and the server's message.
func (e *Error) Error() string { return fmt.Sprintf("k2v: %s (%d): %s", e.Code, e.Status, e.Message) }

// Sentinel errors, for use with errors.Is.
var (
	ErrNoSuchItem  = errors.New("no such item")
	ErrNotModified = errors.New("not modified")
	// ErrMarkerExpired means that deletions since the marker may have been garbage-collected. Read the range
	// again without a marker.
	ErrMarkerExpired = errors.New("marker expired")
	// ErrPrecondition means that the condition of a write does not hold, and the write had no effect.
	ErrPrecondition = errors.New("the precondition does not hold")
)

// Is reports whether the error's code corresponds to the sentinel error target.
func (e *Error) Is(target error) bool {
	return (target == ErrNoSuchItem && e.Code == "NoSuchKey") ||
		(target == ErrMarkerExpired && e.Code == "MarkerExpired") ||
		(target == ErrPrecondition && e.Code == "PreconditionFailed")
}

// Response is an HTTP response with its complete body.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// DoRaw signs and sends an arbitrary request. target is the escaped path and query. An HTTP error status is
// returned as a Response, not as an error.
func (c *Client) DoRaw(ctx context.Context, method, target string, header http.Header, body []byte) (Response, error) {
	u, err := url.Parse(strings.TrimSuffix(c.Endpoint, "/") + target)
	if err != nil {
		return Response{}, fmt.Errorf("k2v: endpoint %q: %w", c.Endpoint, err)
	}
	if header == nil {
		header = http.Header{}
	}
	if c.UseReserve && method == http.MethodPut {
		header.Set(k2v.UseReserveHeader, "true")
	}
	if c.Replicates {
		header.Set(k2v.ReplicationHeader, "true")
	}
	req := (&http.Request{
		Method:        method,
		URL:           u,
		Host:          u.Host,
		Header:        header,
		Body:          http.NoBody,
		ContentLength: int64(len(body)),
	}).WithContext(ctx)
	if len(body) > 0 {
		req.Body = io.NopCloser(bytes.NewReader(body))
	}

	signer := auth.Signer{
		Key:       c.Key,
		Secret:    c.Secret,
		Region:    c.Region,
		Service:   k2v.SigningService,
		PathTwice: true,
	}
	parts := auth.NewRequest(req, u.EscapedPath(), u.RawQuery)
	_, err = signer.Sign(&parts, c.Now(), auth.PayloadHash(auth.Hashed, sha256.Sum256(body)))
	if err != nil {
		return Response{}, err
	}

	resp, err := c.HTTP.Do(req)
	if err != nil {
		return Response{}, err
	}
	defer resp.Body.Close()

	a := Response{Status: resp.StatusCode, Header: resp.Header}
	if a.Body, err = io.ReadAll(io.LimitReader(resp.Body, responseMax)); err != nil {
		return a, fmt.Errorf("k2v: read response: %w", err)
	}
	return a, nil
}

// doRequest sends a request and converts error responses to errors. pk is empty for a request on the whole
// bucket.
func (c *Client) doRequest(ctx context.Context, method, pk string, query url.Values, header http.Header, body []byte) (
	Response, error) {
	target := "/" + auth.EscapePath(c.Bucket)
	if pk != "" {
		target += "/" + auth.EscapePath(pk)
	}
	if len(query) > 0 {
		target += "?" + strings.ReplaceAll(query.Encode(), "+", "%20")
	}

	a, err := c.DoRaw(ctx, method, target, header, body)
	switch {
	case err != nil:
		return a, err
	case a.Status == http.StatusNotModified:
		return a, ErrNotModified
	case a.Status >= 300:
		e := &Error{Status: a.Status}
		if json.Unmarshal(a.Body, e) != nil || e.Code == "" {
			e.Code, e.Message = http.StatusText(a.Status), fmt.Sprintf("%.200q", a.Body)
		}
		return a, e
	}
	return a, nil
}

// doJSON is like doRequest, but encodes in as the JSON request body and decodes the response into out. Either
// may be nil.
func (c *Client) doJSON(ctx context.Context, method, pk string, query url.Values, in, out any) error {
	var body []byte
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return err
		}
	}
	a, err := c.doRequest(ctx, method, pk, query, http.Header{"Content-Type": {"application/json"}}, body)
	if err != nil || out == nil {
		return err
	}
	if err := json.Unmarshal(a.Body, out); err != nil {
		return fmt.Errorf("k2v: cannot decode the response (is the server another version?): %w", err)
	}
	return nil
}

// errNoPartitionKey is returned without a request, whose path would address the whole bucket instead.
var errNoPartitionKey = &Error{
	Status:  http.StatusBadRequest,
	Code:    "InvalidRequest",
	Message: "the partition key is empty",
}

// getItem sends a GET request for one item and decodes its values and causality token.
func (c *Client) getItem(ctx context.Context, pk string, query url.Values) (Item, error) {
	if pk == "" {
		return Item{}, errNoPartitionKey
	}
	a, err := c.doRequest(ctx, "GET", pk, query, http.Header{"Accept": {"application/json"}}, nil)
	if err != nil {
		return Item{}, err
	}
	item := Item{SortKey: query.Get("sort_key"), Token: CausalityToken(a.Header.Get(k2v.CausalityTokenHeader))}
	if err := json.Unmarshal(a.Body, &item.Values); err != nil {
		return item, fmt.Errorf("k2v: cannot decode the response (is the server another version?): %w", err)
	}
	return item, nil
}

// Read returns an item's values and causality token.
//
// Errors: ErrNoSuchItem if the item was never written; *Error.
func (c *Client) Read(ctx context.Context, pk, sk string) (Item, error) {
	return c.getItem(ctx, pk, url.Values{"sort_key": {sk}})
}

// Poll waits up to wait for an item to change after token. wait is in whole seconds, from 1 to 600. An empty
// token waits for the item to be created.
//
// Errors: ErrNotModified on timeout; *Error.
func (c *Client) Poll(ctx context.Context, pk, sk string, token CausalityToken, wait time.Duration) (Item, error) {
	token = cmp.Or(token, emptyToken)
	return c.getItem(ctx, pk, url.Values{
		"sort_key":        {sk},
		"causality_token": {string(token)},
		"timeout":         {formatSeconds(wait)},
	})
}

// emptyToken is the causality token of a client that has read no values.
const emptyToken = "AAAAAAAAAAA"

func formatSeconds(d time.Duration) string { return strconv.Itoa(int(d / time.Second)) }

// Insert writes a value that supersedes the values covered by token. A nil value deletes the item. It returns
// the new value's token, or an empty token if concurrent values remain.
//
// Errors: *Error. The write may have taken effect unless the error is an *Error with a status below 500.
func (c *Client) Insert(ctx context.Context, pk, sk string, token CausalityToken, v Value) (CausalityToken, error) {
	header := http.Header{}
	if token != "" {
		header.Set(k2v.CausalityTokenHeader, string(token))
	}
	return c.writeItem(ctx, pk, sk, header, v)
}

// Condition is the precondition of a conditional write. Exactly one of Absent and Token must be set.
type Condition struct {
	// Absent requires that the item was never written or has only tombstones.
	Absent bool
	// Token requires that this token covers all current values of the item.
	Token CausalityToken
	// Request is a random idempotency key that must be the same for all attempts of one write. A retry of a
	// successful attempt then succeeds too. If it is empty, a retry may get ErrPrecondition because of the
	// client's own write.
	Request string
}

// InsertIf is a conditional Insert. Of several clients that use the same token, at most one succeeds. With
// ErrPrecondition it returns the item's current token.
//
// Errors: ErrPrecondition; ErrNoSuchItem if the token's item no longer exists; the errors of Insert.
func (c *Client) InsertIf(ctx context.Context, pk, sk string, condition Condition, v Value) (CausalityToken, error) {
	header := http.Header{}
	if condition.Absent {
		header.Set("If-None-Match", "*")
	}
	if condition.Token != "" || !condition.Absent {
		header.Set("If-Match", string(condition.Token))
	}
	if condition.Request != "" {
		header.Set("Amz-Sdk-Invocation-Id", condition.Request)
	}
	return c.writeItem(ctx, pk, sk, header, v)
}

func (c *Client) writeItem(ctx context.Context, pk, sk string, header http.Header, v Value) (CausalityToken, error) {
	if pk == "" {
		return "", errNoPartitionKey
	}
	method := "PUT"
	if v == nil {
		method = "DELETE"
	}
	a, err := c.doRequest(ctx, method, pk, url.Values{"sort_key": {sk}}, header, v)
	return CausalityToken(a.Header.Get(k2v.CausalityTokenHeader)), err
}
