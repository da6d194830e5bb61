package edge

import (
	"io"
	"net/http"
	"time"

	"granary/prod/internal/inbound"
	"granary/prod/internal/sched"
)

// Handler wraps every HTTP handler. It disconnects stalled clients, and makes an invariant violation
// terminate the process instead of only the request.
type Handler struct {
	Env          *sched.Env
	Next         http.Handler
	StallTimeout time.Duration
	// Proxies are trusted to report the client's address.
	Proxies inbound.TrustedProxies
	// AllowPlainHTTP lets remote clients connect without TLS. Trusted proxies always may.
	AllowPlainHTTP bool
}

const (
	// writeChunkSize is the number of bytes that a client must receive within each stall timeout.
	writeChunkSize = 256 << 10
	// lingerTimeout is how long a client may keep sending a body that the handler did not read.
	lingerTimeout = 5 * time.Second
)

// ServeHTTP passes a request to the next handler with connection deadlines that are extended as long as data
// flows, so that only a stalled client is disconnected.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer h.Env.ReportFatalPanic()
	defer inbound.AbortOnPanic(h.Env)
	s := &deadlineExtendingWriter{ResponseWriter: w, control: http.NewResponseController(w),
		stallTimeout: h.StallTimeout}
	s.extendWriteDeadline() // the previous request's deadline may have passed
	if r.Body == nil || r.Body == http.NoBody {
		if r.Header.Get("Expect") != "" && r.ProtoAtLeast(1, 1) {
			// net/http omits the 100 Continue for an empty body, but botocore waits for it
			w.WriteHeader(http.StatusContinue)
		}
		h.admitRequest(s, r)
	} else {
		h.serveBody(s, r)
	}
	// Leave time for net/http to flush the rest of the response.
	s.control.SetWriteDeadline(time.Now().Add(2 * h.StallTimeout))
}

// admitRequest rejects disallowed plain HTTP and oversized headers, and passes other requests to the next
// handler. The caller has set the deadlines.
func (h *Handler) admitRequest(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.TLS == nil && !h.AllowPlainHTTP && !h.Proxies.IsLocalOrTrusted(r):
		http.Error(w, "This port accepts plain HTTP only from trusted proxies. Connect through a proxy. "+
			"Operators: see s3.trusted_proxies, s3.allow_http and admin.allow_http.", http.StatusForbidden)
	case len(r.Header) > inbound.HeaderFieldsMax:
		w.Header().Set("Connection", "close")
		http.Error(w, "The request has too many header fields.", http.StatusRequestHeaderFieldsTooLarge)
	default:
		h.Proxies.ApplyForwardedHeaders(r)
		h.Next.ServeHTTP(w, r)
	}
}

// serveBody serves a request that has a body. The handler gets a copy of the request in which reading the
// body extends the deadline. The original request keeps its body, because net/http uses the body's type to
// detect that the client is waiting for 100 Continue; it can then respond immediately if the handler never
// reads the body.
func (h *Handler) serveBody(s *deadlineExtendingWriter, r *http.Request) {
	s.extendReadDeadline()
	body := &deadlineExtendingBody{body: r.Body, s: s}
	inner := r.WithContext(r.Context())
	inner.Body = body
	h.admitRequest(s, inner)
	if body.ended {
		return
	}
	// Drain the body: closing a connection while the client is still sending resets it, and the response may
	// be lost.
	s.control.SetReadDeadline(time.Now().Add(lingerTimeout))
	if s.control.Flush() == nil {
		io.Copy(io.Discard, r.Body)
	}
}

// deadlineExtendingWriter is a ResponseWriter that extends the connection's deadlines as long as data flows.
type deadlineExtendingWriter struct {
	http.ResponseWriter
	control       *http.ResponseController
	stallTimeout  time.Duration
	readExtended  time.Time // when the read deadline was last extended
	writeExtended time.Time
}

// Unwrap returns the underlying writer for http.ResponseController.
func (w *deadlineExtendingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// shouldExtend reports whether an eighth of the stall timeout has passed since *last, and if so sets *last to
// now. This limits deadline updates, so that small reads and writes stay cheap.
func (w *deadlineExtendingWriter) shouldExtend(last *time.Time) bool {
	now := time.Now()
	if now.Sub(*last) < w.stallTimeout/8 {
		return false
	}
	*last = now
	return true
}

func (w *deadlineExtendingWriter) extendReadDeadline() {
	if w.shouldExtend(&w.readExtended) {
		w.control.SetReadDeadline(w.readExtended.Add(w.stallTimeout))
	}
}

func (w *deadlineExtendingWriter) extendWriteDeadline() {
	if w.shouldExtend(&w.writeExtended) {
		w.control.SetWriteDeadline(w.writeExtended.Add(w.stallTimeout))
	}
}

// Write sends p in pieces of writeChunkSize bytes and extends the write deadline before each, so that a slow
// client is not mistaken for a stalled one.
func (w *deadlineExtendingWriter) Write(p []byte) (n int, err error) {
	for {
		w.extendWriteDeadline()
		piece := p[n:min(len(p), n+writeChunkSize)]
		m, err := w.ResponseWriter.Write(piece)
		n += m
		if err != nil || n == len(p) {
			return n, err
		}
	}
}

// deadlineExtendingBody is a request body that extends the read deadline on each Read.
type deadlineExtendingBody struct {
	body  io.ReadCloser
	s     *deadlineExtendingWriter
	ended bool // Read has returned an error
}

// Read extends the connection's read deadline and reads from the request body. It clears the deadline at the
// end of the body.
func (b *deadlineExtendingBody) Read(p []byte) (int, error) {
	if b.ended {
		return b.body.Read(p)
	}
	b.s.extendReadDeadline()
	n, err := b.body.Read(p)
	if err != nil {
		b.ended = true
	}
	if err == io.EOF {
		// Clear the deadline: net/http now reads only to detect a disconnect, for as long as the response
		// takes.
		b.s.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

// Close implements io.Closer.
func (b *deadlineExtendingBody) Close() error { return b.body.Close() }
