package app

import (
	"net/netip"
	"net/url"
	"strings"
)

// IsLocalURL reports whether a URL names a loopback address or a host under localhost, so that it is useless to
// anyone on another machine.
func IsLocalURL(link string) bool {
	u, err := url.Parse(link)
	if err != nil {
		return false
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	return ip.IsLoopback() || strings.HasSuffix("."+strings.ToLower(u.Hostname()), ".localhost")
}
