// Package outbound provides the production HTTP client for webhooks and bucket replication.
package outbound

import (
	"context"
	"net"
	"net/http"
	"time"

	"granary/prod/internal/network/dial"
)

// Limits per destination server. The total duration of a request is bounded by its context.
const (
	connectTimeout = 10 * time.Second // applies separately to the TCP connect and the TLS handshake
	idleTimeout    = time.Minute      // how long an idle connection stays open
	connsMax       = 128              // concurrent connections; further requests wait
	headerBytesMax = 64 << 10         // size of a response header
)

// NewHTTPClient returns an HTTP client for event notifications and bucket replication. It does not follow redirects,
// decompress responses or store cookies. It honors HTTP_PROXY, HTTPS_PROXY and NO_PROXY.
func NewHTTPClient() *http.Client {
	return &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			Proxy:                  http.ProxyFromEnvironment,
			DialContext:            connect,
			TLSHandshakeTimeout:    connectTimeout,
			ForceAttemptHTTP2:      true,
			IdleConnTimeout:        idleTimeout,
			MaxConnsPerHost:        connsMax,
			MaxIdleConnsPerHost:    connsMax,
			MaxResponseHeaderBytes: headerBytesMax,
			DisableCompression:     true,
		},
	}
}

// connect opens a TCP connection. The lookup is limited only by the resolver's own timeouts, because name servers that
// are down would use up connectTimeout. If the request ends first, http.Transport keeps the connection for its retry.
func connect(ctx context.Context, network, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return dial.Any(ctx, &net.Dialer{Timeout: connectTimeout}, ips, port)
}
