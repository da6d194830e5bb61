package daemon

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/prod/internal/network/inbound"
)

// headerLines returns so many lines of a header.
func headerLines(n int) (text string) {
	for i := range n {
		text += fmt.Sprintf("X-%d: a\r\n", i)
	}
	return text
}

// TestHeaderFields checks that a header with too many fields is rejected before it is complete, with and
// without TLS. Lines of earlier requests and of bodies do not count toward the limit.
func TestHeaderFields(t *testing.T) {
	for _, secure := range []bool{false, true} {
		opts := options(t.TempDir())
		opts.Config.S3.HeaderTimeout = time.Hour
		conf := &tls.Config{ServerName: "127.0.0.1"}
		if secure {
			opts.Config.S3.TLSCert, opts.Config.S3.TLSKey, conf.RootCAs = selfSigned(t)
		}
		d := start(t, opts)
		const head = "PUT /bucket/key HTTP/1.1\r\nHost: a\r\n"
		allowed := head + headerLines(inbound.HeaderFieldsMax-2) + "Content-Length: 9000\r\n\r\n" +
			strings.Repeat("\n", 9000)
		tooMany := head + headerLines(inbound.HeaderFieldsMax+1)
		for _, last := range []string{tooMany, tooMany + "\r\n"} {
			c, err := net.Dial("tcp", d.listeners.s3.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if c.SetDeadline(time.Now().Add(waitMax)); secure {
				c = tls.Client(c, conf)
			}
			in := bufio.NewReader(c)
			if last == tooMany {
				exchange(t, c, in, allowed, http.StatusForbidden)
				exchange(t, c, in, allowed, http.StatusForbidden)
			}
			exchange(t, c, in, last, http.StatusRequestHeaderFieldsTooLarge)
		}
	}
}

// exchange sends a request, and compares the status of its answer.
func exchange(t *testing.T, c net.Conn, in *bufio.Reader, request string, status int) {
	t.Helper()
	fmt.Fprint(c, request)
	resp, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatalf("%v, want %d", err, status)
	}
	if resp.Body.Close(); resp.StatusCode != status {
		t.Fatalf("%s, want %d", resp.Status, status)
	}
}

// TestEveryRequestPassesEdge checks that net/http never answers a request itself, which would bypass the
// deadlines, rate limits and audit log.
func TestEveryRequestPassesEdge(t *testing.T) {
	d := start(t, options(t.TempDir()))
	c := dialS3(t, d)
	exchange(t, c, bufio.NewReader(c), "OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n", http.StatusBadRequest)
}
