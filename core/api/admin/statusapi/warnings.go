package statusapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/internal/members"
	"granary/core/api/admin/internal/phrase"
	"granary/core/api/admin/nodeinfo"
	"granary/core/cluster/membership"
	"granary/core/service/health"
)

// collectWarnings returns the warnings of a status whose nodes, space and integrity have been filled in. After an
// error, the list is incomplete.
func (h *Handler) collectWarnings(ctx context.Context, f nodeinfo.Process, c membership.Status,
	s *Status) (health.Warnings, error) {
	local, err := h.localWarnings(f, c)
	getSurvey := func() (health.ClusterSurvey, error) { return h.Health.Survey(ctx) }
	noBackup := h.missingBackupWarnings(f, c, getSurvey) // first, while the survey of the status is still cached
	list := slices.Concat(local, h.rollbackWarnings(ctx, c), layoutWarnings(f, c), h.peerWarnings(c, getSurvey),
		DuplicateNameWarnings(s.Nodes), h.Delays.DelayedRequestWarnings(), h.lagWarnings(ctx), h.tokenWarnings(),
		peerCorruptionWarnings(s.Nodes), h.policyWarnings(), h.conditionWarnings(), h.Alerts.Warnings())
	if s.Space != nil {
		list = slices.Concat(list, spaceWarnings(c, s.Space.Nodes), h.handoverWarnings(ctx, c),
			incompleteReplicaWarnings(c, getSurvey), s.Integrity.unreadableWarnings())
		list = h.appendPeerFaults(ctx, list, c)
	}
	list = append(list, h.reclaimWarnings(f, c)...)
	list = slices.Concat(list, noBackup, h.backupWarnings(), h.restoredReplicationWarnings())
	return append(health.Warnings{}, list...), err
}

// localWarnings returns the warnings that only this node can observe. It sends no messages.
func (h *Handler) localWarnings(f nodeinfo.Process, c membership.Status) (health.Warnings, error) {
	list := append(processWarnings(f, c), h.corruptionWarnings(f, c)...)
	list.AddIf(hasCurrentLayout(f, c) && max(c.ClockOffset, -c.ClockOffset) > membership.ClockWarn, "clock-offset", "",
		"the clock of this node is off by %v from its peers: synchronize it, for example with NTP",
		c.ClockOffset.Round(time.Millisecond))
	list = append(list, bugWarnings("this node", h.Env.PanicCount(), h.Env.AssertionFailures())...)
	list = append(list, dateWarnings(c.Date)...)
	list = append(list, guessingWarnings(h.Passwords.RecentFailures())...)
	lost, err := h.lossWarnings(c)
	list = slices.Concat(list, lost, h.scrubWarnings(), drainWarnings(h.Blocks.Drains()), h.garbageWarnings(f, c),
		recoveryWarnings(h.Buckets.Recoveries()), certificateWarnings(f.Certificates, h.Env.Wall()))
	return list.ObservedBy(h.Env.Self().String()), err
}

// processWarnings returns warnings about the settings and disks of this node's process.
func processWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	list.AddIf(!f.MetadataFsync, "fsync-off", "metadata", "metadata.fsync is off: acknowledged writes, or all "+
		"metadata of this node, may be lost when power fails; turn it on and restart the node")
	list.AddIf(!f.BlocksFsync, "fsync-off", "data",
		"data.fsync is off: acknowledged objects may be lost when power fails; turn it on and restart the node")
	const plain = "%s is served to other machines without TLS (port %s): data and client identities are " +
		"visible in transit; set s3.tls_cert and s3.tls_key, or replace s3.allow_http with s3.trusted_proxies"
	list.AddIf(f.K2VPlain, "plain-http", "k2v", plain, "K2V", portOf(f.K2VListen))
	list.AddIf(f.S3Plain, "plain-http", "s3", plain, "S3", portOf(f.S3Listen))
	return slices.Concat(list, diskWarnings(f, c), f.Warnings)
}

// portOf returns the port of a listener. The host would mislead, because a wildcard address is reported as loopback.
func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

// bugWarnings returns the warnings about a node's recovered panics and failed assertions.
func bugWarnings(node string, panics, assertions int64) (list health.Warnings) {
	list.AddIf(panics > 0, "panic", "", "%s has recovered from internal errors (panics: %d), which are bugs in "+
		"granary: please report the lines with \"panic\" in its log; restarting the node clears this warning",
		node, panics)
	list.AddIf(assertions > 0, "assertion", "", "internal consistency checks have failed on %s (failures: %d), which "+
		"indicates a bug in granary: please report the lines with \"invariant violated\" in its log; restarting the "+
		"node clears this warning", node, assertions)
	return list
}

// hasCurrentLayout reports whether the node belongs to a cluster with a layout. A removed node's view of the
// cluster is stale.
func hasCurrentLayout(f nodeinfo.Process, c membership.Status) bool {
	return !f.Dev && c.Layout != nil && !c.Removed
}

// layoutWarnings returns warnings about the members of the cluster, their connections and their replicas.
func layoutWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	if !hasCurrentLayout(f, c) {
		return nil
	}
	single, upgrade := singleReplicaWarning(c), upgradeWarning(c)
	list.AddIf(single != "", "single-replica", "", "%s", single)
	list.AddIf(upgrade != "", "upgrade-unfinished", "", "%s", upgrade)

	encrypted := slices.ContainsFunc(c.Nodes, func(n membership.NodeStatus) bool {
		return n.Member.Encrypted && !n.Removed && !n.Lost && (n.Capacity > 0 || n.Partitions > 0)
	})
	zones, starting := map[string]bool{}, len(connectingNodes(f, c)) > 0
	for _, n := range c.Nodes {
		list.AddIf(n.KeyShared && !n.Removed, "node-key-shared", n.ID.String(), "several machines seem to be running "+
			"as node %s, whose store keeps being replaced: look for a cloned or restored machine with the same "+
			"node.key, and stop it; to use it as another node, let it join with an empty data directory",
			members.DisplayName(n))
		if n.Partitions == 0 {
			continue
		}
		zones[string(n.Zone)] = true
		list.AddIf(encrypted && !n.Member.Encrypted && !n.Lost, "node-unencrypted", n.ID.String(), "node %s stores "+
			"data without encryption while other nodes encrypt it, so requests for server-side encryption are "+
			"rejected", members.DisplayName(n))
		list.AddIf(!starting && !n.Connected && !n.Lost, "node-offline", n.ID.String(), "node %s (zone %s) is "+
			"offline: bring it back online; %sif it is permanently lost, %s%s", members.DisplayName(n), n.Zone,
			newAddressRemedy(c, n), replacementRemedy(c, n), offlineReason(n))
	}
	if !starting {
		list = slices.Concat(list, connectionWarnings(f, c), failingLinkWarnings(c), underReplicationWarnings(c))
		list.AddIf(c.Undecided != "", "no-quorum", "", "buckets, access keys and the layout cannot be changed "+
			"until nodes are back online: %s", c.Undecided)
	}

	list.AddIf(c.Layout.Params.Replicas > 1 && len(zones) == 1, "single-zone", "",
		"all nodes are in one zone: losing that zone loses all data; add nodes in other zones")
	// with new nodes waiting for the switch to three replicas, applying the staged roles would only spread
	// the single replica
	joined := c.Growth != nil && c.Growth.Missing < 2
	list.AddIf(!joined && (len(c.Pending) > 0 || c.PendingParams), "layout-staged", "",
		"layout changes are staged but not applied: see granary layout plan")
	return list
}

// peerWarnings returns warnings about the panics and the full or failed disks that connected peers report.
func (h *Handler) peerWarnings(c membership.Status, getSurvey surveyFunc) (list health.Warnings) {
	for _, n := range c.Nodes {
		if n.ID == h.Env.Self() || !n.Connected {
			continue
		}
		reported := bugWarnings("node "+members.DisplayName(n), n.Panics, n.AssertionFailures)
		remedy := "delete data, or add disks or nodes, as granary usage advises"
		if n.Partitions == 0 {
			remedy = "it has no partitions, so wait until their data has left it, or remove other files from its disks"
		}
		reported.AddIf(n.Disks&membership.DisksFull != 0, "disk-full", "", "a disk of node %s is full, so the node "+
			"rejects new data: %s", members.DisplayName(n), remedy)
		reported = append(reported, peerDiskWarnings(n, getSurvey)...)
		reported.AddIf(n.Disks&membership.MetadataSlow != 0, "metadata-disk-slow", "", "the metadata disk of node %s "+
			"cannot keep up with the writes: run granary status on that node for advice", members.DisplayName(n))
		list = append(list, reported.ObservedBy(n.ID.String())...)
	}
	return list
}

// underReplicationWarnings returns warnings about partitions with at most one complete replica, and about nodes
// that are lost or still syncing.
func underReplicationWarnings(c membership.Status) (list health.Warnings) {
	total := 0
	for _, n := range c.Copies {
		total += n
	}

	for copies, n := range c.Copies {
		if n == 0 || copies >= min(2, c.Layout.Params.Replicas) {
			continue
		}
		kind, have := "partitions-unavailable", "no replica"
		if copies == 1 {
			kind, have = "partitions-at-risk", "only one replica"
		}
		list.Add(kind, "", "%d of %d partitions have %s that is complete and reachable: %s", n, total, have,
			underReplicationRemedy(c))
	}

	for _, n := range c.Nodes {
		list.AddIf(n.Lost && !n.Removed, "node-lost", n.ID.String(),
			"node %s is marked lost: remove it with granary node remove %s once no layout uses it",
			members.DisplayName(n), n.ID.Short())
		list.AddIf(c.Change == nil && n.Partitions > 0 && !n.Lost && n.Synced < c.Layout.Number, "node-syncing",
			n.ID.String(), "node %s is still syncing and does not serve as a replica until it has finished: see "+
				"granary job list on that node", members.DisplayName(n))
	}
	return list
}

// lossCaveat follows the advice to accept a loss, whose --yes skips the warning of the command itself.
const lossCaveat = "; recent writes, deletions and revocations may then be undone"

// underReplicationRemedy returns advice on how to restore missing replicas.
func underReplicationRemedy(c membership.Status) string {
	down := func(n membership.NodeStatus) bool { return n.Partitions > 0 && !n.Connected && !n.Lost }
	markedLost := func(n membership.NodeStatus) bool { return n.Partitions > 0 && n.Lost }
	switch {
	case c.Undecided != "": // without a quorum no new layout can replace them
		return "bring the offline nodes back online; if that is impossible, granary node accept-loss NODE --yes " +
			"lets the cluster continue without a node and the data that only it held" + lossCaveat
	case slices.ContainsFunc(c.Nodes, down):
		return "bring the offline nodes back online; to replace a permanently lost node, add a new one, then " +
			"run granary layout remove NODE and granary layout apply"
	case c.Change == nil && slices.ContainsFunc(c.Nodes, markedLost):
		return "add replacements for the nodes that are marked lost, then run granary layout apply"
	}
	if c.Deadlocked {
		return "they stay unavailable until the replicas have been merged"
	}
	return "the syncing nodes are creating more replicas: see granary job list on those nodes" + stalledSyncRemedy(c)
}

// stalledSyncRemedy returns advice on the offline members, if there are any. A syncing node may need one that has no
// partitions: as a replica of the previous layout, or because it may know a newer layout than a restored store.
func stalledSyncRemedy(c membership.Status) string {
	var offline []string
	for _, n := range c.Nodes {
		if !n.Connected && !n.Lost {
			offline = append(offline, members.DisplayName(n))
		}
	}
	if len(offline) == 0 {
		return ""
	}
	return fmt.Sprintf("; if they make no progress, bring %s back online; if that is impossible, granary node "+
		"accept-loss NODE --yes lets them finish without a node and the data that only it held",
		phrase.JoinNames(offline)) + lossCaveat
}

// newAddressRemedy returns the advice for an offline node that may only have moved. A node with a quorum needs none,
// because it learns of new addresses from the others.
func newAddressRemedy(c membership.Status, n membership.NodeStatus) string {
	if c.Undecided == "" {
		return ""
	}
	return fmt.Sprintf("if it is running but no longer at %s, run granary node connect %s ADDRESS; ", n.Member.Addr,
		n.ID.Short())
}

// replacementRemedy returns advice on how to replace a node that will not come back. The commands use its ID,
// because the replacement may have taken its name by the time they are run.
func replacementRemedy(c membership.Status, n membership.NodeStatus) string {
	if c.Undecided != "" { // without a quorum no new layout can replace it
		return fmt.Sprintf("granary node accept-loss %s --yes lets the cluster continue without it and the "+
			"data that only it held", n.ID.Short()) + lossCaveat
	}
	remedy := fmt.Sprintf("add a new node with granary node invite, then run granary layout remove %s and granary "+
		"layout apply", n.ID.Short())
	if c.Change != nil { // the migration waits for the node if it may have the last copy of a block
		remedy += fmt.Sprintf("; if the current migration makes no progress, granary node accept-loss %s --yes "+
			"lets it finish without the data that only this node held", n.ID.Short()) + lossCaveat
	}
	return remedy
}

// LocalWarnings returns the warnings of the status that rest on this node's own observation. It sends no
// messages. After an error, the list is incomplete.
func (h *Handler) LocalWarnings(ctx context.Context) (health.Warnings, error) {
	f := h.ProcessInfo(ctx)
	list, err := h.localWarnings(f, h.Cluster.Status())
	self := health.NodeSpace{ID: h.Env.Self().String(), Name: f.Name, SpaceUsage: h.Health.LocalSpace(ctx)}
	if !self.Unknown {
		list = append(list, spaceWarnings(h.Cluster.Status(), []health.NodeSpace{self})...)
	}
	return list, err
}

// StatusWarnings returns all warnings of the status. After an error, the list is incomplete.
//
// Cost: a round trip to every node.
func (h *Handler) StatusWarnings(ctx context.Context) (health.Warnings, error) {
	f, c := h.ProcessInfo(ctx), h.Health.Status(ctx)
	s := Status{Nodes: h.describeNodes(f, c)}
	surveyErr := h.addHealthToStatus(ctx, &s)
	list, err := h.collectWarnings(ctx, f, c, &s)
	return list, errors.Join(surveyErr, err)
}

// DuplicateNameWarnings returns a warning for each name that several nodes share, ordered by name.
func DuplicateNameWarnings(nodes []Node) (warnings health.Warnings) {
	ids, offline := map[string][]string{}, map[string]string{}
	for _, n := range nodes {
		if n.Name != "" && !n.Removed {
			ids[n.Name] = append(ids[n.Name], fmt.Sprintf("%.8s", n.ID))
			if !n.Connected && !n.Connecting {
				offline[n.Name] = n.ID
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(ids)) {
		remedy := "give each a unique name under [node] in its granary.toml, and restart it"
		if id := offline[name]; id != "" {
			remedy = fmt.Sprintf("if the offline one has been replaced, run granary node remove %.8s once no layout "+
				"uses it; otherwise %s", id, remedy)
		}
		warnings.AddIf(len(ids[name]) > 1, "duplicate-name", name,
			"nodes %s share the name %s, so commands need their IDs: %s", phrase.JoinNames(ids[name]), name, remedy)
	}
	return warnings
}
