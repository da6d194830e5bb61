package edge

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"granary/core/api/intake"
	"granary/core/rt"
	"granary/prod/internal/system/sched"
)

type remoteConn struct{ net.Conn }

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

// pipeListener accepts the connections that are sent to it.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// withConnection calls f with an unbuffered connection to a server of h. Time is virtual.
func withConnection(t *testing.T, h http.HandlerFunc, f func(net.Conn)) {
	withServer(t, h, func(_ *http.Server, dial func() net.Conn, _ *atomic.Int32) { f(dial()) })
}

// withServer calls f with a server of h, a function that connects to it, and the number of open connections.
func withServer(t *testing.T, h http.HandlerFunc, f func(*http.Server, func() net.Conn, *atomic.Int32)) {
	env := sched.New(rt.NodeID{}, sched.Options{})
	synctest.Test(t, func(*testing.T) {
		var open atomic.Int32
		s := &http.Server{ConnState: func(_ net.Conn, state http.ConnState) {
			open.Add(map[http.ConnState]int32{http.StateNew: 1, http.StateClosed: -1}[state])
		}}
		s.Protocols = &http.Protocols{}
		s.Protocols.SetHTTP1(true)
		s.Protocols.SetUnencryptedHTTP2(true)
		(&Handler{Env: env, Next: h, StallTimeout: 30 * time.Second, AllowPlainHTTP: true}).Install(s)
		l := make(pipeListener)
		go s.Serve(l)
		f(s, func() net.Conn {
			client, server := net.Pipe()
			l <- remoteConn{server}
			return client
		}, &open)
		s.Close()
		time.Sleep(time.Minute) // net/http lingers after closing a connection
	})
}

func TestDownloadRate(t *testing.T) {
	content := make([]byte, 4<<20)
	for _, c := range []struct {
		burst    int64
		pause    time.Duration
		complete bool
	}{
		{4500, time.Second, true},
		{1 << 20, 230 * time.Second, true},
		{2200, time.Second, false},
		{1, 91 * time.Second, false},
		{3 << 20, 301 * time.Second, false},
	} {
		var received int64
		withConnection(t, func(w http.ResponseWriter, _ *http.Request) { w.Write(content) }, func(conn net.Conn) {
			_, err := fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
			for n := int64(0); err == nil; received += n {
				n, err = io.CopyN(io.Discard, conn, c.burst)
				time.Sleep(c.pause)
			}
		})
		if received > int64(len(content)) != c.complete {
			t.Errorf("%+v: received %d bytes", c, received)
		}
	}
}

// TestRefusedUpload checks which clients can send their whole body, as many do before they look at the response.
func TestRefusedUpload(t *testing.T) {
	for _, c := range []struct {
		authenticated bool
		size, rate    int
		header        string
		complete      bool
	}{
		{authenticated: true, size: 1_200_000, rate: 1200, complete: true},
		{authenticated: true, size: 240_000, rate: 1200, complete: true}, // below flushDrainMax
		{authenticated: true, size: 240_000, rate: 1200, header: "Expect: 100-continue\r\n", complete: true},
		{authenticated: true, size: 1_200_000, rate: 1000},
		{size: 1_200_000, rate: 300_000, complete: true},
		{size: 1_200_000, rate: 100_000},
		{authenticated: true, size: 1_200_000, rate: 1200, header: "Expect: 100-continue\r\n", complete: true},
		{authenticated: true, size: 1_200_000, rate: 1000, header: "Expect: 100-continue\r\n"},
		{size: 1_200_000, rate: 300_000, header: "Expect: 100-continue\r\n", complete: true},
		{size: 1_200_000, rate: 100_000, header: "Expect: 100-continue\r\n"},
	} {
		withConnection(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusPreconditionFailed)
			if c.authenticated {
				intake.AllowSlowDrain(w)
			}
		}, func(conn net.Conn) {
			status := make(chan string, 1)
			go func() { // stands in for the kernel's receive buffer
				line, _ := bufio.NewReader(conn).ReadString('\r')
				status <- line
				io.Copy(io.Discard, conn)
			}()
			_, err := fmt.Fprintf(conn, "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n%s\r\n", c.size, c.header)
			for sent := 0; err == nil && sent < c.size; sent += c.rate {
				time.Sleep(time.Second)
				_, err = conn.Write(make([]byte, c.rate))
			}
			if got := <-status; (err == nil) != c.complete || got != "HTTP/1.1 412 Precondition Failed\r" {
				t.Errorf("%+v: %q, %v", c, got, err)
			}
		})
	}
}

// TestRefusedChunkedUpload checks that a body of unknown length is drained too, even if the handler has already sent
// its response.
func TestRefusedChunkedUpload(t *testing.T) {
	for _, authenticated := range []bool{false, true} {
		withConnection(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNotFound)
			if authenticated {
				intake.AllowSlowDrain(w)
				http.NewResponseController(w).Flush()
			}
		}, func(conn net.Conn) {
			go io.Copy(io.Discard, conn)
			_, err := fmt.Fprint(conn, "PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n")
			if err == nil {
				_, err = httputil.NewChunkedWriter(conn).Write(make([]byte, 4*flushDrainMax))
			}
			if err != nil {
				t.Errorf("authenticated: %v: %v", authenticated, err)
			}
		})
	}
}

// TestHTTP2ConnectionIsShared checks that a refused request leaves its connection intact for the other streams.
func TestHTTP2ConnectionIsShared(t *testing.T) {
	refuse := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) }
	for _, expectation := range []string{"", "100-continue", "something-else"} {
		withServer(t, refuse, func(_ *http.Server, dial func() net.Conn, _ *atomic.Int32) {
			var dials atomic.Int32
			transport := &http.Transport{
				Protocols: &http.Protocols{},
				DialContext: func(context.Context, string, string) (net.Conn, error) {
					dials.Add(1)
					return dial(), nil
				},
			}
			transport.Protocols.SetUnencryptedHTTP2(true)
			defer transport.CloseIdleConnections()
			client := http.Client{Transport: transport, Timeout: time.Minute}

			for range 2 {
				bodyOfUnknownLength := io.MultiReader(strings.NewReader("content"))
				request, _ := http.NewRequest("PUT", "http://a/", bodyOfUnknownLength)
				if expectation != "" {
					request.Header.Set("Expect", expectation)
				}
				response, err := client.Do(request)
				if err == nil {
					_, err = io.ReadAll(response.Body)
				}
				if err != nil || dials.Load() != 1 {
					t.Errorf("expectation %q: %v, with %d connections", expectation, err, dials.Load())
				}
			}
		})
	}
}

func TestETagSpelling(t *testing.T) {
	withConnection(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Etag", "1")
		w.WriteHeader(http.StatusOK)
	}, func(conn net.Conn) {
		fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
		got, err := io.ReadAll(conn)
		if !bytes.Contains(got, []byte("\nETag: 1\r")) || bytes.Contains(got, []byte("Etag")) {
			t.Errorf("%q, %v", got, err)
		}
	})
}

func expectOpenAfter(t *testing.T, d time.Duration, open *atomic.Int32, want int32) {
	t.Helper()
	time.Sleep(d)
	if got := open.Load(); got != want {
		t.Errorf("%d connections are open after %v, want %d", got, d, want)
	}
}

func TestCreditIsLimited(t *testing.T) {
	content := make([]byte, 1<<20)
	serve := func(w http.ResponseWriter, _ *http.Request) { w.Write(content) }
	withServer(t, serve, func(_ *http.Server, dial func() net.Conn, open *atomic.Int32) {
		for range 2 {
			for range creditHoldersMax {
				fmt.Fprint(dial(), "GET / HTTP/1.0\r\n\r\n")
			}
			expectOpenAfter(t, 31*time.Second, open, creditHoldersMax/2)
			expectOpenAfter(t, time.Minute, open, 0)
		}
	})
}

func TestSlowDrainsAreLimited(t *testing.T) {
	piece := make([]byte, drainBytesMin)
	refuse := func(w http.ResponseWriter, _ *http.Request) { intake.AllowSlowDrain(w) }
	withServer(t, refuse, func(s *http.Server, dial func() net.Conn, open *atomic.Int32) {
		upload := func() {
			conn := dial()
			go io.Copy(io.Discard, conn)
			_, err := fmt.Fprint(conn, "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000000\r\n\r\n")
			for ; err == nil; time.Sleep(29 * time.Second) {
				_, err = conn.Write(piece)
			}
		}
		for range slowDrainsMax {
			go upload()
		}
		expectOpenAfter(t, lingerTimeout+time.Second, open, slowDrainsMax/2)
		expectOpenAfter(t, drainTimeMax, open, 0)

		go upload()
		expectOpenAfter(t, time.Minute, open, 1)
		ctx, cancel := context.WithTimeout(context.Background(), lingerTimeout)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	})
}

func TestPauseInUpload(t *testing.T) {
	for allowed, want := range map[time.Duration]bool{0: false, 59 * time.Minute: false, time.Hour: true} {
		withConnection(t, func(w http.ResponseWriter, r *http.Request) {
			intake.AllowPauses(w, allowed)
			body, _ := io.ReadAll(r.Body)
			w.Write(body)
		}, func(conn net.Conn) {
			fmt.Fprint(conn, "PUT / HTTP/1.0\r\nContent-Length: 12\r\n\r\nbefore ")
			time.Sleep(time.Hour)
			fmt.Fprint(conn, "after")
			if response, _ := io.ReadAll(conn); strings.HasSuffix(string(response), "before after") != want {
				t.Errorf("with pauses of up to %v, the response is %q", allowed, response)
			}
		})
	}
}
