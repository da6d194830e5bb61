package daemon

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
	"golang.org/x/net/http2"

	"granary/core/s3/website"
	"granary/prod/internal/config"
)

// acmeServer is Let's Encrypt's test server, in this process.
type acmeServer struct {
	*httptest.Server
	root  string // file with the certificate by which its directory is known
	serve http.Handler
}

func newACMEServer(t *testing.T) *acmeServer {
	t.Helper()
	t.Setenv("PEBBLE_VA_NOSLEEP", "1")
	a := &acmeServer{root: filepath.Join(t.TempDir(), "root.pem")}
	a.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a.serve.ServeHTTP(w, r)
	}))
	t.Cleanup(a.Close)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Certificate().Raw})
	if err := os.WriteFile(a.root, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return a
}

// check makes the authority validate every name at the listeners that stand for ports 80 and 443, and returns a pool
// that trusts its certificates.
func (a *acmeServer) check(t *testing.T, port80, port443 net.Listener) *x509.CertPool {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	names := &dns.Server{
		Listener: l,
		Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
			m := new(dns.Msg).SetReply(q)
			if q.Question[0].Qtype == dns.TypeA {
				m.Answer = []dns.RR{&dns.A{
					A: net.IPv4(127, 0, 0, 1),
					Hdr: dns.RR_Header{
						Name:   q.Question[0].Name,
						Rrtype: dns.TypeA,
						Class:  dns.ClassINET,
					},
				}}
			}
			w.WriteMsg(m)
		}),
	}
	go names.ActivateAndServe()
	t.Cleanup(func() { l.Close() })
	port := func(l net.Listener) int { return l.Addr().(*net.TCPAddr).Port }
	quiet, store := log.New(io.Discard, "", 0), db.NewMemoryStore()
	issuer := ca.New(quiet, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {}})
	checker := va.New(quiet, port(port80), port(port443), false, l.Addr().String(), store)
	front := wfe.New(quiet, store, checker, issuer, []string{"test"}, false, false, 1, 1)
	a.serve = front.Handler()
	trust := x509.NewCertPool()
	trust.AppendCertsFromPEM(issuer.GetRootCert(0).PEM())
	return trust
}

// TestACME checks that the first visitor of a website gets a certificate, whichever nodes the visitor and the
// authority contact. Concurrent visitors of all nodes get the same certificate, a host name without a website
// gets none, and a mail client gets the mail server's certificate even without SNI.
func TestACME(t *testing.T) {
	a := newACMEServer(t)
	ds := startThreeDaemons(t, func(_ int, c *config.Config) {
		c.Web = config.Web{
			Listen:     "127.0.0.1:0",
			HTTPListen: "127.0.0.1:0",
			Domains:    []string{"web.example"},
			TLSCert:    config.ACME,
		}
		c.ACME = config.CertAuthority{
			Email:          "me@web.example",
			Directory:      a.URL + wfe.DirectoryPath,
			CAFile:         a.root,
			MaxTenantNames: 6,
		}
		c.S3.Domains = []string{"s3.example"}
		c.Mail.Host = "mail.example"
		c.Mail.IMAPSListen = "127.0.0.1:0"
		c.Mail.TLSCert = config.ACME
	})
	trust := a.check(t, ds[2].listeners.http, ds[2].listeners.web)
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	for _, name := range []string{"blog", "shop", "private"} {
		b, err := ds[0].node.Buckets().Create(ctx, name, "me")
		if err == nil && name != "private" {
			err = ds[0].node.Buckets().SetWebsite(ctx, b, &website.Config{Index: "index.html"})
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range ds { // the nodes learn of it one after the other
			for name != "private" {
				if tenant, _ := d.findHostOwner(ctx, name+".web.example"); tenant == "me" {
					break
				}
				if err := d.env.Sleep(ctx, time.Millisecond); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	visit := func(d *Daemon, host string) (serial string, err error) {
		dialer := tls.Dialer{Config: &tls.Config{
			ServerName: host,
			RootCAs:    trust,
			NextProtos: []string{"h2"},
		}}
		c, err := dialer.DialContext(ctx, "tcp", d.listeners.web.Addr().String())
		if err != nil {
			return "", err
		}
		defer c.Close()
		state := c.(*tls.Conn).ConnectionState()
		if state.NegotiatedProtocol != "h2" {
			t.Errorf("%s is served by %q", host, state.NegotiatedProtocol)
		} else if first, err := http2.NewFramer(c, c).ReadFrame(); err != nil {
			return "", err
		} else if size, _ := first.(*http2.SettingsFrame).Value(http2.SettingMaxFrameSize); size != 16<<10 {
			t.Errorf("a connection may keep a frame of %d bytes", size)
		}
		if key, ok := state.PeerCertificates[0].PublicKey.(*ecdsa.PublicKey); !ok || key.Curve != elliptic.P256() {
			t.Errorf("the key of %s is not on the curve P-256", host)
		}
		return state.PeerCertificates[0].SerialNumber.String(), nil
	}
	if _, err := visit(ds[0], "blog.web.example"); err != nil {
		t.Fatalf("the first visit: %v", err)
	}
	serials, errs := make(chan string, len(ds)), make(chan error, len(ds))
	for _, d := range ds {
		go func() {
			serial, err := visit(d, "shop.web.example")
			serials <- serial
			errs <- err
		}()
	}
	first := <-serials
	for range ds {
		if err := <-errs; err != nil {
			t.Errorf("one of three at once: %v", err)
		}
	}
	for range len(ds) - 1 {
		if serial := <-serials; serial != first {
			t.Errorf("certificates %s and %s for one site", first, serial)
		}
	}
	for _, host := range []string{"private.web.example", "private.s3.example"} {
		if _, err := visit(ds[0], host); err == nil {
			t.Errorf("a bucket that is no site has a certificate for %s", host)
		}
	}
	nameless := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}
	c, err := nameless.DialContext(ctx, "tcp", ds[2].MailSettings().Listen[config.IMAPS])
	if err != nil {
		t.Fatalf("mail: %v", err)
	}
	defer c.Close()
	if err := c.(*tls.Conn).ConnectionState().PeerCertificates[0].VerifyHostname("mail.example"); err != nil {
		t.Error(err)
	}
}
