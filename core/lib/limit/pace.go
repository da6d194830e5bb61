package limit

import (
	"context"
	"io"
	"math"
	"net/http"
	"time"
)

// Paced returns the two sides of a request whose bodies go at the rate of the client of ctx, until ctx ends.
// Who handles the request may replace ctx meanwhile.
func (r *Rates) Paced(w http.ResponseWriter, req *http.Request, ctx *context.Context) (http.ResponseWriter,
	*http.Request) {
	if r == nil || r.bytes == nil {
		return w, req
	}
	p := pace{r, ctx}
	if req.Body != nil && req.Body != http.NoBody {
		body := req.Body
		req = req.WithContext(req.Context()) // a copy
		req.Body = &pacedBody{body, p}
	}
	return &pacedWriter{w, p}, req
}

// pace is what a paced body needs to wait.
type pace struct {
	rates *Rates
	ctx   *context.Context
}

// wait waits as long as n more bytes take at the client's rate.
func (p pace) wait(n int) error {
	var longest time.Duration
	c := Of(*p.ctx)
	for _, name := range [...]string{c.Address, c.Credential} {
		if name != "" {
			wait, _ := p.rates.bytes.Reserve(name, n, math.MaxInt64)
			longest = max(longest, wait)
		}
	}
	if longest == 0 {
		return nil
	}
	return p.rates.env.Sleep(*p.ctx, longest)
}

type pacedBody struct {
	io.ReadCloser
	pace
}

// Read implements io.Reader.
func (b *pacedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if late := b.wait(n); late != nil {
		return n, late
	}
	return n, err
}

type pacedWriter struct {
	http.ResponseWriter
	pace
}

// Unwrap serves http.ResponseController.
func (w *pacedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// pieceMax is how many bytes of an answer are sent without a pause.
const pieceMax = 64 << 10

// Write implements http.ResponseWriter.
func (w *pacedWriter) Write(p []byte) (n int, err error) {
	for err == nil && n < len(p) {
		piece := p[n:min(len(p), n+pieceMax)]
		if err = w.wait(len(piece)); err == nil {
			var sent int
			sent, err = w.ResponseWriter.Write(piece)
			n += sent
		}
	}
	return n, err
}
