package limit

import (
	"context"
	"io"
	"math"
	"net/http"
	"time"

	"granary/core/lib/timing"
)

// Throttle wraps a response writer and its request so that both bodies are limited to the byte rate of the
// client in *ctx. Waits are aborted when *ctx is done. ctx is a pointer so that the handler can replace the
// context while it serves the request.
func (r *ClientRateLimiter) Throttle(w http.ResponseWriter, req *http.Request,
	ctx *context.Context) (http.ResponseWriter, *http.Request) {
	if r == nil || r.bytes == nil {
		return w, req
	}
	p := throttler{r, ctx}
	if req.Body != nil && req.Body != http.NoBody {
		body := req.Body
		req = req.WithContext(req.Context()) // shallow copy
		req.Body = &throttledBody{body, p}
	}
	return &throttledWriter{w, p}, req
}

// throttler delays a body transfer according to its client's byte rate.
type throttler struct {
	rates *ClientRateLimiter
	ctx   *context.Context
}

// waitForBytes blocks until the client's rate allows n more bytes.
func (t throttler) waitForBytes(n int) error {
	var longest time.Duration
	c := ClientFrom(*t.ctx)
	for _, name := range [...]string{c.Address, c.Credential} {
		if name != "" {
			wait, _ := t.rates.bytes.Reserve(name, n, math.MaxInt64)
			longest = max(longest, wait)
		}
	}
	if longest == 0 {
		return nil
	}
	defer timing.From(*t.ctx).Begin(timing.RateLimit).End()
	return t.rates.env.Sleep(*t.ctx, longest)
}

type throttledBody struct {
	io.ReadCloser
	throttler
}

// Read reads from the request body and then sleeps until the client's byte rate allows the bytes read.
func (b *throttledBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if waitErr := b.waitForBytes(n); waitErr != nil {
		return n, waitErr
	}
	return n, err
}

type throttledWriter struct {
	http.ResponseWriter
	throttler
}

// Unwrap returns the underlying writer for http.ResponseController.
func (w *throttledWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// writeChunkMax is the maximum number of response bytes written between two waits.
const writeChunkMax = 64 << 10

// Write sends p in chunks of at most writeChunkMax bytes, sleeping before each until the client's byte rate
// allows it.
func (w *throttledWriter) Write(p []byte) (n int, err error) {
	for err == nil && n < len(p) {
		piece := p[n:min(len(p), n+writeChunkMax)]
		if err = w.waitForBytes(len(piece)); err == nil {
			var sent int
			sent, err = w.ResponseWriter.Write(piece)
			n += sent
		}
	}
	return n, err
}
