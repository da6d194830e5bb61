package daemon

import (
	"context"
	"crypto/tls"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"granary/core/api/audit"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/website"
	"granary/prod/internal/system/sched"
)

// TestRedirectToHTTPS checks that a plain HTTP request for any host is redirected to the same page at the TLS
// port.
func TestRedirectToHTTPS(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	d := &Daemon{listeners: &listeners{web: l}}
	_, port, _ := net.SplitHostPort(l.Addr().String())
	for host, want := range map[string]string{
		"blog.example":    "blog.example",
		"blog.example:80": "blog.example",
		"[::1]":           "[::1]",
		"[::1]:8080":      "[::1]",
	} {
		r, w := httptest.NewRequest("GET", "/a%20b?x=1", nil), httptest.NewRecorder()
		r.Host = host
		d.redirectToHTTPS(w, r)
		if got := w.Header().Get("Location"); got != "https://"+want+":"+port+"/a%20b?x=1" {
			t.Errorf("%s: %d to %s", host, w.Code, got)
		}
	}
}

// TestSitesShareRatesAndAudit checks that rate limits and the list of denied requests cover website requests
// that never reach S3.
func TestSitesShareRatesAndAudit(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.S3.RequestRate = 1
	d := start(t, opts)

	// The visitors leave as soon as one is rejected, so that the test does not wait for the delayed ones.
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	var visitors sync.WaitGroup
	for range 100 {
		visitors.Go(func() {
			w := httptest.NewRecorder()
			d.node.WebsiteHandler().ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "http://no-site/", nil))
			if w.Header().Get("Retry-After") != "" {
				leave()
			}
		})
	}
	visitors.Wait()
	slowed := func(r audit.DeniedRequest) bool { return r.API == "web" && r.Error == "SlowDown" }
	if got := d.recent.Denied(); !slices.ContainsFunc(got, slowed) {
		t.Errorf("refusals: %+v", got)
	}
}

// TestHTTP2IsBounded checks that an address gets HTTP/2 only for its first connections, and that a client
// that stops reading is disconnected.
func TestHTTP2IsBounded(t *testing.T) {
	opts := options(t.TempDir())
	conf := &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	opts.Config.Web.Listen = "127.0.0.1:0"
	opts.Config.Web.TLSCert, opts.Config.Web.TLSKey, conf.RootCAs = selfSigned(t)
	opts.Config.S3.HeaderTimeout = time.Hour
	d := start(t, opts)
	for i := 1; i <= http2ConnsMax+1; i++ {
		c, err := tls.Dial("tcp", d.listeners.web.Addr().String(), conf)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if got := c.ConnectionState().NegotiatedProtocol; (got == "h2") != (i <= http2ConnsMax) {
			t.Errorf("connection %d speaks %s", i, got)
		}
	}
	cuts := func(s *http.Server) bool {
		return s.HTTP2 != nil && s.HTTP2.WriteByteTimeout == opts.Config.S3.StallTimeout
	}
	if !slices.ContainsFunc(d.servers, cuts) {
		t.Error("writes by HTTP/2 have no deadline")
	}
}

// TestStreamsAreBounded checks that one address can use half of the HTTP/2 request slots. Its next stream is
// reset, while another address is still served.
func TestStreamsAreBounded(t *testing.T) {
	var h http.Handler
	served := map[string]int{}
	ask := func(from string) {
		defer func() {
			if v := recover(); v != nil && v != http.ErrAbortHandler {
				panic(v)
			}
		}()
		r := httptest.NewRequest("GET", "/", nil)
		r.ProtoMajor, r.RemoteAddr = 2, from+":1"
		h.ServeHTTP(httptest.NewRecorder(), r)
	}
	next := []string{"192.0.2.1", "192.0.2.2"}
	h = limitHTTP2Streams(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if served[r.RemoteAddr]++; served[r.RemoteAddr] < 20 && r.RemoteAddr == next[0]+":1" {
			ask(next[0]) // while this request goes on
		}
		if served[next[1]+":1"] == 0 {
			ask(next[1])
		}
	}), limit.NewSemaphore(sched.New(rt.NodeID{}, sched.Options{}), 8))
	ask(next[0])
	ask(next[0]) // all places are free again
	if want := map[string]int{"192.0.2.1:1": 8, "192.0.2.2:1": 1}; !maps.Equal(served, want) {
		t.Errorf("served %v, want %v", served, want)
	}
}

// TestOperatorHostsAreReserved checks that a tenant's website is not served under a host name used in the
// configuration.
func TestOperatorHostsAreReserved(t *testing.T) {
	opts := options(t.TempDir())
	c := &opts.Config
	c.S3.Domains = []string{"s3.example"}
	c.Mail.Host = "mx.example"
	c.Admin.URL = "https://ops.example:3903"
	c.Web.ReservedHosts = []string{"*.corp.example"}
	c.Admin.Listen = "127.0.0.1:0" // admin.url would select the default port, which another store may be using
	d := start(t, opts)
	for _, host := range []string{"s3.example", "a.s3.example", "mx.example", "ops.example", "localhost",
		"www.corp.example", "tenant.example"} {
		b, err := d.node.Buckets().Create(t.Context(), host, "tenant")
		if err == nil {
			err = d.node.Buckets().SetWebsite(t.Context(), b, &website.Config{Index: "index.html"})
		}
		if err != nil {
			t.Fatal(err)
		}
		if _, err := d.node.WebsiteHandler().BucketForHost(t.Context(),
			host); (err == nil) != (host == "tenant.example") {
			t.Errorf("%s: %v", host, err)
		}
	}
}
