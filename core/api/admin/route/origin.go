package route

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
)

// checkOrigin refuses a request that a browser sends for a page other than the console. It applies to the operations
// that need no token. They are limited by address, so any page could otherwise use up its visitor's attempts to sign
// in. All other operations need the Authorization header, which other pages cannot send.
//
// Images and navigations use GET, which is always allowed, so no such operation may count toward a limit.
func (a *Authenticator) checkOrigin(r *http.Request) error {
	origin := r.Header.Get("Origin")
	if origin != "" && slices.Contains(a.Origins, origin) {
		return nil
	}
	if new(http.CrossOriginProtection).Check(r) == nil && !canBeRebound(origin) {
		return nil
	}
	return Forbidden("signing in is possible only from the console's own pages",
		"open the console at its configured address, which the operator sets with admin.console_url "+
			"or admin.members_url")
}

// canBeRebound reports whether an origin could belong to a stranger who has pointed its host name at this node (DNS
// rebinding). The browser then treats the stranger's page as the node's own. With HTTPS, the certificate prevents it.
func canBeRebound(origin string) bool {
	u, err := url.Parse(origin)
	if err != nil {
		return false
	}
	if u.Scheme != "http" || IsLoopbackHost(u.Host) {
		return false
	}
	_, err = netip.ParseAddr(u.Hostname())
	return err != nil
}
