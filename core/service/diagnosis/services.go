package diagnosis

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// serviceNames has the services besides S3 in the order of their bits, as they are named to people and programs.
var serviceNames = []string{"websites", "K2V", "mail (IMAP)", "incoming mail (LMTP)", "outgoing mail", "backups",
	"the members' console"}

func nameServices(set membership.Services) (names []string) {
	for i, name := range serviceNames {
		if set&(membership.ServiceWebsites<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// ClusterStatus returns the status of the health monitor, in which the nodes that have made the latest backups have
// that among their services.
func (h *Service) ClusterStatus(ctx context.Context) membership.Status {
	c := h.Health.Status(ctx)
	destinations, _ := h.Backups.Destinations() // damaged metadata has its own warning
	for _, d := range destinations {
		for i, n := range c.Nodes {
			if len(d.Runs) > 0 && d.Runs[0].Node != "" && d.Runs[0].Node == n.Member.Name {
				c.Nodes[i].Member.Services |= membership.ServiceBackups
			}
		}
	}
	return c
}

// joinServices returns the services of the members that match, and have not left.
func joinServices(c membership.Status, match func(membership.NodeStatus) bool) (set membership.Services) {
	for _, n := range c.Nodes {
		if !n.Removed && !n.Lost && match(n) {
			set |= n.Member.Services
		}
	}
	return set
}

// listSoleServices names the services that no member other than n offers.
func listSoleServices(c membership.Status, n membership.NodeStatus) []string {
	if n.Member.Services&^membership.ServiceS3 == 0 { // as for most nodes of a large cluster
		return nil
	}
	others := joinServices(c, func(other membership.NodeStatus) bool { return other.ID != n.ID })
	return nameServices(n.Member.Services &^ others)
}

// listStoppedServices names the services that no node offers while some are stopped, although one does now.
func listStoppedServices(c membership.Status, stopping func(rt.NodeID) bool) []string {
	now := joinServices(c, func(n membership.NodeStatus) bool { return n.Connected })
	then := joinServices(c, func(n membership.NodeStatus) bool { return n.Connected && !stopping(n.ID) })
	return nameServices(now &^ then)
}

// describeServiceLoss returns the line of a plan about the services that end with a node, or "".
func describeServiceLoss(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("\nIt is the ONLY node for %s: set that up on another node, or it stops.",
		phrase.JoinNames(names))
}

// unservedWarnings returns a warning for each kind of stored data that no member serves.
func (h *Service) unservedWarnings(c membership.Status) (list health.Warnings) {
	isUnknown := func(n membership.NodeStatus) bool {
		return !n.Removed && !n.Lost && n.Member.Services&membership.ServiceS3 == 0
	}
	if c.Layout == nil || slices.ContainsFunc(c.Nodes, isUnknown) {
		return nil
	}
	scan, err := h.scanBuckets()
	if err != nil { // the warning about the policies reports it
		return nil
	}

	served := joinServices(c, func(membership.NodeStatus) bool { return true })
	for _, s := range []struct {
		service                   membership.Services
		data, setting, companions string
	}{
		{membership.ServiceWebsites, "websites", "web.listen", ""},
		{membership.ServiceK2V, "K2V items", "k2v.listen", ""},
		{membership.ServiceIMAP, "mail", "mail.imaps_listen", ", with mail.tls_cert and mail.tls_key,"},
	} {
		if scan.needed&^served&s.service != 0 {
			list.Add(health.Warning{
				Kind:    warning.NotServed,
				Subject: s.setting,
				Title:   "the cluster stores " + s.data + ", but no node has a listener for that",
				Cause:   "Each node has its own listeners, which no restore, import or replacement sets up.",
				Remedy: fmt.Sprintf("Set %s%s in the configuration of a node, and restart it.", s.setting,
					s.companions),
			})
		}
	}
	return list
}

// findNeededServices returns the services that clients need for the content of a bucket. Only a replica of the bucket
// knows of its K2V items.
func (h *Service) findNeededServices(b *bucket.Bucket) (needed membership.Services, err error) {
	if b.Owner == h.MailKey {
		return membership.ServiceIMAP, nil
	}
	if b.Website != nil {
		needed = membership.ServiceWebsites
	}
	err = h.Tables.Store.KV().View(func(r kv.Reader) error {
		if h.Tables.Store.LocalUsage(replica.NewReader(r, b.ID[:]), replica.K2VIndex, nil, nil).Count > 0 {
			needed |= membership.ServiceK2V
		}
		return nil
	})
	return needed, err
}
