// Package acme obtains and renews the TLS certificates of a node's endpoints with ACME (RFC 8555), from Let's
// Encrypt or another certificate authority. A certificate is ordered on demand, when a client first requests
// its host name.
//
// Certificates and challenge responses are stored as files replicated to every node (bucket.ReplicatedFile), so the
// authority and clients may contact any node. A cluster-wide lock ensures that one node orders a certificate
// while the others wait.
package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/caddyserver/certmagic"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/prod/internal/network/inbound"
	"granary/prod/textfile"
)

// ALPNProtocol is the ALPN identifier of the TLS-ALPN-01 challenge. An endpoint offers it in addition to its own
// protocols.
const ALPNProtocol = "acme-tls/1"

const (
	// nameMax is the maximum length of a host name (RFC 1035 §2.3.4).
	nameMax = 253
	// waitingMax limits the handshakes waiting for a certificate. They keep waiting even after their
	// connection closes.
	waitingMax = 512
	// A node may place a burst of orderBurst orders per host name, and then one per orderInterval. The limit
	// is needed because any client can trigger an order, and the authority's rate limit is shared by all host
	// names.
	orderBurst    = 5
	orderInterval = 15 * time.Minute
)

// Errors that reject a handshake.
var (
	errNameTooLong    = errors.New("the requested server name is too long")
	errTooManyWaiting = errors.New("too many connections from this address are waiting for a certificate")
)

// Options configures the certificate authority and the challenge listeners. All fields except Root are
// required.
type Options struct {
	Env       rt.Env
	Directory string // URL of the authority's directory
	Email     string // contact address for the authority
	// Root is a PEM file with the authority's root certificates. If empty, the system roots are used.
	Root  string
	Files *bucket.ClusterStore
	// Allow decides whether a host name may get a certificate, and returns an error if not. It returns the
	// tenant that owns the name, or "" for the operator's own names.
	Allow func(ctx context.Context, name string) (tenant string, err error)
	// MaxTenantNames limits the number of new tenant host names per week for which the cluster orders
	// certificates.
	MaxTenantNames int
	Log            io.Writer
	// Host and TLSPort are the address of this node's TLS listener, and HTTPPort is the port of its plain
	// HTTP listener. A port of 0 disables the corresponding challenge.
	Host              string
	TLSPort, HTTPPort int
}

// CertManager manages a node's ACME certificates. It is safe for concurrent use.
type CertManager struct {
	cache  *certmagic.Cache
	config *certmagic.Config
	issuer *certmagic.ACMEIssuer

	waiting *limit.Semaphore
	// order rate per host name; an order costs orderInterval in seconds, refilled at one per second
	orders  *limit.Limiter
	tenants *tenantOrderLimiter

	renewals sync.Map // the *x509.Certificate that this node last tried to renew, by host name
}

// LoadRoots reads the file of Options.Root. It returns nil, meaning the system's roots, if path is empty.
func LoadRoots(path string) (*x509.CertPool, error) {
	if path == "" {
		return nil, nil
	}
	raw, err := textfile.ReadLenient(path, textfile.ListMax)
	if err != nil {
		return nil, fmt.Errorf("acme.ca_file: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(raw) {
		return nil, fmt.Errorf("acme.ca_file: %s contains no PEM certificate", path)
	}
	return roots, nil
}

// New returns a certificate manager. It does not contact the authority.
func New(o Options) (*CertManager, error) {
	roots, err := LoadRoots(o.Root)
	if err != nil {
		return nil, err
	}

	log := zap.New(zapcore.NewCore(zapcore.NewConsoleEncoder(zapcore.EncoderConfig{
		MessageKey: "message",
		NameKey:    "of",
	}), zapcore.AddSync(o.Log), zap.WarnLevel))
	c := &CertManager{
		waiting: limit.NewSemaphore(o.Env, waitingMax),
		orders:  limit.NewLimiter(o.Env, 1, orderBurst*orderInterval),
		tenants: newTenantOrderLimiter(o),
	}
	decide := func(ctx context.Context, name string) error {
		_, err := o.Allow(ctx, name)
		return err
	}

	c.cache = certmagic.NewCache(certmagic.CacheOptions{
		Logger:           log,
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return c.config, nil },
	})
	c.config = certmagic.New(c.cache, certmagic.Config{
		Logger:              log,
		Storage:             &clusterStorage{files: o.Files},
		DisableStorageCheck: true, // each check would leave behind a file with a new name
		OnDemand:            &certmagic.OnDemandConfig{DecisionFunc: decide},
		ShouldEmitFunc:      func(event string) bool { return event == eventObtaining },
		OnEvent:             c.limitOrders,
		// The library's default, P-384, makes handshakes slower, and some clients lack it.
		KeySource: certmagic.StandardKeyGenerator{KeyType: certmagic.P256},
	})
	c.issuer = certmagic.NewACMEIssuer(c.config, certmagic.ACMEIssuer{
		CA:                      o.Directory,
		Email:                   o.Email,
		Agreed:                  true,
		TrustedRoots:            roots,
		Logger:                  log,
		ListenHost:              o.Host,
		AltTLSALPNPort:          o.TLSPort,
		DisableTLSALPNChallenge: o.TLSPort == 0,
		AltHTTPPort:             o.HTTPPort,
		DisableHTTPChallenge:    o.HTTPPort == 0,
	})
	c.config.Issuers = []certmagic.Issuer{c.issuer}
	return c, nil
}

// eventObtaining is the certmagic event that precedes each order. An error from its handler cancels the
// order.
const eventObtaining = "cert_obtaining"

// limitOrders rejects an order that exceeds the per-name or per-tenant rate limit, after which certmagic
// backs off. It does not return ErrNoRetry, because every handshake would then acquire the name's
// cluster-wide lock again.
func (c *CertManager) limitOrders(ctx context.Context, event string, data map[string]any) error {
	if event != eventObtaining {
		return nil
	}
	name := fmt.Sprint(data["identifier"])
	if old := c.newestCertificate(name); old != nil {
		c.renewals.Store(name, old)
	}
	if wait, ok := c.orders.Reserve(name, int(orderInterval.Seconds()), 0); !ok {
		return fmt.Errorf("too many certificate orders for %s: check that its DNS record points to this "+
			"cluster; the next order is possible in %v, or after a restart", name, wait.Round(time.Second))
	}
	return c.tenants.admitOrder(ctx, c.config.Storage, name, data["renewal"] == true)
}

// newestCertificate returns the cached certificate for a host name that expires last, or nil.
func (c *CertManager) newestCertificate(name string) (newest *x509.Certificate) {
	for _, cert := range c.cache.AllMatchingCertificates(name) {
		if newest == nil || cert.Leaf.NotAfter.After(newest.NotAfter) {
			newest = cert.Leaf
		}
	}
	return newest
}

// PendingRenewals returns the certificates that this node has tried to renew but still serves, by host name. The
// age of a certificate alone indicates no fault, because it is renewed only when a client asks for it.
func (c *CertManager) PendingRenewals() map[string]*x509.Certificate {
	pending := map[string]*x509.Certificate{}
	for name, old := range c.renewals.Range {
		if current := c.newestCertificate(name.(string)); current.Equal(old.(*x509.Certificate)) {
			pending[name.(string)] = current
		} else {
			c.renewals.CompareAndDelete(name, old)
		}
	}
	return pending
}

// GetCertificate returns the certificate for a client's handshake or for a TLS-ALPN challenge. The first
// handshake for a
// host name blocks until the certificate is issued.
func (c *CertManager) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if len(hello.ServerName) > nameMax {
		return nil, errNameTooLong
	}
	if c.canServeNow(hello) {
		return c.config.GetCertificate(hello)
	}
	client := limit.Client{Address: inbound.ClientNetwork(hello.Conn.RemoteAddr()).String()}
	if !c.waiting.TryAcquireShare(client, 1) {
		return nil, errTooManyWaiting
	}
	defer c.waiting.Release(client, 1)
	return c.config.GetCertificate(hello)
}

// canServeNow reports whether a handshake can complete without an order, because it is a challenge or its
// certificate is cached.
func (c *CertManager) canServeNow(hello *tls.ClientHelloInfo) bool {
	return IsChallenge(hello) ||
		slices.ContainsFunc(c.cache.AllMatchingCertificates(strings.ToLower(hello.ServerName)),
			func(cert certmagic.Certificate) bool { return !cert.Expired() })
}

// IsChallenge reports whether a handshake is a TLS-ALPN challenge from the authority.
func IsChallenge(hello *tls.ClientHelloInfo) bool {
	return hello.ServerName != "" && slices.Equal(hello.SupportedProtos, []string{ALPNProtocol})
}

// ChallengeHandler returns a handler that responds to HTTP-01 challenges and passes other requests to next.
func (c *CertManager) ChallengeHandler(next http.Handler) http.Handler {
	return c.issuer.HTTPChallengeHandler(next)
}

// Close stops certificate renewal.
func (c *CertManager) Close() { c.cache.Stop() }
