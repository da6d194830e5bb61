package daemon

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"granary/prod/internal/config"
)

// strictTransportSecurity makes browsers use only HTTPS for a host name, for a year. It omits includeSubDomains,
// because other programs may serve those names.
const strictTransportSecurity = "max-age=31536000"

// hostForHSTS returns the host name of the members' listener, or "" if browsers must remain able to reach it by plain
// HTTP. HSTS applies to all ports of a name (RFC 6797, section 8.3), so it would lock them out of such an endpoint.
func hostForHSTS(c config.Config) string {
	members, err := url.Parse(c.Admin.MembersURL)
	if err != nil || members.Scheme != "https" {
		return ""
	}
	host := strings.ToLower(members.Hostname())
	isHost := func(name string) bool { return strings.EqualFold(name, host) }

	// Browsers ignore HSTS for an address, and all programs on a machine share localhost.
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" {
		return ""
	}
	for _, origin := range []string{c.Admin.URL, c.Admin.S3URL} {
		if u, err := url.Parse(origin); err == nil && u.Scheme == "http" && isHost(u.Hostname()) {
			return ""
		}
	}

	// S3 and the console answer under any name. No website has this one, but the mail server's pages may.
	plainS3 := c.S3.AllowHTTP && !c.S3.TLS() &&
		(isReachableRemotely(c.S3.Listen) || isReachableRemotely(c.K2V.Listen))
	plainConsole := c.Admin.AllowHTTP && !c.Admin.TLS() && isReachableRemotely(c.Admin.Listen)
	plainMailPages := c.S3.AllowHTTP && !c.Web.TLS() && isReachableRemotely(c.Web.Listen) &&
		slices.ContainsFunc(c.Mail.WebHosts(), isHost)
	if plainS3 || plainConsole || plainMailPages {
		return ""
	}
	return host
}

// isReachableRemotely reports whether a configured listen address accepts connections from other machines.
func isReachableRemotely(listen string) bool {
	return listen != "" && listen != config.AdminAuto && !config.IsLoopback(listen)
}

// withHSTS adds Strict-Transport-Security to the responses to HTTPS requests for the members' host name. Other names
// can reach the same listener, but nothing is known about their other ports.
func withHSTS(c config.Config, next http.Handler) http.Handler {
	host := hostForHSTS(c)
	if host == "" {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS != nil && strings.EqualFold((&url.URL{Host: r.Host}).Hostname(), host) {
			w.Header().Set("Strict-Transport-Security", strictTransportSecurity)
		}
		next.ServeHTTP(w, r)
	})
}
