package main

import (
	"cmp"
	"slices"
)

// tokensPerTB is the number of positions on the hash ring that a node gets for each TB of capacity.
const tokensPerTB = 16

// token is a position on the ring that a node owns.
type token struct {
	at uint64
	id int
}

// consistentHashRing is consistent hashing: nodes have random tokens in proportion to their capacity, and a key
// belongs to the next distinct nodes clockwise, in any zone.
//
// Source: D. Karger et al., "Consistent hashing and random trees", 1997; tokens as in G. DeCandia et al.,
// "Dynamo: Amazon's highly available key-value store", 2007.
func consistentHashRing(c cluster, _ int) placementTable {
	return buildRingTable(c, func(id int) int { return id })
}

// zoneAwareHashRing is the first zone-aware adaptation ("try 1"): the walk skips nodes in zones that it has already
// chosen. A node whose tokens precede the tokens of a small zone inherits the long gaps between them.
func zoneAwareHashRing(c cluster, _ int) placementTable {
	zones := c.zonesByID()
	return buildRingTable(c, func(id int) int { return zones[id] })
}

func buildRingTable(c cluster, domain func(id int) int) placementTable {
	var tokens []token
	for _, n := range c.nodes {
		for i := range max(1, (n.capacity*tokensPerTB+tb/2)/tb) {
			tokens = append(tokens, token{hash(forToken, c.salt, uint64(n.id), i), n.id})
		}
	}
	slices.SortFunc(tokens, func(a, b token) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.id, b.id))
	})
	owners := make([]int, len(tokens))
	for i, token := range tokens {
		owners[i] = token.id
	}
	t := make(placementTable, ringPoints)
	next, walked := 0, -1 // the first token at or after the point; the token that chosen belongs to
	var chosen replicaSet
	for p := range t {
		point := uint64(p) * (1 << 63 / (ringPoints / 2))
		for next < len(tokens) && tokens[next].at < point {
			next++
		}
		if next != walked {
			walked, chosen = next, pickDistinct(clockwiseFrom(owners, next%len(owners)), domain)
		}
		t[p] = chosen
	}
	return t
}
