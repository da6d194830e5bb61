package daemon

import (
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
	"strconv"
	"strings"
	"syscall"

	"granary/prod/acme"
	"granary/prod/config"
	"granary/prod/inbound"
	"granary/prod/telemetry"
)

// adminConnectionsMax bounds the connections to the admin API, per listener.
const adminConnectionsMax = 256

// socketPathMax is how long the path of a Unix socket may be, in bytes.
const socketPathMax = 100

// listeners are the listeners of a node.
type listeners struct {
	log     *telemetry.Log
	meter   *telemetry.Meter
	proxies inbound.Proxies

	s3     net.Listener
	k2v    net.Listener // nil: none
	web    net.Listener // nil: none
	http   net.Listener // for browsers without TLS; nil: none
	socket net.Listener
	admin  net.Listener            // nil: none
	mail   map[string]net.Listener // by protocol

	cleanup func() // removes the socket
	// acme returns the certificate of a listener without a certificate file. It is set before any request is
	// served.
	acme func(listener string, h *tls.ClientHelloInfo) (*tls.Certificate, error)
}

func (l *listeners) close() {
	for _, one := range []net.Listener{l.s3, l.k2v, l.web, l.http, l.socket, l.admin} {
		if one != nil {
			one.Close()
		}
	}
	for _, one := range l.mail {
		one.Close()
	}
	if l.cleanup != nil {
		l.cleanup()
	}
}

// listen opens the listeners. No request is served yet.
func listen(f *folder, c config.Config, log *telemetry.Log, meter *telemetry.Meter) (
	l *listeners, err error) {
	l = &listeners{log: log, meter: meter}
	defer func() {
		if err != nil {
			l.close()
		}
	}()
	if l.proxies, err = c.S3.Proxies(); err != nil {
		return l, fmt.Errorf("s3.trusted_proxies: %w", err)
	}
	if l.s3, err = l.listenTCP("S3", "s3.listen", c.S3.Listen, c.S3.TLSCert, c.S3.TLSKey, http1,
		l.places("s3", c.S3.ConnectionsMax)); err != nil {
		return l, err
	}
	if c.K2V.Listen != "" {
		if l.k2v, err = l.listenTCP("K2V", "k2v.listen", c.K2V.Listen, c.S3.TLSCert, c.S3.TLSKey, http1,
			l.places("k2v", c.S3.ConnectionsMax)); err != nil {
			return l, err
		}
	}
	if err := l.listenWeb(c); err != nil {
		return l, err
	}
	if err := l.listenMail(c); err != nil {
		return l, err
	}
	if c.Admin.Listen != "" {
		l.admin, err = l.listenTCP("the admin API", "admin.listen", c.Admin.Listen, c.Admin.TLSCert,
			c.Admin.TLSKey, http1, l.places("admin", adminConnectionsMax))
		if err != nil {
			return l, err
		}
	}
	socket, err := listenSocket(f.file(socketName))
	if err != nil {
		return l, err
	}
	l.socket = &inbound.Listener{Listener: socket, Places: l.places("socket", adminConnectionsMax)}
	l.cleanup = func() { os.Remove(f.file(socketName)) }
	return l, nil
}

// places returns the places of a listener.
func (l *listeners) places(name string, most int) *inbound.Places {
	return inbound.NewPlaces(inbound.Options{Listener: name, Max: most, Log: l.log, Meter: l.meter})
}

// http1 is the protocol of S3 clients. A connection of HTTP/1.1 needs little memory.
var http1 = []string{"http/1.1"}

// listenTCP listens at addr, by TLS if there is a certificate, for clients that speak one of the protocols.
func (l *listeners) listenTCP(what, key, addr, cert, secret string, protocols []string,
	places *inbound.Places) (net.Listener, error) {
	conf, err := l.tlsConfig(what, cert, secret, protocols)
	if err != nil {
		return nil, err
	}
	tcp, err := bind(what, key, addr)
	if err != nil {
		return nil, err
	}
	tcp = &inbound.Listener{Listener: tcp, Places: places, Proxies: l.proxies}
	if conf != nil {
		tcp = tls.NewListener(tcp, conf)
	}
	return tcp, nil
}

// tlsConfig returns the TLS of a listener; nil without a certificate.
func (l *listeners) tlsConfig(what, cert, secret string, protocols []string) (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: protocols}
	switch cert {
	case "":
		return nil, nil
	case config.ACME:
		conf.NextProtos = append(slices.Clip(protocols), acme.Protocol)
		conf.GetCertificate = func(h *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return l.acme(what, h)
		}
	default:
		files, err := newCertificate(cert, secret, l.log)
		if err != nil {
			return nil, fmt.Errorf("certificate of %s: %w", what, err)
		}
		conf.GetCertificate = files.get
	}
	if slices.Contains(protocols, "h2") {
		limitHTTP2(conf)
	}
	return conf, nil
}

// bind listens at a TCP address, which a key of the configuration has set.
func bind(what, key, addr string) (net.Listener, error) {
	tcp, err := net.Listen("tcp", addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		flag := "--set " + key + "=ADDR"
		if key == "s3.listen" || key == "admin.listen" {
			flag = "--" + strings.ReplaceAll(key, ".", "-")
		}
		return nil, fmt.Errorf("listen for %s at %s: another program listens there already: "+
			"stop it, or choose another address by %s (%s)", what, addr, key, flag)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for %s at %s: %w", what, addr, err)
	}
	return tcp, nil
}

// listenSocket listens at a Unix socket that only its owner can open. The caller holds the folder, so an
// existing socket belongs to a process that has ended.
func listenSocket(path string) (net.Listener, error) {
	os.Remove(path)
	var l net.Listener
	err := viaShortPath(path, func(short string) (err error) {
		if l, err = net.Listen("unix", short); err != nil {
			return err
		}
		l.(*net.UnixListener).SetUnlinkOnClose(false) // its name may be the short one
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

// DialAdmin connects to the admin socket in a data folder.
func DialAdmin(ctx context.Context, data string) (c net.Conn, err error) {
	err = viaShortPath(filepath.Join(data, socketName), func(short string) (err error) {
		var d net.Dialer
		c, err = d.DialContext(ctx, "unix", short)
		return err
	})
	return c, err
}

// viaShortPath calls f with a path of a socket that is short enough for the kernel: through the open folder
// if its own is not.
func viaShortPath(path string, f func(string) error) error {
	if len(path) <= socketPathMax {
		return f(path)
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	return f("/proc/self/fd/" + strconv.Itoa(int(dir.Fd())) + "/" + filepath.Base(path))
}

// server returns an http.Server with bounds, for HTTP/1.1.
func (d *Daemon) server(name string, h http.Handler, s config.S3) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	return &http.Server{
		Handler: &edge{env: d.env, next: h, stall: s.StallTimeout, proxies: d.listeners.proxies,
			plain: s.PlainHTTP},
		ReadHeaderTimeout: s.HeaderTimeout,
		IdleTimeout:       s.IdleTimeout,
		MaxHeaderBytes:    int(s.HeaderMax),
		Protocols:         protocols,
		ErrorLog:          log.New(d.log.Std(name+" connection"), "", 0),
		BaseContext:       func(net.Listener) context.Context { return d.env.Background() },

		DisableGeneralOptionsHandler: true, // it would go past the edge
	}
}
