package policy

import (
	"net/http"
	"net/netip"
	"slices"
	"time"
)

// ProxyHeaders lists the headers by which IsFromProxy recognizes a proxy.
var ProxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Proto", "X-Real-Ip"}

// IsFromProxy reports whether r.RemoteAddr is a proxy in a local network, and says nothing about the client. The port 0
// marks the address of a client that a trusted proxy has reported. A proxy with a public address counts as the client,
// because policies name those of offices and content delivery networks on purpose.
func IsFromProxy(r *http.Request) bool {
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	isSent := func(name string) bool { return len(r.Header[name]) > 0 }
	return from.Port() != 0 && IsLocalAddress(from.Addr()) && slices.ContainsFunc(ProxyHeaders, isSent)
}

// sharedAddresses is the range of RFC 6598, which VPNs such as Tailscale use.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

// IsLocalAddress reports whether an address belongs to this machine or to a private network.
func IsLocalAddress(a netip.Addr) bool {
	a = a.Unmap()
	return a.IsLoopback() || a.IsPrivate() || a.IsLinkLocalUnicast() || sharedAddresses.Contains(a)
}

// isConditionMet evaluates one of the statement's conditions. A proxy's client may be outside any network that has the
// proxy. The proxy's own address still counts against the request, so a client gains nothing by posing as one.
func (s *statement) isConditionMet(c *condition, r *Request) bool {
	if r.PeerIsProxy && c.op != nil && c.op.typ == addressType && c.op.negated == s.deny {
		return s.deny
	}
	return c.evaluate(r)
}

// DescribeConnection returns a Request with the properties that an HTTP request has whatever its action and sender.
func DescribeConnection(r *http.Request, now time.Time) Request {
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	return Request{
		Peer:        from.Addr().Unmap().WithZone(""),
		TLS:         r.TLS != nil,
		Time:        now,
		Header:      r.Header,
		PeerIsProxy: IsFromProxy(r),
	}
}
