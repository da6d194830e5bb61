// Package record implements "bench record", a proxy between an S3 client and a server. It prints the method,
// target, headers and body of each request, with keys, signatures, times and host names removed. The tests of
// the S3 endpoint replay these recordings (core/api/s3/testdata/sdk).
//
//	go run ./bench record -to http://127.0.0.1:3900 -listen 127.0.0.1:3910 >> client.txt
//	AWS_ENDPOINT_URL=http://127.0.0.1:3910 some-client
//
// Clients send different requests over TLS. With -ca the proxy serves TLS and writes its certificate to the
// given file.
package record

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"sync"

	"granary/bench/internal/harness"
)

// maxBodySize is the maximum body size of a recorded request, in bytes. It keeps the recordings readable.
const maxBodySize = 1 << 20

// Main runs the record subcommand until ctx is cancelled.
func Main(ctx context.Context, h *harness.Harness) error {
	to := h.Flags.String("to", "http://127.0.0.1:3900", "`URL` of the server")
	listen := h.Flags.String("listen", "127.0.0.1:3910", "`address` for clients")
	ca := h.Flags.String("ca", "", "use TLS, and write the certificate to this `file`")
	if err := h.ParseFlags(); err != nil {
		return err
	}
	target, err := url.Parse(*to)
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", *listen)
	if err != nil {
		return err
	}
	s := httptest.NewUnstartedServer(&recordingProxy{proxy: newProxy(target), out: os.Stdout})
	s.Listener.Close()
	s.Listener = l
	defer s.Close()
	if *ca == "" {
		s.Start()
	} else {
		s.TLS = &tls.Config{NextProtos: []string{"http/1.1"}}
		s.StartTLS()
		block := &pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}
		if err := os.WriteFile(*ca, pem.EncodeToMemory(block), 0o644); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return nil
}

// newProxy returns a reverse proxy that preserves every part of a request covered by its signature.
func newProxy(to *url.URL) http.Handler {
	return &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		path, query, _ := bytes.Cut([]byte(r.In.RequestURI), []byte("?"))
		r.Out.URL = &url.URL{Scheme: to.Scheme, Host: to.Host, Opaque: string(path), RawQuery: string(query)}
		r.Out.Host = r.In.Host
	}}
}

// recordingProxy prints each request, and forwards it.
type recordingProxy struct {
	proxy http.Handler
	mu    sync.Mutex
	out   io.Writer
}

func (rec *recordingProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBodySize+1))
	if err != nil || len(body) > maxBodySize {
		http.Error(w, "record: the body cannot be read, or is larger than 1 MiB", http.StatusBadRequest)
		return
	}
	text := formatRequest(r, body)
	rec.mu.Lock()
	fmt.Fprintln(rec.out, text)
	rec.mu.Unlock()
	r.Body = io.NopCloser(bytes.NewReader(body))
	rec.proxy.ServeHTTP(w, r)
}
