// Package intake limits the total memory that a node uses for buffered requests and responses. A document is
// a request body that must be read completely before it is processed, such as a list of parts or keys, a
// bucket setting, or a K2V batch or value. Responses that are built in memory before they are sent have a
// separate budget.
//
// This package is not public API, and may change at any time.
package intake

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// ErrFull is returned when the memory budget, or the client's share of it, is exhausted. The condition is
// transient.
var ErrFull = errors.New("the memory for buffered requests and responses is exhausted")

const (
	// documentBudget is the total memory for buffered request bodies, in bytes.
	documentBudget = 128 << 20
	// responseBudget is the total memory for responses, in bytes. The largest response fits in half of it.
	responseBudget = 192 << 20
	// exemptSize is the number of bytes of each request body or response that are not counted against the
	// budget, so that small ones always succeed.
	exemptSize = 16 << 10
	// reserveStep is the increment in which memory is reserved for a request body, in bytes.
	reserveStep = 64 << 10
)

// MemoryBudget limits a node's memory for buffered request bodies and responses, and shares it among clients.
// The two are accounted separately, so that clients that read responses slowly cannot block requests.
type MemoryBudget struct{ documents, responses *limit.Semaphore }

// NewMemoryBudget returns a budget with no memory reserved. All endpoints of a node should share one.
func NewMemoryBudget(env rt.Env) *MemoryBudget {
	return &MemoryBudget{limit.NewSemaphore(env, documentBudget), limit.NewSemaphore(env, responseBudget)}
}

// ResponseReservation is the memory reservation for one response. It is owned by a single task.
type ResponseReservation struct {
	budget   *MemoryBudget
	client   limit.Client
	reserved int64
}

// NewResponseReservation returns an empty reservation for the client of ctx. The caller must call Release
// after sending the
// response.
func (b *MemoryBudget) NewResponseReservation(ctx context.Context) ResponseReservation {
	return ResponseReservation{budget: b, client: limit.ClientFrom(ctx)}
}

// Reserve grows the reservation to cover a response of the given size. It returns ErrFull if the client's
// share of the budget is exhausted.
func (r *ResponseReservation) Reserve(bytes int) error {
	if more := int64(bytes) - exemptSize - r.reserved; more > 0 {
		if !r.budget.responses.TryAcquireShare(r.client, more) {
			return ErrFull
		}
		r.reserved += more
	}
	return nil
}

// Release returns the reserved memory to the budget.
func (r *ResponseReservation) Release() {
	if r.reserved > 0 {
		r.budget.responses.Release(r.client, r.reserved)
		r.reserved = 0
	}
}

// BodyReader reads a request body and reserves memory from a MemoryBudget as the bytes arrive. It is owned by a
// single task.
type BodyReader struct {
	budget   *MemoryBudget
	client   limit.Client
	src      io.Reader
	size     int64 // bytes read so far
	reserved int64
	refused  bool // bytes have been dropped, so the rest of the body must not be returned
}

// NewBodyReader returns a reader for src that charges the client of ctx. The caller must call Release when the
// request ends.
func (b *MemoryBudget) NewBodyReader(ctx context.Context, src io.Reader) *BodyReader {
	return &BodyReader{budget: b, client: limit.ClientFrom(ctx), src: src}
}

// Read reads from the request body and reserves memory for the bytes read. It returns ErrFull if the client's
// share of the budget is exhausted, and from then on in every call: a json.Decoder reads on after some errors.
func (r *BodyReader) Read(p []byte) (int, error) {
	if r.refused {
		return 0, ErrFull
	}
	n, err := r.src.Read(p)
	for r.size += int64(n); r.size-exemptSize > r.reserved; r.reserved += reserveStep {
		if !r.budget.documents.TryAcquireShare(r.client, reserveStep) {
			r.refused = true
			return 0, ErrFull
		}
	}
	return n, err
}

// Size returns the number of bytes read so far.
func (r *BodyReader) Size() int64 { return r.size }

// Release returns the reserved memory to the budget.
func (r *BodyReader) Release() {
	r.budget.documents.Release(r.client, r.reserved)
	r.reserved = 0
}

// RawPathAndQuery returns the raw path and query from the HTTP request line.
func RawPathAndQuery(r *http.Request) (path, query string) {
	if strings.HasPrefix(r.RequestURI, "/") {
		path, query, _ = strings.Cut(r.RequestURI, "?")
		return path, query
	}
	return r.URL.EscapedPath(), r.URL.RawQuery // absolute form from a proxy, or an in-process request
}
