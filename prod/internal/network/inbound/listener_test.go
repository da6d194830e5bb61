package inbound

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"

	"granary/core/rt"
	"granary/prod/internal/system/sched"
)

// serve serves HTTP at a listener with places. The answer to each request is the address of its client. A
// request for /wait is answered once the test sends into wait. Connections between requests come out of idle.
func serve(t *testing.T, most int, proxies ...netip.Prefix) (l *Listener, wait chan bool, idle chan net.Conn) {
	t.Helper()
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l = &Listener{Listener: tcp, Limiter: NewConnLimiter(LimiterOptions{Max: most}), Proxies: proxies}
	wait, idle = make(chan bool), make(chan net.Conn, 100)
	hook := func(c net.Conn, state http.ConnState) {
		if state == http.StateIdle {
			idle <- c
		}
	}
	s := &http.Server{
		ConnState: hook,
		Handler: http.HandlerFunc(
			func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/wait" {
					w.WriteHeader(http.StatusOK)
					http.NewResponseController(w).Flush()
					<-wait
				}
				l.Proxies.ApplyForwardedHeaders(r)
				host, _, _ := net.SplitHostPort(r.RemoteAddr)
				io.WriteString(w, host)
			}),
	}
	go RunHTTPServer(sched.New(rt.NodeID{}, sched.Options{}), s, l)
	t.Cleanup(func() { s.Close() })
	return l, wait, idle
}

// waitMax bounds every wait of these tests. A sound run never reaches it.
const waitMax = 20 * time.Second

func dial(t *testing.T, l net.Listener) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(waitMax)); err != nil {
		t.Fatal(err)
	}
	return c
}

// sendRequest sends a request, behind what begins the connection, and returns the answer.
func sendRequest(t *testing.T, c net.Conn, begin []byte, path string) *http.Response {
	t.Helper()
	fmt.Fprintf(c, "%sGET %s HTTP/1.1\r\nHost: x\r\n\r\n", begin, path)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

// TestPROXY checks that a trusted proxy may send either version of the PROXY header, or none, and that the
// header is an invalid request from any other host.
func TestPROXY(t *testing.T) {
	client := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 5}
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	header := func(version byte) []byte {
		var b bytes.Buffer
		if _, err := proxyproto.HeaderProxyFromAddrs(version, client, client).WriteTo(&b); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	for _, c := range []struct {
		begin   []byte
		proxies []netip.Prefix
		want    string
	}{
		{begin: header(1), proxies: loopback, want: "192.0.2.1"},
		{begin: header(2), proxies: loopback, want: "192.0.2.1"},
		{begin: nil, proxies: loopback, want: "127.0.0.1"},
		{begin: nil, proxies: nil, want: "127.0.0.1"},
		{begin: header(1), proxies: nil, want: "400 Bad Request"},
	} {
		l, _, _ := serve(t, 4, c.proxies...)
		resp := sendRequest(t, dial(t, l), c.begin, "/")
		if body, err := io.ReadAll(resp.Body); err != nil || string(body) != c.want {
			t.Errorf("%q, trusted %v: %q, %v, want %q", c.begin, c.proxies, body, err, c.want)
		}
	}
}

// TestClientsBehindPROXY checks that proxied connections count against the limits of their clients.
func TestClientsBehindPROXY(t *testing.T) {
	l, wait, _ := serve(t, 4, netip.MustParsePrefix("127.0.0.1/32"))
	defer close(wait)
	for i := range 3 {
		sendRequest(t, dial(t, l), fmt.Appendf(nil, "PROXY TCP4 192.0.2.%d 192.0.2.9 1 2\r\n", i), "/wait")
	}
	l.Limiter.mu.Lock()
	defer l.Limiter.mu.Unlock()
	if len(l.Limiter.addrs) != 3 {
		t.Errorf("the connections count for %d addresses, want 3", len(l.Limiter.addrs))
	}
}

// TestListenerCloses checks that an address over its limit loses its idle connections, keeps its active ones,
// and has further connections closed immediately.
func TestListenerCloses(t *testing.T) {
	l, wait, idle := serve(t, 8)
	var answers []*http.Response
	ended := func(what string, c net.Conn) {
		if _, err := io.Copy(io.Discard, c); err != nil {
			t.Errorf("%s: %v, want its end", what, err)
		}
	}
	for range 4 {
		answers = append(answers, sendRequest(t, dial(t, l), nil, "/wait"))
	}
	silent, between := dial(t, l), dial(t, l)
	sendRequest(t, between, nil, "/")
	<-idle
	for _, c := range []net.Conn{silent, between} {
		answers = append(answers, sendRequest(t, dial(t, l), nil, "/wait"))
		ended("an idle connection", c)
	}
	ended("a connection without a place", dial(t, l))
	for _, a := range answers {
		wait <- true
		defer a.Body.Close()
	}
	for _, a := range answers {
		if body, err := io.ReadAll(a.Body); err != nil || string(body) != "127.0.0.1" {
			t.Errorf("a request while others were closed: %q, %v", body, err)
		}
	}
}
