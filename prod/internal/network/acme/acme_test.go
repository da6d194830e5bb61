package acme

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/caddyserver/certmagic"

	"granary/core/rt"
	"granary/prod/internal/system/sched"
)

// remoteConn is a connection of a client at an address.
type remoteConn struct {
	net.Conn
	host byte
}

func (c remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, c.host)} }

func newCertificates(t *testing.T, allow func(context.Context, string) (string, error)) *CertManager {
	t.Helper()
	c, err := New(Options{
		Env:            sched.New(rt.NodeID{}, sched.Options{}),
		Allow:          allow,
		Log:            io.Discard,
		MaxTenantNames: 4,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// TestHandshakesAreBounded checks that an invalid host name is rejected immediately, that one address can use
// only half of the waiting handshakes, and that a handshake that needs no order is always served.
func TestHandshakesAreBounded(t *testing.T) {
	errUnknown := errors.New("no such site")
	entered := make(chan bool)
	leave := make(chan bool)
	c := newCertificates(t, func(_ context.Context, name string) (string, error) {
		if strings.HasSuffix(name, ".slow") {
			entered <- true
			<-leave
		}
		return "", errUnknown
	})
	get := func(host byte, name string) error {
		_, err := c.GetCertificate(&tls.ClientHelloInfo{ServerName: name, Conn: remoteConn{host: host}})
		return err
	}
	if err := get(1, strings.Repeat("a", nameMax+1)); !errors.Is(err, errNameTooLong) {
		t.Errorf("a long name: %v", err)
	}
	defer close(leave)
	for i := range waitingMax / 2 {
		go get(1, string(rune('a'+i/26))+string(rune('a'+i%26))+".slow")
		<-entered
	}
	for host, want := range map[byte]error{1: errTooManyWaiting, 2: errUnknown} {
		if err := get(host, "a.example"); !errors.Is(err, want) {
			t.Errorf("address %d: %v, want %v", host, err, want)
		}
	}
	server := httptest.NewTLSServer(nil) // it has a certificate for example.com
	defer server.Close()
	c.config.OCSP.DisableStapling = true
	if _, err := c.config.CacheUnmanagedTLSCertificate(t.Context(), server.TLS.Certificates[0], nil); err != nil {
		t.Fatal(err)
	}
	if err := get(1, "EXAMPLE.com"); err != nil {
		t.Errorf("a certificate that is here: %v", err)
	}
}

// TestOrdersAreLimited checks that failing orders for one host name do not use up the orders of other names.
func TestOrdersAreLimited(t *testing.T) {
	c := newCertificates(t, func(context.Context, string) (string, error) { return "", nil })
	order := func(name string) error {
		return c.config.OnEvent(t.Context(), eventObtaining, map[string]any{"identifier": name})
	}
	for i := range orderBurst + 1 {
		if err := order("a.example"); (err != nil) != (i == orderBurst) ||
			errors.As(err, new(certmagic.ErrNoRetry)) {
			t.Errorf("order %d: %v", i+1, err)
		}
	}
	if err := order("b.example"); err != nil {
		t.Errorf("another name: %v", err)
	}
}

// newTenantNode returns a function that orders NAME.TENANT at a node whose cluster has its files in a folder.
// A name without a dot is the operator's.
func newTenantNode(t *testing.T, folder string) func(name string, renewal bool) error {
	c := newCertificates(t, func(_ context.Context, name string) (string, error) {
		_, tenant, _ := strings.Cut(name, ".")
		return tenant, nil
	})
	c.config.Storage = &certmagic.FileStorage{Path: folder}
	return func(name string, renewal bool) error {
		return c.config.OnEvent(t.Context(), eventObtaining, map[string]any{"identifier": name, "renewal": renewal})
	}
}

// TestTenantNamesAreLimited checks that one tenant gets half of the week's new host names, across all nodes.
// Retries, renewals, names from earlier weeks and the operator's names do not count.
func TestTenantNamesAreLimited(t *testing.T) {
	folder := t.TempDir()
	const old = `[{"name":"old.a","tenant":"a","time":"2020-01-01T00:00:00Z"}]`
	if err := os.WriteFile(filepath.Join(folder, namesFile), []byte(old), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name             string
		renewal, allowed bool
	}{
		{name: "1.a", renewal: false, allowed: true},
		{name: "2.a", renewal: false, allowed: true},
		{name: "3.a", renewal: false, allowed: false},
		{name: "2.a", renewal: false, allowed: true},
		{name: "1.b", renewal: false, allowed: true},
		{name: "2.b", renewal: false, allowed: true},
		{name: "1.c", renewal: false, allowed: false},
		{name: "old.a", renewal: true, allowed: true},
		{name: "operator", renewal: false, allowed: true},
	} {
		if err := newTenantNode(t, folder)(tt.name, tt.renewal); (err == nil) != tt.allowed {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

// TestTenantOrdersAreLimited checks that one tenant's failing orders use up neither the operator's orders nor
// another tenant's.
func TestTenantOrdersAreLimited(t *testing.T) {
	order := newTenantNode(t, t.TempDir())
	for i, tenant := range []string{"a", "b", "c"} {
		placed := 0
		for n := range 2 * tenantOrderBurst {
			if order(fmt.Sprintf("%d.%s", n, tenant), true) == nil {
				placed++
			}
		}
		if want := [...]int{tenantOrderBurst, tenantOrderBurst, 0}[i]; placed != want {
			t.Errorf("tenant %s placed %d orders, want %d", tenant, placed, want)
		}
	}
	if err := order("operator", false); err != nil {
		t.Error(err)
	}
}

// A renewal is pending from its first order until the old certificate is no longer served.
func TestPendingRenewals(t *testing.T) {
	c := newCertificates(t, func(context.Context, string) (string, error) { return "", nil })
	server := httptest.NewTLSServer(nil) // it has a certificate for example.com
	defer server.Close()
	c.config.Storage = &certmagic.FileStorage{Path: t.TempDir()}
	hash, err := c.config.CacheUnmanagedTLSCertificate(t.Context(), server.TLS.Certificates[0], nil)
	if err != nil || len(c.PendingRenewals()) > 0 {
		t.Fatalf("before the order: %v, %v", c.PendingRenewals(), err)
	}
	err = c.limitOrders(t.Context(), eventObtaining, map[string]any{"identifier": "example.com", "renewal": true})
	if err != nil || c.PendingRenewals()["example.com"] == nil {
		t.Errorf("after the order: %v, %v", c.PendingRenewals(), err)
	}
	if c.cache.Remove([]string{hash}); len(c.PendingRenewals()) > 0 {
		t.Error("the renewal is pending without the certificate")
	}
}
