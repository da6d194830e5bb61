package acme

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/caddyserver/certmagic"

	"granary/core/rt"
	"granary/prod/sched"
)

// from is a connection of a client at an address.
type from struct {
	net.Conn
	host byte
}

func (f from) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, f.host)} }

func newCertificates(t *testing.T, allow func(context.Context, string) error) *Certificates {
	t.Helper()
	c, err := New(Options{Env: sched.New(rt.NodeID{}, sched.Options{}), Allow: allow, Log: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// TestHandshakesAreBounded: a name that no host can have is refused at once. One address may have half of the
// handshakes that wait, and then another one is still served. One that need not wait is always served.
func TestHandshakesAreBounded(t *testing.T) {
	errUnknown, entered, leave := errors.New("no such site"), make(chan bool), make(chan bool)
	c := newCertificates(t, func(_ context.Context, name string) error {
		if strings.HasSuffix(name, ".slow") {
			entered <- true
			<-leave
		}
		return errUnknown
	})
	get := func(host byte, name string) error {
		_, err := c.Get(&tls.ClientHelloInfo{ServerName: name, Conn: from{host: host}})
		return err
	}
	if err := get(1, strings.Repeat("a", nameMax+1)); !errors.Is(err, errName) {
		t.Errorf("a long name: %v", err)
	}
	defer close(leave)
	for i := range waitingMax / 2 {
		go get(1, string(rune('a'+i/26))+string(rune('a'+i%26))+".slow")
		<-entered
	}
	for host, want := range map[byte]error{1: errWaiting, 2: errUnknown} {
		if err := get(host, "a.example"); !errors.Is(err, want) {
			t.Errorf("address %d: %v, want %v", host, err, want)
		}
	}
	server := httptest.NewTLSServer(nil) // it has a certificate for example.com
	defer server.Close()
	c.config.OCSP.DisableStapling = true
	if _, err := c.config.CacheUnmanagedTLSCertificate(t.Context(), server.TLS.Certificates[0],
		nil); err != nil {
		t.Fatal(err)
	}
	if err := get(1, "EXAMPLE.com"); err != nil {
		t.Errorf("a certificate that is here: %v", err)
	}
}

// TestOrdersAreLimited: a name whose orders fail does not use up those of the other names.
func TestOrdersAreLimited(t *testing.T) {
	c := newCertificates(t, nil)
	order := func(name string) error {
		return c.config.OnEvent(t.Context(), ordering, map[string]any{"identifier": name})
	}
	for i := range ordersMax + 1 {
		if err := order("a.example"); (err != nil) != (i == ordersMax) ||
			errors.As(err, new(certmagic.ErrNoRetry)) {
			t.Errorf("order %d: %v", i+1, err)
		}
	}
	if err := order("b.example"); err != nil {
		t.Errorf("another name: %v", err)
	}
}
