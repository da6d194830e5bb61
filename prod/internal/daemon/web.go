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
	"granary/prod/internal/config"
	"granary/prod/internal/network/acme"
	"granary/prod/internal/network/inbound"
)

// webListener names the website listeners in error messages and certificate lookups.
const webListener = "websites"

// reservedHosts returns the operator's host names, under which tenants must not serve websites.
func reservedHosts(c config.Config) []string {
	hosts := slices.Concat([]string{"localhost", c.Peers.Advertise}, c.Mail.WebHosts(), c.Web.ReservedHosts)
	for _, domain := range c.S3.Domains {
		hosts = append(hosts, domain, "*."+domain)
	}
	for _, origin := range []string{c.Admin.URL, c.Admin.S3URL, c.Admin.MembersURL} {
		if u, err := url.Parse(origin); err == nil {
			hosts = append(hosts, u.Host)
		}
	}
	return hosts
}

// listenWeb opens the website listeners.
func (l *listeners) listenWeb(c config.Config) (err error) {
	w := c.Web
	if w.Listen == "" {
		return nil
	}
	limiter := l.newConnLimiter("web", c.S3.MaxConnections)
	l.web, err = l.listenTCP(webListener, "web.listen", w.Listen, w.TLSCert, w.TLSKey,
		[]string{"h2", "http/1.1"}, limiter)
	if err == nil && w.HTTPListen != "" {
		l.http, err = l.listenTCP(webListener, "web.http_listen", w.HTTPListen, "", "", nil, limiter)
	}
	return err
}

// serveWeb starts the HTTP servers for websites.
func (d *Daemon) serveWeb() {
	if d.listeners.web == nil {
		return
	}
	streams := limit.NewSemaphore(d.env, int64(d.opts.Config.S3.MaxConnections))
	s := d.newHTTPServer("web", limitHTTP2Streams(d.withMailPages(d.node.WebsiteHandler()), streams),
		d.opts.Config.S3)
	s.Protocols.SetHTTP2(true)

	// Go's defaults let each connection buffer 2 MiB, but website requests have no body.
	s.HTTP2 = &http.HTTP2Config{
		MaxConcurrentStreams:          100,
		MaxReadFrameSize:              16 << 10,
		MaxReceiveBufferPerConnection: 64 << 10,
		WriteByteTimeout:              d.opts.Config.S3.StallTimeout,
	}
	d.startHTTPServer(d.listeners.web, s)
	if d.listeners.http != nil {
		var h http.Handler = http.HandlerFunc(d.redirectToHTTPS)
		if d.acme != nil {
			h = d.acme.ChallengeHandler(h)
		}
		limits := d.opts.Config.S3
		limits.AllowHTTP = true
		d.startHTTPServer(d.listeners.http, d.newHTTPServer("web", h, limits))
	}
}

// http2ConnsMax is the number of connections per address above which new ones are limited to HTTP/1.1. An
// HTTP/2 connection can use several times as much memory, and a browser needs only one per website.
const http2ConnsMax = 32

// limitHTTP2ConnsPerAddress configures TLS not to offer HTTP/2 to an address with more than http2ConnsMax connections.
func limitHTTP2ConnsPerAddress(conf *tls.Config) {
	without := conf.Clone()
	without.NextProtos = slices.DeleteFunc(slices.Clone(conf.NextProtos),
		func(p string) bool { return p == "h2" })
	conf.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		if inbound.CountConnsFromSameAddress(h.Conn) > http2ConnsMax {
			return without, nil
		}
		return nil, nil
	}
}

// limitHTTP2Streams makes each HTTP/2 request acquire a slot, since one connection can carry many requests. If no
// slot is free, the stream is reset, because writing an error response could block on a client that does not
// read.
func limitHTTP2Streams(next http.Handler, slots *limit.Semaphore) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			client := limit.ClientFrom(limit.ContextForRequest(r))
			if !slots.TryAcquireShare(client, 1) {
				panic(http.ErrAbortHandler)
			}
			defer slots.Release(client, 1)
		}
		next.ServeHTTP(w, r)
	})
}

// acmeTimeout is how long a handshake may wait for the first certificate of a host name.
const acmeTimeout = 2 * time.Minute

// openACME sets up automatic certificates for the listeners that use ACME.
func (d *Daemon) openACME() (err error) {
	c := d.opts.Config
	tlsListener, plain := d.listeners.web, d.listeners.http
	if c.Web.TLSCert != config.ACME {
		tlsListener = nil
	}
	if tlsListener == nil && c.S3.TLSCert == config.ACME {
		tlsListener = d.listeners.s3
	}
	if tlsListener == nil && c.Admin.TLSCert == config.ACME {
		tlsListener = d.listeners.admin
	}
	if tlsListener == nil {
		return nil
	}

	addr := tlsListener.Addr().(*net.TCPAddr)
	o := acme.Options{
		Env:            d.env,
		Directory:      c.ACME.Directory,
		Email:          c.ACME.Email,
		Root:           c.ACME.CAFile,
		Files:          d.node.Buckets().Cluster(),
		Allow:          d.findHostOwner,
		Log:            d.log.LineWriter("certificates"),
		TLSPort:        addr.Port,
		MaxTenantNames: c.ACME.MaxTenantNames,
	}
	if !addr.IP.IsUnspecified() {
		o.Host = addr.IP.String()
	}
	if plain != nil {
		o.HTTPPort = plain.Addr().(*net.TCPAddr).Port
	}
	if d.acme, err = acme.New(o); err != nil {
		return err
	}

	d.listeners.acmeManager.Store(d.acme)
	d.listeners.acme = func(listener string, h *tls.ClientHelloInfo) (*tls.Certificate, error) {
		h.Conn.SetDeadline(time.Now().Add(acmeTimeout))
		// Serving a certificate for a bucket's S3 host name would reveal to website visitors that the bucket
		// exists.
		if listener == webListener && !acme.IsChallenge(h) && !d.isMailWebHost(h.ServerName) {
			if _, err := d.node.WebsiteHandler().BucketForHost(h.Context(), h.ServerName); errors.Is(err,
				web.ErrNoWebsite) {
				return nil, err
			}
		}
		return d.acme.GetCertificate(h)
	}
	return nil
}

// consoleACMEHosts returns the host names in the public URLs of those listeners of the console that use ACME.
func consoleACMEHosts(c config.Config) (hosts []string) {
	for _, l := range []struct{ cert, origin string }{
		{c.S3.TLSCert, c.Admin.S3URL}, {c.S3.TLSCert, c.Admin.MembersURL}, {c.Admin.TLSCert, c.Admin.URL},
	} {
		if u, err := url.Parse(l.origin); err == nil && l.cert == config.ACME {
			hosts = append(hosts, u.Hostname())
		}
	}
	return hosts
}

// findHostOwner returns the owner of the bucket that a website or virtual-hosted S3 host name refers to. It
// returns "" for the S3 endpoint itself, the console and the mail server, and an error for a host that is not served.
func (d *Daemon) findHostOwner(ctx context.Context, host string) (string, error) {
	c := d.opts.Config
	isHost := func(name string) bool { return name != "" && strings.EqualFold(host, name) }
	if slices.ContainsFunc(slices.Concat(c.Mail.WebHosts(), c.S3.Domains, consoleACMEHosts(c)), isHost) {
		return "", nil
	}
	b, err := d.node.WebsiteHandler().BucketForHost(ctx, host)
	for _, domain := range c.S3.Domains {
		name, ok := strings.CutSuffix(strings.ToLower(host), "."+strings.ToLower(domain))
		if ok && errors.Is(err, web.ErrNoWebsite) {
			b, err = d.node.Buckets().ResolveLocal(ctx, name)
		}
	}
	return string(b.Owner), err
}

// redirectToHTTPS redirects a plain HTTP request to the same URL over HTTPS.
func (d *Daemon) redirectToHTTPS(w http.ResponseWriter, r *http.Request) {
	host := strings.TrimSuffix(r.Host, ":"+(&url.URL{Host: r.Host}).Port())
	http.Redirect(w, r, "https://"+host+d.webPortSuffix()+r.URL.RequestURI(), http.StatusPermanentRedirect)
}

// webPortSuffix returns the ":port" part of website URLs, or "" for the scheme's default port.
func (d *Daemon) webPortSuffix() string {
	_, port, _ := net.SplitHostPort(d.listeners.web.Addr().String())
	if (d.opts.Config.Web.TLS() && port == "443") || (!d.opts.Config.Web.TLS() && port == "80") {
		return ""
	}
	return ":" + port
}

// WebURL returns the URL of a bucket's website, with the placeholder BUCKET for the bucket name. It returns
// "" if website hosting is disabled.
func (d *Daemon) WebURL() string {
	if d.listeners.web == nil {
		return ""
	}
	host := "BUCKET"
	isOnLoopback := config.IsLoopback(dialAddress(d.listeners.web.Addr()))
	for _, domain := range d.opts.Config.Web.Domains {
		domain = "." + strings.ToLower(domain)
		if isOnLoopback || !strings.HasSuffix(domain, ".localhost") {
			host += domain
			break
		}
	}
	return schemeOf(d.opts.Config.Web.TLS()) + host + d.webPortSuffix() + "/"
}
