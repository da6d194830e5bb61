package edge

import (
	"context"
	"io"
	"net"
	"net/http"
	"time"

	"granary/core/api/intake"
	"granary/core/lib/limit"
	"granary/prod/internal/network/inbound"
	"granary/prod/internal/system/sched"
)

// Handler wraps every HTTP handler. It disconnects stalled clients, and makes an invariant violation
// terminate the process instead of only the request. It must be set up with Install.
type Handler struct {
	Env          *sched.Env
	Next         http.Handler
	StallTimeout time.Duration
	// Proxies are trusted to report the client's address.
	Proxies inbound.TrustedProxies
	// AllowPlainHTTP lets remote clients connect without TLS. Trusted proxies always may.
	AllowPlainHTTP bool

	drains, credits *limit.Semaphore
	running         context.Context // done once the server shuts down
}

// connKey is the context key of a request's net.Conn.
type connKey struct{}

// Install makes h the handler of s, which may serve HTTP/1 and HTTP/2. It replaces s.ConnContext.
func (h *Handler) Install(s *http.Server) {
	h.drains, h.credits = limit.NewSemaphore(h.Env, slowDrainsMax), limit.NewSemaphore(h.Env, creditHoldersMax)
	running, stop := context.WithCancel(context.Background())
	h.running, s.Handler = running, h
	s.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, c)
	}
	s.RegisterOnShutdown(stop)
}

const (
	// writeChunkSize is the size of the pieces in which a response is written.
	writeChunkSize = 256 << 10
	// downloadBytesMin is the number of bytes that a client must receive per stall timeout, on average.
	downloadBytesMin = 128 << 10
	// creditMax is the number of stall timeouts that a client can earn by receiving faster. The buffers of kernels and
	// proxies turn a steady download into bursts of a megabyte or more, with long pauses in between.
	creditMax = 9
	// creditHoldersMax is the number of concurrent responses that earn credit, of which one address gets half. The
	// others have one stall timeout per piece, so that a crowd of clients that read nothing is disconnected quickly.
	creditHoldersMax = 256
	// drainBytesMin is the number of bytes of a refused body that an authenticated client must send in each stall
	// timeout. drainBytesMax exceeds the size of the largest upload.
	drainBytesMin = 32 << 10
	drainBytesMax = 6 << 30
	// slowDrainsMax is the number of such bodies at a time, of which one address gets half, and drainTimeMax is
	// the time for each. Their requests have ended, so neither rate limits nor revocation apply to them.
	slowDrainsMax = 64
	drainTimeMax  = time.Hour
	// flushDrainMax is the number of bytes of a body that net/http may discard itself before it sends the response.
	flushDrainMax = 256 << 10
	// lingerTimeout is how long any other client may keep sending a body that the handler did not read.
	lingerTimeout = 5 * time.Second
)

// ServeHTTP passes a request to the next handler with connection deadlines that are extended as long as data
// flows, so that only a stalled client is disconnected.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer h.Env.ReportFatalPanic()
	defer inbound.AbortOnPanic(h.Env)
	s := &deadlineExtendingWriter{
		ResponseWriter: w,
		control:        http.NewResponseController(w),
		stallTimeout:   h.StallTimeout,
		request:        r,
		credits:        h.credits,
	}
	defer s.releaseCredit()
	s.extendWriteDeadline(0) // the previous request's deadline may have passed
	if r.Body == nil || r.Body == http.NoBody {
		if expectsContinue(r) {
			// net/http omits the 100 Continue for an empty body, but botocore waits for it
			w.WriteHeader(http.StatusContinue)
		}
		h.admitRequest(s, r)
	} else {
		h.serveBody(s, r)
	}
	if s.hasCredit {
		s.control.Flush() // while the credit lasts
	}
	// Leave time for net/http to flush the rest of the response.
	s.control.SetWriteDeadline(time.Now().Add(2 * h.StallTimeout))
}

// expectsContinue reports whether a client of HTTP/1 has asked for 100 Continue; net/http refuses its other
// expectations. In HTTP/2, net/http answers that one itself, and passes the others on to the handler.
func expectsContinue(r *http.Request) bool {
	return r.Header.Get("Expect") != "" && r.ProtoMajor == 1 && r.ProtoAtLeast(1, 1)
}

// admitRequest rejects disallowed plain HTTP, and passes other requests to the next handler. The caller has set the
// deadlines.
func (h *Handler) admitRequest(w http.ResponseWriter, r *http.Request) {
	if r.TLS == nil && !h.AllowPlainHTTP && !h.Proxies.IsLocalOrTrusted(r) {
		http.Error(w, "This port accepts plain HTTP only from trusted proxies. Connect through a proxy. "+
			"Operators: see s3.trusted_proxies, s3.allow_http and admin.allow_http.", http.StatusForbidden)
		return
	}
	h.Proxies.ApplyForwardedHeaders(r)
	h.Next.ServeHTTP(w, r)
}

// serveBody serves a request that has a body. The handler gets a copy of the request in which reading the
// body extends the deadline. The original request keeps its body, because a handler must not modify its request.
func (h *Handler) serveBody(s *deadlineExtendingWriter, r *http.Request) {
	s.extendReadDeadline()
	body := &deadlineExtendingBody{body: r.Body, s: s}
	inner := r.WithContext(r.Context())
	inner.Body, s.request = body, inner
	if r.ContentLength < 0 && r.ProtoMajor == 1 {
		s.chunked = body
	}
	h.admitRequest(s, inner)
	if body.ended {
		return
	}

	// Drain the body: closing a connection while the client is still sending resets it, and the response may
	// be lost. A client may send its body without waiting for the 100 Continue that it has asked for. net/http closes
	// such a body when the response starts, so its bytes are read from the connection, which is never reused.
	// net/http may have buffered some of them, so the end of the body cannot be recognized there, and that drain lasts
	// until the client closes the connection or a deadline passes. A connection of HTTP/2 carries other requests too,
	// and must never be read here.
	var rest io.Reader = r.Body
	awaitsContinue := !body.started && expectsContinue(r)
	if awaitsContinue {
		rest = r.Context().Value(connKey{}).(net.Conn)
	}
	s.control.SetReadDeadline(time.Now().Add(lingerTimeout))
	if s.slowDrain && h.running.Err() == nil && h.drains.TryAcquireShare(s.client(), 1) {
		defer h.drains.Release(s.client(), 1)
		s.drainSlowly(h.running, r, rest, awaitsContinue)
	} else if s.control.Flush() == nil {
		io.Copy(io.Discard, rest)
	}
}

// drainSlowly sends the response, and discards the rest of the body for as long as it arrives at the minimum rate. A
// client that awaits 100 Continue will probably send nothing, so its first byte must arrive by the current deadline.
func (w *deadlineExtendingWriter) drainSlowly(ctx context.Context, r *http.Request, rest io.Reader,
	awaitsContinue bool) {
	if !awaitsContinue {
		pieces := 1 + min(uint64(r.ContentLength), flushDrainMax)/drainBytesMin // an unknown length is negative
		deadline := time.Now().Add(time.Duration(pieces) * w.stallTimeout)
		w.control.SetReadDeadline(deadline)
		w.control.SetWriteDeadline(deadline.Add(w.stallTimeout))
	}

	ctx, cancel := context.WithTimeout(ctx, drainTimeMax)
	defer cancel()
	defer w.interruptWhenDone(ctx)()
	err := w.control.Flush()
	if err == nil && awaitsContinue {
		_, err = io.CopyN(io.Discard, rest, 1)
	}
	for i := 0; err == nil && i < drainBytesMax/drainBytesMin && r.Context().Err() == nil; i++ {
		w.control.SetReadDeadline(time.Now().Add(w.stallTimeout))
		if ctx.Err() != nil { // the new deadline may have undone the interruption
			w.control.SetReadDeadline(time.Now())
			return
		}
		_, err = io.CopyN(io.Discard, rest, drainBytesMin)
	}
}

// interruptWhenDone ends blocked reads and writes once ctx is done. It has no effect after stop has returned.
func (w *deadlineExtendingWriter) interruptWhenDone(ctx context.Context) (stop func()) {
	finished := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		defer close(finished)
		w.control.SetReadDeadline(time.Now())
		w.control.SetWriteDeadline(time.Now().Add(lingerTimeout))
	})
	return func() {
		if !cancel() {
			<-finished
		}
	}
}

// deadlineExtendingWriter is a ResponseWriter that extends the connection's deadlines as long as data flows.
type deadlineExtendingWriter struct {
	http.ResponseWriter
	control       *http.ResponseController
	stallTimeout  time.Duration
	pauseMax      time.Duration // added to stallTimeout for reads of the body
	readDeadline  time.Time
	writeDeadline time.Time
	receivedBy    time.Time // when a client at the minimum rate will have received everything written so far
	slowDrain     bool
	request       *http.Request // as the next handler sees it, with the address that a proxy has reported
	credits       *limit.Semaphore
	hasCredit     bool // the response holds a unit of credits

	chunked *deadlineExtendingBody // the body of an HTTP/1 request, if its length is unknown
}

func (w *deadlineExtendingWriter) client() limit.Client {
	return limit.ClientFrom(limit.ContextForRequest(w.request))
}

func (w *deadlineExtendingWriter) releaseCredit() {
	if w.hasCredit {
		w.credits.Release(w.client(), 1)
	}
}

var _ intake.SlowDrainer = (*deadlineExtendingWriter)(nil)

// AllowSlowDrain implements intake.SlowDrainer.
func (w *deadlineExtendingWriter) AllowSlowDrain() { w.slowDrain = true }

var _ intake.PauseAllower = (*deadlineExtendingWriter)(nil)

// AllowPauses implements intake.PauseAllower.
func (w *deadlineExtendingWriter) AllowPauses(limit time.Duration) { w.pauseMax = limit }

// Unwrap returns the underlying writer for http.ResponseController.
func (w *deadlineExtendingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// shouldExtend reports whether next is at least an eighth of the stall timeout after *deadline, and if so stores it
// there. This limits deadline updates, so that small reads and writes stay cheap.
func (w *deadlineExtendingWriter) shouldExtend(deadline *time.Time, next time.Time) bool {
	if next.Sub(*deadline) < w.stallTimeout/8 {
		return false
	}
	*deadline = next
	return true
}

func (w *deadlineExtendingWriter) extendReadDeadline() {
	if w.shouldExtend(&w.readDeadline, time.Now().Add(w.stallTimeout+w.pauseMax)) {
		w.control.SetReadDeadline(w.readDeadline)
	}
}

// extendWriteDeadline gives the client the time to receive n more bytes at the minimum rate, and one stall timeout.
func (w *deadlineExtendingWriter) extendWriteDeadline(n int) {
	now := time.Now()
	credit := max(w.receivedBy.Sub(now), 0) + w.stallTimeout/downloadBytesMin*time.Duration(n)
	if !w.hasCredit && credit > w.stallTimeout/8 { // small responses stay cheap
		w.hasCredit = w.credits.TryAcquireShare(w.client(), 1)
		if !w.hasCredit {
			credit = 0
		}
	}
	w.receivedBy = now.Add(min(credit, creditMax*w.stallTimeout))
	if w.shouldExtend(&w.writeDeadline, w.receivedBy.Add(w.stallTimeout)) {
		w.control.SetWriteDeadline(w.writeDeadline)
	}
}

// WriteHeader sends the header with the spelling "ETag", which some clients require. Handlers use Go's canonical
// "Etag", because http.Header finds no other.
//
// If it refuses a request whose body has an unknown length and has not ended, the connection is not reused. To reuse
// it, net/http would discard flushDrainMax bytes and then close the body, so that a longer one could not be drained.
func (w *deadlineExtendingWriter) WriteHeader(status int) {
	if w.chunked != nil && !w.chunked.ended && status >= http.StatusMultipleChoices {
		w.Header().Set("Connection", "close")
	}
	if h := w.Header(); h["Etag"] != nil {
		h["ETag"] = h["Etag"]
		delete(h, "Etag")
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write sends p in pieces of writeChunkSize bytes and extends the write deadline before each, so that a slow
// client is not mistaken for a stalled one.
func (w *deadlineExtendingWriter) Write(p []byte) (n int, err error) {
	for {
		piece := p[n:min(len(p), n+writeChunkSize)]
		w.extendWriteDeadline(len(piece))
		m, err := w.ResponseWriter.Write(piece)
		n += m
		if err != nil || n == len(p) {
			return n, err
		}
	}
}

// deadlineExtendingBody is a request body that extends the read deadline on each Read.
type deadlineExtendingBody struct {
	body    io.ReadCloser
	s       *deadlineExtendingWriter
	started bool // Read has been called
	ended   bool // Read has returned an error
}

// Read extends the connection's read deadline and reads from the request body. It clears the deadline at the
// end of the body.
func (b *deadlineExtendingBody) Read(p []byte) (int, error) {
	if b.ended {
		return b.body.Read(p)
	}
	b.started = true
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
