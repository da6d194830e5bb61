package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/warning"
)

// linksBySuspect assigns each failing link to the more likely source of the fault: the end that fails with more peers
// or, failing that, the one that more peers report. A fault of one node then causes one warning.
func linksBySuspect(c membership.Status) map[rt.NodeID][]membership.FailingLink {
	peers := map[rt.NodeID]int{}
	reports := map[rt.NodeID]int{}
	seen := map[[2]rt.NodeID]bool{}
	for _, l := range c.FailingLinks {
		reports[l.To]++
		seen[[2]rt.NodeID{l.From, l.To}] = true
		if !seen[[2]rt.NodeID{l.To, l.From}] {
			peers[l.From]++
			peers[l.To]++
		}
	}

	links := map[rt.NodeID][]membership.FailingLink{}
	for _, l := range c.FailingLinks {
		suspect := l.To
		if cmp.Or(peers[l.From]-peers[l.To], reports[l.From]-reports[l.To], l.From.Compare(l.To)) > 0 {
			suspect = l.From
		}
		links[suspect] = append(links[suspect], l)
	}
	return links
}

// hasFailingLink reports whether links has one between a and b.
func hasFailingLink(links []membership.FailingLink, a, b rt.NodeID) bool {
	return slices.ContainsFunc(links, func(l membership.FailingLink) bool { return l.Connects(a, b) })
}

// hasFailingTransfers reports whether transfers between a node and any of its peers keep failing.
func hasFailingTransfers(c membership.Status, id rt.NodeID) bool {
	return slices.ContainsFunc(c.FailingLinks, func(l membership.FailingLink) bool {
		return !l.OnlySync && (l.From == id || l.To == id)
	})
}

// failingLinkWarnings returns a warning for each node with which transfers or anti-entropy keep failing.
func failingLinkWarnings(c membership.Status) (list health.Warnings) {
	bySuspect := linksBySuspect(c)
	for _, n := range c.Nodes {
		links := bySuspect[n.ID]
		if len(links) == 0 {
			continue
		}
		peers := phrase.JoinNames(members.NamesWhere(c, func(peer membership.NodeStatus) bool {
			return hasFailingLink(links, n.ID, peer.ID)
		}))

		// Failing transfers also explain failing anti-entropy.
		onlySync := !slices.ContainsFunc(links, func(l membership.FailingLink) bool { return !l.OnlySync })
		evidence := ""
		for _, l := range links {
			if l.OnlySync == onlySync && l.Error != "" {
				evidence = fmt.Sprintf(" The last error at %s was %q.", members.Namer(c)(l.From), l.Error)
				break
			}
		}

		w := health.Warning{Kind: warning.TransfersFailing, Subject: n.ID.String()}
		failure := "transfers with " + peers + " keep failing"
		w.Cause = "The network between them probably drops large packets, blocks new connections or is overloaded."
		w.Remedy = "Check the MTU of any VPN or PPPoE link, and the firewalls."
		if onlySync {
			w.Kind, failure = warning.AntiEntropyFailing, "anti-entropy with "+peers+" keeps failing"
			w.Cause = "The nodes cannot compare their metadata, so missed writes are not repaired. A metadata disk " +
				"may be failing, or the network may be unreliable."
			w.Remedy = "Check the logs of these nodes."
		}
		w.Title = fmt.Sprintf("node %s is online, but its %s", members.DisplayName(n), failure)
		w.Cause += evidence
		list.Add(w)
	}
	return list
}

// failingLinkPrecondition returns the condition to wait for if failing links make a stop unsafe.
func failingLinkPrecondition(c membership.Status) string {
	bySuspect := linksBySuspect(c)
	names := members.NamesWhere(c, func(n membership.NodeStatus) bool { return len(bySuspect[n.ID]) > 0 })
	return phrase.JoinNames(names) + " can exchange data with all other nodes again"
}
