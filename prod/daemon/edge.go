package daemon

import (
	"io"
	"net/http"
	"time"

	"granary/prod/inbound"
	"granary/prod/sched"
)

// edge stands between net/http and a handler: it cuts clients that stall, and lets a broken invariant end
// the process instead of one request.
type edge struct {
	env   *sched.Env
	next  http.Handler
	stall time.Duration
	// proxies are believed when they say whom a request is from.
	proxies inbound.Proxies
	// plain lets clients on other machines do without TLS. Trusted proxies always may.
	plain bool
}

const (
	// writeMax is how much a client must take within the stall time, in bytes.
	writeMax = 256 << 10
	// lingerMax is how long a client may go on sending a body that the handler did not read.
	lingerMax = 5 * time.Second
)

// ServeHTTP implements http.Handler.
func (e *edge) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer e.env.Watch()
	s := &stalling{ResponseWriter: w, control: http.NewResponseController(w), stall: e.stall}
	s.allowWrite() // the deadline of the previous request may have passed
	if r.Body == nil || r.Body == http.NoBody {
		if r.Header.Get("Expect") != "" && r.ProtoAtLeast(1, 1) {
			w.WriteHeader(http.StatusContinue) // net/http sends none for an empty body; botocore waits for it
		}
		e.serve(s, r)
	} else {
		e.serveBody(s, r)
	}
	// net/http writes the rest of the answer.
	s.control.SetWriteDeadline(time.Now().Add(2 * e.stall))
}

// serve refuses a request, or passes it on. The deadlines are set.
func (e *edge) serve(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.TLS == nil && !e.plain && !e.proxies.Near(r):
		http.Error(w, "This port takes plain HTTP only from trusted proxies: connect by one of them. "+
			"Operators: see s3.trusted_proxies and s3.plain_http.", http.StatusForbidden)
	case len(r.Header) > inbound.FieldsMax:
		w.Header().Set("Connection", "close")
		http.Error(w, "The request has too many header fields.", http.StatusRequestHeaderFieldsTooLarge)
	default:
		e.proxies.SetClient(r)
		e.next.ServeHTTP(w, r)
	}
}

// serveBody serves a request with a body. The handler gets a copy of the request, whose body moves the
// deadline. The original keeps its body: from its type net/http knows that the client waits for a 100. If the
// handler did not read the body, net/http then answers at once.
func (e *edge) serveBody(s *stalling, r *http.Request) {
	s.allowRead()
	body := &stallingBody{body: r.Body, s: s}
	inner := r.WithContext(r.Context())
	inner.Body = body
	e.serve(s, inner)
	if body.ended {
		return
	}
	// A connection that is closed while the client still sends is reset, and the answer may be lost.
	s.control.SetReadDeadline(time.Now().Add(lingerMax))
	if s.control.Flush() == nil {
		io.Copy(io.Discard, r.Body)
	}
}

// stalling moves the deadlines of a connection while it makes progress.
type stalling struct {
	http.ResponseWriter
	control *http.ResponseController
	stall   time.Duration
	read    time.Time // when the deadline was last moved
	written time.Time
}

// Unwrap serves http.ResponseController.
func (s *stalling) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// due reports whether a deadline should be moved: not at each of many small steps.
func (s *stalling) due(last *time.Time) bool {
	now := time.Now()
	if now.Sub(*last) < s.stall/8 {
		return false
	}
	*last = now
	return true
}

func (s *stalling) allowRead() {
	if s.due(&s.read) {
		s.control.SetReadDeadline(s.read.Add(s.stall))
	}
}

func (s *stalling) allowWrite() {
	if s.due(&s.written) {
		s.control.SetWriteDeadline(s.written.Add(s.stall))
	}
}

// Write implements http.ResponseWriter.
func (s *stalling) Write(p []byte) (n int, err error) {
	for {
		s.allowWrite()
		piece := p[n:min(len(p), n+writeMax)]
		m, err := s.ResponseWriter.Write(piece)
		n += m
		if err != nil || n == len(p) {
			return n, err
		}
	}
}

// stallingBody moves the deadline at each Read of a request's body.
type stallingBody struct {
	body  io.ReadCloser
	s     *stalling
	ended bool // Read has returned an error
}

// Read implements io.Reader.
func (b *stallingBody) Read(p []byte) (int, error) {
	if b.ended {
		return b.body.Read(p)
	}
	b.s.allowRead()
	n, err := b.body.Read(p)
	if err != nil {
		b.ended = true
	}
	if err == io.EOF {
		// From now on net/http watches for a disconnect, for as long as the answer takes.
		b.s.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

// Close implements io.Closer.
func (b *stallingBody) Close() error { return b.body.Close() }
