package route

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// privateSuffixes end the host names that the public DNS does not resolve.
var privateSuffixes = []string{".localhost", ".local", ".localdomain", ".lan", ".home.arpa", ".internal", ".svc"}

// FindExposedHost returns the host of a destination that is reached by plain HTTP and may lie beyond a private network,
// and otherwise "". It judges a name by its form, because the nodes may resolve it differently, now or later.
func FindExposedHost(destination string) string {
	u, err := url.Parse(destination)
	if err != nil || !usesPlainHTTP(u) {
		return ""
	}

	host := strings.ToLower(u.Hostname())
	isPrivate := !strings.Contains(host, ".") ||
		slices.ContainsFunc(privateSuffixes, func(suffix string) bool { return strings.HasSuffix(host, suffix) })
	if a, err := netip.ParseAddr(host); err == nil {
		isPrivate = policy.IsLocalAddress(a)
	}
	if isPrivate {
		return ""
	}
	return host
}

// usesPlainHTTP also knows the options with which the URLs of ntfy and Matrix turn TLS off.
func usesPlainHTTP(u *url.URL) bool {
	if u.Scheme != "ntfy" && u.Scheme != "matrix" {
		return u.Scheme == "http"
	}
	options, _ := url.ParseQuery(strings.ToLower(u.RawQuery)) // the sender refuses a malformed query
	disablesTLS := slices.Contains([]string{"yes", "y", "true", "1"}, options.Get("disabletls"))
	return disablesTLS || options.Get("scheme") == "http"
}

// CheckTransport refuses a destination that FindExposedHost reports, unless the operator has set allowHTTP, or it is
// one of the destinations that the setting already has.
func CheckTransport(destination string, allowHTTP bool, stored ...string) error {
	host := FindExposedHost(destination)
	if host == "" || allowHTTP || slices.Contains(stored, destination) {
		return nil
	}
	return BadRequest("%s would be reached without TLS, and is not a private address, so others on the path could "+
		"read or change what is sent: use HTTPS, or add --allow-http (allow_http in the admin API)", host)
}
