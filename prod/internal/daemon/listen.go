package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"granary/core/s3/transfer"
	"granary/core/service/nodeinfo"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon/internal/certfile"
	"granary/prod/internal/daemon/internal/edge"
	"granary/prod/internal/network/acme"
	"granary/prod/internal/network/handover"
	"granary/prod/internal/network/inbound"
	"granary/prod/internal/storage/datadir/adminsock"
	"granary/prod/internal/system/fdlimit"
	"granary/prod/internal/telemetry"
)

// adminConnectionsMax is the connection limit of each admin API listener.
const adminConnectionsMax = 512

// adminConnectionsNeeded lets one bulk command connect, since a client gets three quarters of the connections.
const adminConnectionsNeeded = (transfer.Workers + transfer.WindowTransfersMax) * 3 / 2

// listeners holds a node's client and admin listeners.
type listeners struct {
	log      *telemetry.Log
	meter    *telemetry.Meter
	proxies  inbound.TrustedProxies
	limiters []*inbound.ConnLimiter

	s3      net.Listener
	k2v     net.Listener // nil if disabled
	web     net.Listener // nil if disabled
	http    net.Listener // redirects plain HTTP to the websites; nil if disabled
	socket  net.Listener
	admin   net.Listener            // nil if disabled
	members net.Listener            // nil if disabled
	mail    map[string]net.Listener // by protocol

	allHTTP   []*inbound.Listener          // all of the above except those of mail, below their TLS layer
	bySetting map[string]*inbound.Listener // those of allHTTP that use TCP, by the setting of their address
	inherited map[string]net.Listener      // the sockets taken over from the previous process, by the same setting

	// The node's alerts read these two fields while the daemon is still starting.
	acmeManager  atomic.Pointer[acme.CertManager]
	certificates sync.Map // the *certfile.Loader of each certificate file, by its path

	cleanup func() // removes the admin socket
	// acme returns the certificate for a listener that uses ACME. It is set before any request is served.
	acme func(listener string, h *tls.ClientHelloInfo) (*tls.Certificate, error)
}

func (l *listeners) close() {
	for _, listener := range l.allHTTP {
		listener.Close()
	}
	for _, listener := range l.mail {
		listener.Close()
	}
	for _, listener := range l.inherited {
		listener.Close()
	}
	if l.cleanup != nil {
		l.cleanup()
	}
}

// openListeners binds all configured listeners, or takes them from sockets, but does not start serving.
func openListeners(c config.Config, sockets *handover.Sockets, log *telemetry.Log,
	meter *telemetry.Meter) (l *listeners, err error) {
	l = &listeners{
		log:       log,
		meter:     meter,
		bySetting: map[string]*inbound.Listener{},
		inherited: sockets.Claim(handoverAddresses(c)),
	}
	defer func() {
		if err != nil {
			l.close()
		}
	}()

	if l.proxies, err = c.S3.ParseTrustedProxies(); err != nil {
		return l, fmt.Errorf("s3.trusted_proxies: %w", err)
	}
	if l.s3, err = l.listenTCP("S3", "s3.listen", c.S3.Listen, c.S3.TLSCert, c.S3.TLSKey, http1,
		l.newConnLimiter("s3", c.S3.MaxConnections)); err != nil {
		return l, err
	}

	if c.K2V.Listen != "" {
		if l.k2v, err = l.listenTCP("K2V", "k2v.listen", c.K2V.Listen, c.S3.TLSCert, c.S3.TLSKey, http1,
			l.newConnLimiter("k2v", c.S3.MaxConnections)); err != nil {
			return l, err
		}
	}

	if err := l.listenWeb(c); err != nil {
		return l, err
	}
	if err := l.listenMail(c); err != nil {
		return l, err
	}
	if c.Admin.MembersListen != "" {
		if l.members, err = l.listenTCP("members", "admin.members_listen", c.Admin.MembersListen, c.S3.TLSCert,
			c.S3.TLSKey, http1, l.newConnLimiter("members", c.S3.MaxConnections)); err != nil {
			return l, err
		}
	}
	if err := l.listenAdmin(c); err != nil {
		return l, err
	}

	socketPath := filepath.Join(c.Data.Dir, adminsock.Name)
	socket, err := listenSocket(socketPath)
	if err != nil {
		return l, err
	}

	limited := &inbound.Listener{Listener: socket, Limiter: l.newAdminLimiter("socket")}
	l.socket = limited
	l.allHTTP = append(l.allHTTP, limited)
	l.cleanup = func() { os.Remove(socketPath) }
	l.reserveDescriptors(fdlimit.Current(), max(1, len(c.Data.Disks)))
	return l, nil
}

// reserveDescriptors lowers the connection limits if clients could otherwise take the descriptors that the disks need.
func (l *listeners) reserveDescriptors(limit, disks int) {
	allowed := fdlimit.Connections(limit, disks)
	if wanted := inbound.FitLimits(l.limiters, allowed); wanted > allowed {
		l.log.Info("the limit of open files allows fewer connections than configured; raise it with LimitNOFILE or "+
			"ulimit -n", "limit", limit, "needed", fdlimit.Needed(wanted, disks), "connections", allowed)
	}
}

// newConnLimiter returns the connection limiter for the named listener.
func (l *listeners) newConnLimiter(name string, limit int) *inbound.ConnLimiter {
	return l.addLimiter(inbound.LimiterOptions{Listener: name, Max: limit})
}

// newAdminLimiter is newConnLimiter for a listener of the admin API.
func (l *listeners) newAdminLimiter(name string) *inbound.ConnLimiter {
	o := inbound.LimiterOptions{Listener: name, Max: adminConnectionsMax, Needed: adminConnectionsNeeded}
	return l.addLimiter(o)
}

func (l *listeners) addLimiter(o inbound.LimiterOptions) *inbound.ConnLimiter {
	o.Log, o.Meter = l.log, l.meter
	limiter := inbound.NewConnLimiter(o)
	l.limiters = append(l.limiters, limiter)
	return limiter
}

// http1 is the ALPN list for S3 clients. HTTP/1.1 needs less memory per connection than HTTP/2.
var http1 = []string{"http/1.1"}

// listenTCP listens at addr. If a certificate is configured, it uses TLS and offers the given ALPN protocols.
func (l *listeners) listenTCP(service, key, addr, cert, keyFile string, protocols []string,
	limiter *inbound.ConnLimiter) (net.Listener, error) {
	conf, err := l.tlsConfig(service, cert, keyFile, protocols)
	if err != nil {
		return nil, err
	}
	tcp := l.inherited[key]
	if tcp == nil {
		if tcp, err = bindTCP(service, key, addr); err != nil {
			return nil, err
		}
	}

	limited := &inbound.Listener{Listener: tcp, Limiter: limiter, Proxies: l.proxies}
	l.allHTTP = append(l.allHTTP, limited)
	l.bySetting[key] = limited
	if conf != nil {
		return tls.NewListener(limited, conf), nil
	}
	return limited, nil
}

// tlsConfig returns the TLS configuration of a listener, or nil if it has no certificate.
func (l *listeners) tlsConfig(service, cert, keyFile string, protocols []string) (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: protocols}
	switch cert {
	case "":
		return nil, nil
	case config.ACME:
		conf.NextProtos = append(slices.Clip(protocols), acme.ALPNProtocol)
		conf.GetCertificate = func(h *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return l.acme(service, h)
		}
	default:
		files, err := certfile.NewLoader(cert, keyFile, l.log)
		if err != nil {
			return nil, fmt.Errorf("load the certificate for %s: %w", service, err)
		}
		l.certificates.Store(cert, files)
		conf.GetCertificate = files.GetCertificate
	}

	if slices.Contains(protocols, "h2") {
		limitHTTP2ConnsPerAddress(conf)
	}
	return conf, nil
}

// bindTCP listens at a TCP address. Error messages mention the service and the configuration key that set the
// address.
func bindTCP(service, key, addr string) (net.Listener, error) {
	tcp, err := net.Listen("tcp", addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		flag := "--set " + key + "=ADDR"
		if key == "s3.listen" || key == "admin.listen" {
			flag = "--" + strings.ReplaceAll(key, ".", "-")
		}
		return nil, fmt.Errorf("listen for %s at %s: address already in use: stop the program that uses it, or "+
			"choose another address with %s (%s)", service, addr, key, flag)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for %s at %s: %w", service, addr, err)
	}
	return tcp, nil
}

// listenSocket listens at a Unix socket that only its owner can open. The caller has locked the data
// directory, so an existing socket is stale and can be removed.
func listenSocket(path string) (net.Listener, error) {
	os.Remove(path)
	var l net.Listener
	err := adminsock.WithShortPath(path, func(short string) (err error) {
		if l, err = net.Listen("unix", short); err != nil {
			return err
		}
		l.(*net.UnixListener).SetUnlinkOnClose(false) // the listener's address may be the temporary short path
		return os.Chmod(path, 0o600)
	})
	if err != nil {
		if l != nil {
			l.Close()
		}
		return nil, fmt.Errorf("listen for the admin API at %s: %w", path, err)
	}
	return l, nil
}

// DialAdmin connects to the admin socket in a data directory.
func DialAdmin(ctx context.Context, data string) (c net.Conn, err error) {
	err = adminsock.WithShortPath(filepath.Join(data, adminsock.Name), func(short string) (err error) {
		var d net.Dialer
		c, err = d.DialContext(ctx, "unix", short)
		return err
	})
	return c, err
}

// newHTTPServer returns an HTTP/1.1 server with the configured timeouts and limits.
func (d *Daemon) newHTTPServer(name string, h http.Handler, s config.S3) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	server := &http.Server{
		ReadHeaderTimeout: s.HeaderTimeout,
		IdleTimeout:       s.IdleTimeout,
		MaxHeaderBytes:    int(s.MaxHeaderSize),
		Protocols:         protocols,
		ErrorLog:          log.New(d.log.LineWriter(name+" connection"), "", 0),
		BaseContext:       func(net.Listener) context.Context { return d.env.Background() },

		DisableGeneralOptionsHandler: true, // "OPTIONS *" would bypass edge.Handler
	}
	guard := &edge.Handler{
		Env:            d.env,
		Next:           d.withRestartNotice(h),
		StallTimeout:   s.StallTimeout,
		Proxies:        d.listeners.proxies,
		AllowPlainHTTP: s.AllowHTTP,
	}
	guard.Install(server)
	return server
}

// describeCertificates returns the certificates that may expire without the operator's help, ordered by name.
func (l *listeners) describeCertificates() (list []nodeinfo.Certificate) {
	for _, loader := range l.certificates.Range {
		list = append(list, loader.(*certfile.Loader).Describe())
	}
	if manager := l.acmeManager.Load(); manager != nil {
		for name, c := range manager.PendingRenewals() {
			list = append(list, nodeinfo.Certificate{
				Name:      name,
				ACME:      true,
				NotBefore: c.NotBefore,
				NotAfter:  c.NotAfter,
			})
		}
	}
	slices.SortFunc(list, func(a, b nodeinfo.Certificate) int { return cmp.Compare(a.Name, b.Name) })
	return list
}
