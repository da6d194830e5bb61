// Package acme obtains and renews the TLS certificates of a node's endpoints by ACME (RFC 8555), from Let's
// Encrypt or another authority. It asks for a certificate when a client first requests a name.
//
// Certificates and challenge answers are files that every node has (bucket.File). So the authority and
// clients may ask any node. One node at a time requests a certificate, and the others wait for it.
package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/caddyserver/certmagic"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/prod/inbound"
)

// Protocol is the ALPN protocol of the authority's TLS challenge. An endpoint offers it beside its own
// protocols.
const Protocol = "acme-tls/1"

const (
	// nameMax is the length of the longest host name (RFC 1035 §2.3.4).
	nameMax = 253
	// waitingMax bounds the handshakes that wait for a certificate. They go on when their connection ends.
	waitingMax = 512
	// A node orders a name ordersMax times at once, and then once in each orderCost. Any client can cause an
	// order, and the authority limits those of all names together.
	ordersMax = 5
	orderCost = 15 * time.Minute
)

// Refusals of a handshake or an order.
var (
	errName    = errors.New("the client asks for a name that is too long")
	errWaiting = errors.New("too many connections of this address wait for a certificate")
)

// Options say where certificates come from. All fields but Root must be set.
type Options struct {
	Env       rt.Env
	Directory string // URL of the authority's directory
	Email     string // address to which the authority reports problems
	// Root is a PEM file with the root certificates of the authority. Empty: the system's.
	Root  string
	Files *bucket.Store
	// Allow returns the tenant that has chosen a name, empty for a name of the operator. Its error says why
	// the name gets no certificate.
	Allow func(ctx context.Context, name string) (tenant string, err error)
	// TenantNamesMax is for how many new names of tenants the cluster orders certificates in a week.
	TenantNamesMax int
	Log            io.Writer
	// Host and TLSPort are where this node listens with TLS, HTTPPort where it listens without. 0: nowhere.
	Host              string
	TLSPort, HTTPPort int
}

// Certificates are the certificates of a node. Safe for concurrent use.
type Certificates struct {
	cache  *certmagic.Cache
	config *certmagic.Config
	issuer *certmagic.ACMEIssuer

	waiting *limit.Semaphore
	orders  *limit.Limiter // by name, in seconds
	tenants *tenantLimits
}

// New returns the certificates of a node. It sends no request yet.
func New(o Options) (*Certificates, error) {
	var roots *x509.CertPool
	if o.Root != "" {
		raw, err := os.ReadFile(o.Root)
		if err != nil {
			return nil, fmt.Errorf("acme.root: %w", err)
		}
		if roots = x509.NewCertPool(); !roots.AppendCertsFromPEM(raw) {
			return nil, fmt.Errorf("acme.root: %s holds no certificate in PEM", o.Root)
		}
	}
	log := zap.New(zapcore.NewCore(zapcore.NewConsoleEncoder(zapcore.EncoderConfig{MessageKey: "message",
		NameKey: "of"}), zapcore.AddSync(o.Log), zap.WarnLevel))
	c := &Certificates{waiting: limit.NewSemaphore(o.Env, waitingMax),
		orders: limit.NewLimiter(o.Env, 1, ordersMax*orderCost), tenants: newTenantLimits(o)}
	decide := func(ctx context.Context, name string) error {
		_, err := o.Allow(ctx, name)
		return err
	}
	c.cache = certmagic.NewCache(certmagic.CacheOptions{Logger: log,
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return c.config, nil }})
	c.config = certmagic.New(c.cache, certmagic.Config{Logger: log, Storage: &storage{files: o.Files},
		DisableStorageCheck: true, // the check leaves a file with a new name each time
		OnDemand:            &certmagic.OnDemandConfig{DecisionFunc: decide},
		ShouldEmitFunc:      func(event string) bool { return event == ordering }, OnEvent: c.limitOrders})
	c.issuer = certmagic.NewACMEIssuer(c.config, certmagic.ACMEIssuer{CA: o.Directory, Email: o.Email,
		Agreed: true, TrustedRoots: roots, Logger: log, ListenHost: o.Host,
		AltTLSALPNPort: o.TLSPort, DisableTLSALPNChallenge: o.TLSPort == 0,
		AltHTTPPort: o.HTTPPort, DisableHTTPChallenge: o.HTTPPort == 0})
	c.config.Issuers = []certmagic.Issuer{c.issuer}
	return c, nil
}

// ordering is the event before each order of a certificate. An error prevents the order.
const ordering = "cert_obtaining"

// limitOrders refuses the order of a name that was ordered too often, or beyond the limits for tenants.
// certmagic then backs off. With ErrNoRetry, each handshake would take the cluster's lock of the name again.
func (c *Certificates) limitOrders(ctx context.Context, event string, data map[string]any) error {
	if event != ordering {
		return nil
	}
	name := fmt.Sprint(data["identifier"])
	if wait, ok := c.orders.Reserve(name, int(orderCost.Seconds()), 0); !ok {
		return fmt.Errorf("%s was ordered too often: see whether the name leads to this cluster; the next "+
			"order is possible in %v, or after a restart", name, wait.Round(time.Second))
	}
	return c.tenants.admitOrder(ctx, c.config.Storage, name, data["renewal"] == true)
}

// Get returns the certificate for a client, or for a TLS challenge of the authority. The first client of a
// name waits until the authority has issued it.
func (c *Certificates) Get(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if len(hello.ServerName) > nameMax {
		return nil, errName
	}
	if c.ready(hello) {
		return c.config.GetCertificate(hello)
	}
	client := limit.Client{Address: inbound.Network(hello.Conn.RemoteAddr()).String()}
	if !c.waiting.TryShare(client, 1) {
		return nil, errWaiting
	}
	defer c.waiting.Release(client, 1)
	return c.config.GetCertificate(hello)
}

// ready reports whether a handshake waits for no order: it is a challenge, or its certificate is here.
func (c *Certificates) ready(hello *tls.ClientHelloInfo) bool {
	return IsChallenge(hello) ||
		slices.ContainsFunc(c.cache.AllMatchingCertificates(strings.ToLower(hello.ServerName)),
			func(cert certmagic.Certificate) bool { return !cert.Expired() })
}

// IsChallenge reports whether a handshake asks for the answer to a TLS challenge, not for a certificate.
func IsChallenge(hello *tls.ClientHelloInfo) bool {
	return hello.ServerName != "" && slices.Equal(hello.SupportedProtos, []string{Protocol})
}

// Answer returns a handler that answers the authority's HTTP challenges and passes other requests to next.
func (c *Certificates) Answer(next http.Handler) http.Handler {
	return c.issuer.HTTPChallengeHandler(next)
}

// Close stops the renewals.
func (c *Certificates) Close() { c.cache.Stop() }
