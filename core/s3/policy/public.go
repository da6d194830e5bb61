package policy

import (
	"cmp"
	"net/netip"
	"slices"
)

// Prefix lengths, in bits, of the largest network to which a policy may give access without being public.
const (
	confined4 = 8
	confined6 = 32
)

// privateNetworks are not routed on the Internet, so they do not count towards that limit.
var privateNetworks = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"),
	netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"),
	netip.MustParsePrefix("192.168.0.0/16"), netip.MustParsePrefix("fc00::/7"),
}

// Public reports whether the policy gives access to everybody: its Allow statements for "*" together admit
// more Internet addresses than a /8 of IPv4 or a /32 of IPv6 has.
//
// Source: "The meaning of public" in the S3 user guide, which judges each network by itself.
func (p *Policy) Public() bool {
	if p == nil {
		return false
	}
	var networks []netip.Prefix
	for i := range p.statements {
		networks = append(networks, p.statements[i].openNetworks()...)
	}
	return exceedsConfinement(networks)
}

// openNetworks returns the Internet networks from which the statement allows requests of everybody.
func (s *statement) openNetworks() (networks []netip.Prefix) {
	if s.deny || !s.principals.everyone {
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

// exceedsConfinement reports whether the union of masked networks is larger than the limit of either address
// family. It sorts its argument. An IPv6 network counts as at least a /56.
func exceedsConfinement(networks []netip.Prefix) bool {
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
		units, bits := &units4, n.Bits()-confined4
		if n.Addr().Is6() {
			units, bits = &units6, n.Bits()-confined6
		}
		if bits < 0 {
			return true
		}
		if *units += 1 << max(0, unitBits-bits); *units > 1<<unitBits {
			return true
		}
	}
	return false
}
