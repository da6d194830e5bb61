package inbound

import (
	"crypto/tls"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// TrustedProxies are the networks of trusted proxies.
type TrustedProxies []netip.Prefix

func (p TrustedProxies) isTrusted(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(a) })
}

// IsLocalOrTrusted reports whether a request's connection comes from this machine or from a trusted proxy.
func (p TrustedProxies) IsLocalOrTrusted(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return true // a Unix socket has no IP address
	}
	return from.Addr().Unmap().IsLoopback() || p.isTrusted(from.Addr())
}

// ApplyForwardedHeaders sets r.RemoteAddr and r.TLS to describe the original client if the request comes from a trusted
// proxy. The client is the last address in X-Forwarded-For that is not a trusted proxy, or the first address
// if all are. It used TLS if X-Forwarded-Proto is https. Other requests are not modified. The client gets the port 0,
// by which policies tell it from a proxy that is not trusted.
func (p TrustedProxies) ApplyForwardedHeaders(r *http.Request) {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return
	}
	if !p.isTrusted(from.Addr()) {
		return
	}
	hops, scheme := r.Header.Values("X-Forwarded-For"), r.Header.Values("X-Forwarded-Proto")
	if len(hops) == 0 && len(scheme) == 0 {
		return
	}
	if client := p.forwardedClient(strings.Join(hops, ",")); client.IsValid() {
		r.RemoteAddr = netip.AddrPortFrom(client, 0).String()
	}
	switch secure := len(scheme) == 1 && strings.EqualFold(scheme[0], "https"); {
	case !secure:
		r.TLS = nil
	case r.TLS == nil:
		r.TLS = &tls.ConnectionState{}
	}
}

// forwardedClient returns the last address in an X-Forwarded-For list that is not a trusted proxy, or the
// first address if all are. The search stops at a malformed entry.
func (p TrustedProxies) forwardedClient(hops string) (client netip.Addr) {
	for hops != "" {
		at := strings.LastIndexByte(hops, ',')
		last := hops[at+1:]
		hops = hops[:max(at, 0)]
		hop, err := parseHop(strings.TrimSpace(last))
		if err != nil {
			return client
		}
		client = hop
		if !p.isTrusted(client) {
			return client
		}
	}
	return client
}

// parseHop parses an IP address with an optional port.
func parseHop(s string) (netip.Addr, error) {
	if ap, err := netip.ParseAddrPort(s); err == nil {
		return ap.Addr().Unmap(), nil
	}
	a, err := netip.ParseAddr(strings.Trim(s, "[]"))
	return a.Unmap(), err
}
