package app

import (
	"cmp"
	"net/netip"
	"net/url"
	"strings"

	"granary/core/api/admin/statusapi"
)

// PublicS3URL returns the URL at which clients reach a node's S3 endpoint: admin.s3_url if it is set, as it must be
// behind a proxy or a published port, and otherwise the listener's own address.
func PublicS3URL(s statusapi.Status) string { return cmp.Or(s.Console.S3, s.S3.Endpoint) }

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
