package daemon

import (
	"cmp"
	"net"
	"net/http"
	"strings"

	"granary/core/api/audit"
	"granary/core/api/console"
	"granary/core/service/nodeinfo"
	"granary/prod/internal/config"
)

// listenAdmin opens the TCP listener of the console and the admin API, at the first of its addresses that is free.
func (l *listeners) listenAdmin(c config.Config) (err error) {
	limiter := l.newAdminLimiter("admin")
	for _, addr := range adminAddresses(c) {
		l.admin, err = l.listenTCP("the admin API", "admin.listen", addr, c.Admin.TLSCert, c.Admin.TLSKey, http1,
			limiter)
		if err == nil {
			break
		}
	}
	return err
}

// adminAddresses returns the addresses to try for the admin listener, in order.
func adminAddresses(c config.Config) []string {
	const conventional, anyFree = "127.0.0.1:" + config.AdminPort, "127.0.0.1:0"
	_, s3Port, _ := net.SplitHostPort(c.S3.Listen)
	switch {
	case c.Admin.Listen == "":
		return nil
	case c.Admin.Listen != config.AdminAuto:
		return []string{c.Admin.Listen}
	case c.Admin.URL != "": // a reverse proxy needs a fixed port
		return []string{conventional}
	case s3Port == "3900" || s3Port == "443" || s3Port == "80":
		return []string{conventional, anyFree}
	}
	// The node probably shares its machine with another store, which may need the conventional port when it starts.
	return []string{anyFree}
}

// consoleURLs returns the origins at which browsers reach the console and S3. The console URL is empty if
// there is no TCP admin listener.
func (d *Daemon) consoleURLs() nodeinfo.ConsoleOrigins {
	c := d.opts.Config.Admin
	at := nodeinfo.ConsoleOrigins{
		S3:      normalizeOrigin(cmp.Or(c.S3URL, d.S3URL())),
		Members: normalizeOrigin(c.MembersURL),
	}
	if d.listeners.admin != nil {
		at.URL = normalizeOrigin(cmp.Or(c.URL, schemeOf(c.TLS())+dialAddress(d.listeners.admin.Addr())))
	}
	return at
}

// normalizeOrigin formats a URL as browsers do, without the default port. It replaces [::1] with localhost,
// because a content security policy cannot contain an IPv6 literal.
func normalizeOrigin(url string) string {
	return config.NormalizeOrigin(strings.Replace(url, "//[::1]", "//localhost", 1))
}

// s3Handler returns the S3 handler, which accepts the cross-origin requests of the console at each of its listeners.
func (d *Daemon) s3Handler() http.Handler {
	var h http.Handler = d.node.S3()
	at := d.consoleURLs()
	for _, origin := range []string{at.URL, at.Members} {
		if origin != "" {
			h = console.AllowOrigin(origin, h)
		}
	}
	return h
}

// recordAudit adds a request from any endpoint to the in-memory record of recent requests and, if it is
// enabled, to the audit log.
func (d *Daemon) recordAudit(e audit.Entry) {
	d.recent.Add(e)
	if d.audit != nil {
		d.audit.Write(e)
	}
}
