package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"granary/core/api/web"
	"granary/core/lib/limit"
	"granary/prod/acme"
	"granary/prod/config"
	"granary/prod/inbound"
)

// webListener is the name of the listeners for browsers.
const webListener = "web sites"

// reservedHosts returns the operator's host names, under which tenants must not serve sites.
func reservedHosts(c config.Config) []string {
	hosts := append([]string{"localhost", c.Mail.Host, c.Peers.Advertise}, c.Web.ReservedHosts...)
	for _, domain := range c.S3.Domains {
		hosts = append(hosts, domain, "*."+domain)
	}
	for _, origin := range []string{c.Admin.URL, c.Admin.S3URL} {
		if u, err := url.Parse(origin); err == nil {
			hosts = append(hosts, u.Host)
		}
	}
	return hosts
}

// listenWeb opens the listeners for browsers.
func (l *listeners) listenWeb(c config.Config) (err error) {
	w := c.Web
	if w.Listen == "" {
		return nil
	}
	places := l.places("web", c.S3.ConnectionsMax)
	l.web, err = l.listenTCP(webListener, "web.listen", w.Listen, w.TLSCert, w.TLSKey,
		[]string{"h2", "http/1.1"}, places)
	if err == nil && w.HTTPListen != "" {
		l.http, err = l.listenTCP(webListener, "web.http_listen", w.HTTPListen, "", "", nil, places)
	}
	return err
}

// serveWeb starts the HTTP servers for browsers.
func (d *Daemon) serveWeb() {
	if d.listeners.web == nil {
		return
	}
	streams := limit.NewSemaphore(d.env, int64(d.opts.Config.S3.ConnectionsMax))
	s := d.server("web", boundStreams(d.node.Web(), streams), d.opts.Config.S3)
	s.Protocols.SetHTTP2(true)
	// Go's defaults let each connection hold 2 MiB. A site takes no bodies.
	s.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: 100, MaxReadFrameSize: 16 << 10,
		MaxReceiveBufferPerConnection: 64 << 10, WriteByteTimeout: d.opts.Config.S3.StallTimeout}
	d.serveAt(d.listeners.web, s)
	if d.listeners.http != nil {
		var h http.Handler = http.HandlerFunc(d.toTLS)
		if d.acme != nil {
			h = d.acme.Answer(h)
		}
		limits := d.opts.Config.S3
		limits.PlainHTTP = true
		d.serveAt(d.listeners.http, d.server("web", h, limits))
	}
}

// http2Max is the number of connections of an address beyond which new ones get HTTP/1.1. One of HTTP/2 can
// hold several times as much memory, and a browser needs one for each site.
const http2Max = 32

// limitHTTP2 offers no HTTP/2 to an address with many connections.
func limitHTTP2(conf *tls.Config) {
	without := conf.Clone()
	without.NextProtos = slices.DeleteFunc(slices.Clone(conf.NextProtos),
		func(p string) bool { return p == "h2" })
	conf.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		if inbound.Held(h.Conn) > http2Max {
			return without, nil
		}
		return nil, nil
	}
}

// boundStreams lets each request by HTTP/2 take a place, since one connection carries many. A request
// without one is reset: an answer would wait for a client that does not read.
func boundStreams(next http.Handler, places *limit.Semaphore) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			client := limit.Of(limit.Arrived(r))
			if !places.TryShare(client, 1) {
				panic(http.ErrAbortHandler)
			}
			defer places.Release(client, 1)
		}
		next.ServeHTTP(w, r)
	})
}

// acmeTimeout is how long a client may wait for the first certificate of a name.
const acmeTimeout = 2 * time.Minute

// openACME prepares the certificates of the listeners without a certificate file.
func (d *Daemon) openACME() (err error) {
	c := d.opts.Config
	by, plain := d.listeners.web, d.listeners.http
	if c.Web.TLSCert != config.ACME {
		by = nil
	}
	if by == nil && c.S3.TLSCert == config.ACME {
		by = d.listeners.s3
	}
	if by == nil {
		return nil
	}
	at := by.Addr().(*net.TCPAddr)
	o := acme.Options{Env: d.env, Directory: c.ACME.Directory, Email: c.ACME.Email, Root: c.ACME.Root,
		Files: d.node.Buckets(), Allow: d.findTenant, Log: d.log.Std("certificates"), TLSPort: at.Port,
		TenantNamesMax: c.ACME.TenantNamesMax}
	if !at.IP.IsUnspecified() {
		o.Host = at.IP.String()
	}
	if plain != nil {
		o.HTTPPort = plain.Addr().(*net.TCPAddr).Port
	}
	if d.acme, err = acme.New(o); err != nil {
		return err
	}
	d.listeners.acme = func(listener string, h *tls.ClientHelloInfo) (*tls.Certificate, error) {
		h.Conn.SetDeadline(time.Now().Add(acmeTimeout))
		// A certificate for a bucket's S3 host name would show visitors that the bucket exists.
		if listener == webListener && !acme.IsChallenge(h) {
			if _, err := d.node.Web().Find(h.Context(), h.ServerName); errors.Is(err, web.ErrNoSite) {
				return nil, err
			}
		}
		return d.acme.Get(h)
	}
	return nil
}

// findTenant returns the owner of the bucket that a host stands for, as a web site or at the S3 endpoint. It
// is empty for the S3 endpoint itself and for the mail server. It fails for a host that is not served.
func (d *Daemon) findTenant(ctx context.Context, host string) (string, error) {
	c := d.opts.Config
	isHost := func(name string) bool { return name != "" && strings.EqualFold(host, name) }
	if isHost(c.Mail.Host) || slices.ContainsFunc(c.S3.Domains, isHost) {
		return "", nil
	}
	b, err := d.node.Web().Find(ctx, host)
	for _, domain := range c.S3.Domains {
		name, ok := strings.CutSuffix(strings.ToLower(host), "."+strings.ToLower(domain))
		if ok && errors.Is(err, web.ErrNoSite) {
			b, err = d.node.Buckets().Local(ctx, name)
		}
	}
	return string(b.Owner), err
}

// toTLS redirects a browser to the same page by TLS.
func (d *Daemon) toTLS(w http.ResponseWriter, r *http.Request) {
	host := strings.TrimSuffix(r.Host, ":"+(&url.URL{Host: r.Host}).Port())
	http.Redirect(w, r, "https://"+host+d.webPort()+r.URL.RequestURI(), http.StatusPermanentRedirect)
}

// webPort returns the port of web sites as URLs have it: empty for the default port.
func (d *Daemon) webPort() string {
	_, port, _ := net.SplitHostPort(d.listeners.web.Addr().String())
	if d.opts.Config.Web.TLS() && port == "443" || !d.opts.Config.Web.TLS() && port == "80" {
		return ""
	}
	return ":" + port
}

// WebURL returns the URL of a bucket's site, with BUCKET for its name. It is empty if no sites are served.
func (d *Daemon) WebURL() string {
	if d.listeners.web == nil {
		return ""
	}
	scheme, host := "http://", "BUCKET"
	if d.opts.Config.Web.TLS() {
		scheme = "https://"
	}
	if domains := d.opts.Config.Web.Domains; len(domains) > 0 {
		host += "." + strings.ToLower(domains[0])
	}
	return scheme + host + d.webPort() + "/"
}
