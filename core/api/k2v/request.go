package k2v

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/api/intake"
	"granary/core/lib/timing"
	"granary/core/s3/auth"
	"granary/core/store/k2v"
)

// operation describes a K2V operation and its handler.
type operation struct {
	name     string
	writes   bool // requires the write permission instead of the read permission
	longPoll bool // blocks for as long as the client requests
	params   []string
	run      func(*request) error
}

// The K2V operations. For writes, params lists the allowed query parameters.
var (
	opReadItem   = &operation{name: "ReadItem", params: []string{"sort_key"}, run: (*request).readItem}
	opPollItem   = &operation{name: "PollItem", longPoll: true, run: (*request).pollItem}
	opInsertItem = &operation{
		name:   "InsertItem",
		writes: true,
		params: []string{"sort_key"},
		run:    (*request).insertItem,
	}
	opDeleteItem = &operation{
		name:   "DeleteItem",
		writes: true,
		params: []string{"sort_key"},
		run:    (*request).deleteItem,
	}
	opReadIndex   = &operation{name: "ReadIndex", run: (*request).readIndex}
	opInsertBatch = &operation{name: "InsertBatch", writes: true, run: (*request).insertBatch}
	opReadBatch   = &operation{name: "ReadBatch", run: (*request).readBatch}
	opDeleteBatch = &operation{
		name:   "DeleteBatch",
		writes: true,
		params: []string{"delete"},
		run:    (*request).deleteBatch,
	}
	opPollRange = &operation{name: "PollRange", longPoll: true, run: (*request).pollRange}
	opPreflight = &operation{name: "Preflight", run: (*request).handlePreflight} // sent by browsers, unsigned
)

// parsedRequest is the parsed operation and arguments of a K2V request.
type parsedRequest struct {
	op         *operation
	bucketName string
	pk         string // partition key; empty for operations on the whole bucket
	params     url.Values
}

func (r *parsedRequest) opName() string {
	if r.op == nil {
		return "Unknown"
	}
	return r.op.name
}

func (r *parsedRequest) isLongPoll() bool { return r.op != nil && r.op.longPoll }

// parseRequest parses the bucket, partition key, parameters and operation of an HTTP request.
func parseRequest(h *http.Request) (r parsedRequest, err error) {
	path, query := intake.RawPathAndQuery(h)
	name, pk, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if r.bucketName, err = url.PathUnescape(name); err != nil {
		return r, badRequest("path: malformed percent escape")
	}
	if r.pk, err = url.PathUnescape(pk); err != nil {
		return r, badRequest("path: malformed percent escape")
	}
	if r.params, err = url.ParseQuery(query); err != nil {
		return r, badRequest("query: %v", err)
	}

	r.op = selectOperation(h.Method, &r)
	if r.op == nil {
		return r, newError("MethodNotAllowed",
			"K2V does not support %.20s for this path and query; see docs/reference/k2v.md", h.Method)
	}
	if r.bucketName == "" {
		return r, badRequest("path: want /<bucket> or /<bucket>/<partition key>")
	}

	for _, p := range slices.Sorted(maps.Keys(r.params)) {
		if r.op.writes && !slices.Contains(r.op.params, p) && !strings.HasPrefix(p, "X-Amz-") {
			return r, badRequest("query: unknown parameter %.40q of %s; supported: %q", p, r.op.name, r.op.params)
		}
	}
	if strings.HasSuffix(r.op.name, "Item") && !r.params.Has("sort_key") {
		return r, badRequest("sort_key: missing in the query")
	}
	return r, nil
}

// selectOperation determines the K2V operation from the method, path and parameters. It returns nil if there
// is none.
func selectOperation(method string, r *parsedRequest) *operation {
	hasPK, isPost := r.pk != "", method == http.MethodPost
	isGet := method == http.MethodGet || method == http.MethodHead
	switch {
	case method == http.MethodOptions:
		return opPreflight
	case hasPK && isGet && r.params.Has("causality_token"):
		return opPollItem
	case hasPK && isGet:
		return opReadItem
	case hasPK && method == http.MethodPut:
		return opInsertItem
	case hasPK && method == http.MethodDelete:
		return opDeleteItem
	case hasPK && (isPost || method == "SEARCH") && r.params.Has("poll_range"):
		return opPollRange
	case hasPK:
	case isGet:
		return opReadIndex
	case method == "SEARCH", isPost && r.params.Has("search"):
		return opReadBatch
	case isPost && r.params.Has("delete"):
		return opDeleteBatch
	case isPost:
		return opInsertBatch
	}
	return nil
}

// limitedBody reads a request body and fails if it exceeds a size limit.
type limitedBody struct {
	src       io.Reader
	name      string // describes the body in error messages
	maxBytes  int
	remaining int
}

// openBody returns a reader for a request body of at most maxBytes. Read errors are of type *apiError or
// *auth.Error, or intake.ErrFull.
func (r *request) openBody(name string, maxBytes int) (*limitedBody, error) {
	parts := r.authRequest()
	spec, err := auth.NewBodySpec(&parts, r.verified.Payload)
	if err != nil {
		return nil, err
	}
	b := &limitedBody{name: name, maxBytes: maxBytes, remaining: maxBytes, src: http.NoBody}
	if spec.Length > int64(maxBytes) {
		return nil, b.errTooLong()
	}
	spec.SkipMD5 = true
	if r.http.Body != nil {
		b.src = timing.RequestBody{Body: r.http.Body, Record: r.timing}
	}
	r.received = r.Documents.NewBodyReader(r.ctx, auth.NewBodyVerifier(b.src, r.verified.Payload, spec))
	b.src = r.received
	return b, nil
}

func (b *limitedBody) errTooLong() error {
	return badRequest("%s: more than %d bytes", b.name, b.maxBytes)
}

// Read reads from the request body. It returns an InvalidRequest error if the body exceeds the size limit or
// is cut short.
func (b *limitedBody) Read(p []byte) (n int, err error) {
	n, err = b.src.Read(p)
	switch b.remaining -= n; {
	case b.remaining < 0:
		return 0, b.errTooLong()
	case err != nil && err != io.EOF && !hasAPIErrorCode(err):
		return n, badRequest("%s: incomplete: %v", b.name, err)
	}
	return n, err
}

// hasAPIErrorCode reports whether an error from reading the body already has its own K2V error code, so that
// it must not be reported as InvalidRequest.
func hasAPIErrorCode(err error) bool {
	var f *apiError
	var a *auth.Error
	return errors.As(err, &f) || errors.As(err, &a) || errors.Is(err, intake.ErrFull)
}

// readBody reads a complete request body of at most maxBytes. name describes the body in error messages.
func (r *request) readBody(name string, maxBytes int) ([]byte, error) {
	b, err := r.openBody(name, maxBytes)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(b)
}

// newDecoder returns a JSON decoder for the request body that rejects unknown fields.
func (r *request) newDecoder() (*json.Decoder, error) {
	b, err := r.openBody("body", jsonBodyMax)
	if err != nil {
		return nil, err
	}
	d := json.NewDecoder(b)
	d.DisallowUnknownFields()
	return d, nil
}

// convertJSONError converts a JSON decoding error to an InvalidRequest error. Errors from reading the body are
// returned unchanged.
func convertJSONError(err error) error {
	var wrong *json.UnmarshalTypeError
	switch {
	case err == nil || hasAPIErrorCode(err):
		return err
	case errors.As(err, &wrong) && wrong.Field == "":
		return badRequest("body: unexpected %s; see docs/reference/k2v.md", wrong.Value)
	case errors.As(err, &wrong):
		return badRequest("body: %s: a %s is not valid here", wrong.Field, wrong.Value)
	}
	return badRequest("body: %s", strings.TrimPrefix(err.Error(), "json: "))
}

// expectEOF checks that no data follows the JSON document. Reading to EOF is also what verifies the body's
// digests.
func expectEOF(d *json.Decoder) error {
	_, err := d.Token()
	switch {
	case err == io.EOF:
		return nil
	case err != nil:
		return convertJSONError(err)
	}
	return badRequest("body: unexpected data after the JSON document")
}

// decodeJSON decodes the request body into v.
func (r *request) decodeJSON(v any) error {
	d, err := r.newDecoder()
	if err == nil {
		err = convertJSONError(d.Decode(v))
	}
	if err != nil {
		return err
	}
	return expectEOF(d)
}

// decodeJSONArray decodes a request body that is a JSON array, and calls f for each element. It holds one
// element in memory at a time, and fails if there are more than k2v.BatchMax. noun names the elements in
// error messages.
func decodeJSONArray[T any](c *request, noun string, f func(v T) error) error {
	d, err := c.newDecoder()
	if err != nil {
		return err
	}
	if start, err := d.Token(); err != nil {
		return convertJSONError(err)
	} else if start != json.Delim('[') {
		return badRequest("body: expected a list; see docs/reference/k2v.md")
	}

	for i := 0; d.More(); i++ {
		if i == k2v.BatchMax {
			return badRequest("body: more than %d %s", k2v.BatchMax, noun)
		}
		var v T
		if err := convertJSONError(d.Decode(&v)); err != nil {
			return err
		}
		if err := f(v); err != nil {
			failure := toAPIError(err, true)
			return &apiError{code: failure.code, message: fmt.Sprintf("[%d].%s", i, failure.message), cause: err}
		}
	}

	if _, err := d.Token(); err != nil { // the closing bracket
		return convertJSONError(err)
	}
	return expectEOF(d)
}

// parsePollTimeout parses a poll timeout of 1 to 600 seconds. It returns 0 for empty text.
func parsePollTimeout(text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	s, err := strconv.ParseFloat(text, 64)
	if err != nil || !(s >= 1 && s <= 600) {
		return 0, badRequest("timeout: %.20q; want 1 to 600 seconds", text)
	}
	return time.Duration(s * float64(time.Second)), nil
}

// boolParam parses a boolean query parameter, which defaults to false.
func (r *parsedRequest) boolParam(name string) (bool, error) {
	switch v := r.params.Get(name); v {
	case "", "false":
		return false, nil
	case "true":
		return true, nil
	default:
		return false, badRequest("%s: %.20q; want true or false", name, v)
	}
}

func (r *parsedRequest) intParam(name string) (int, error) {
	v := r.params.Get(name)
	if v == "" {
		return 0, nil
	}
	n, err := strconv.Atoi(v)
	if err != nil || n < 1 {
		return 0, badRequest("%s: %.20q; want a positive integer", name, v)
	}
	return n, nil
}
