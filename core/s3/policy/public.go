package policy

import (
	"cmp"
	"net/netip"
	"slices"
)

// The prefix lengths of the largest IPv4 and IPv6 networks to which a policy may grant access without being
// public.
const (
	nonPublicBitsIPv4 = 8
	nonPublicBitsIPv6 = 32
)

// privateNetworks are not routed on the Internet, so access from them does not make a policy public.
var privateNetworks = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"),
	netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"),
	netip.MustParsePrefix("192.168.0.0/16"), netip.MustParsePrefix("fc00::/7"),
}

// IsPublic reports whether the policy grants public access: its Allow statements for the principal "*"
// together admit more Internet addresses than an IPv4 /8 or an IPv6 /32.
//
// Source: "The meaning of public" in the S3 user guide, which, unlike this function, evaluates each network
// separately.
func (p *Policy) IsPublic() bool {
	if p == nil {
		return false
	}
	var networks []netip.Prefix
	for i := range p.statements {
		networks = append(networks, p.statements[i].publicSourceNetworks()...)
	}
	return exceedsPublicThreshold(networks)
}

// AllowsStrangers reports whether a statement allows the principal "*" anything, if only from a private network.
func (p *Policy) AllowsStrangers() bool {
	return p != nil && slices.ContainsFunc(p.statements, func(s statement) bool { return s.allowsStrangers() })
}

func (s *statement) allowsStrangers() bool { return !s.deny && s.principals.everyone }

// publicSourceNetworks returns the Internet networks from which the statement allows requests by any principal.
func (s *statement) publicSourceNetworks() (networks []netip.Prefix) {
	if !s.allowsStrangers() {
		return nil
	}
	i := slices.IndexFunc(s.conditions, func(c condition) bool {
		return c.op != nil && c.op.name == "IpAddress" && !c.ifExists
	})
	if i < 0 {
		return []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0)}
	}
	for _, value := range s.conditions[i].values {
		n, _ := parseNetwork(value) // Parse has validated it
		if !slices.ContainsFunc(privateNetworks, func(p netip.Prefix) bool { return containsNetwork(p, n) }) {
			networks = append(networks, n.Masked())
		}
	}
	return networks
}

// containsNetwork reports whether every address of inner is in outer.
func containsNetwork(outer, inner netip.Prefix) bool {
	return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
}

// exceedsPublicThreshold reports whether the union of the masked networks exceeds the size at which a policy
// becomes public, in either address family. It sorts its argument. An IPv6 network counts as at least a /56.
func exceedsPublicThreshold(networks []netip.Prefix) bool {
	const unitBits = 24 // a network at the limit has 1<<unitBits units
	slices.SortFunc(networks, func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})

	var units4, units6 int
	var counted netip.Prefix
	for _, n := range networks {
		if containsNetwork(counted, n) {
			continue
		}
		counted = n
		units, bits := &units4, n.Bits()-nonPublicBitsIPv4
		if n.Addr().Is6() {
			units, bits = &units6, n.Bits()-nonPublicBitsIPv6
		}
		if bits < 0 {
			return true
		}
		*units += 1 << max(0, unitBits-bits)
		if *units > 1<<unitBits {
			return true
		}
	}
	return false
}
