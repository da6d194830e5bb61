package diagnosis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
)

// collectWarnings returns the warnings of a status whose nodes, space and integrity have been filled in. peers holds
// the warnings that other nodes have sent. After an error, the list is incomplete.
func (h *Service) collectWarnings(ctx context.Context, f nodeinfo.Process, c membership.Status, s *Report,
	peers map[rt.NodeID]health.PeerWarnings) (health.Warnings, error) {
	// The survey is taken once, because a peer that does not respond delays each new one.
	survey, surveyErr := h.Health.Survey(ctx)

	local, err := h.localWarnings(f, c)
	list := slices.Concat(local, h.clusterWarnings(ctx, f, c, s))
	if surveyErr == nil { // otherwise the caller has reported it
		list = slices.Concat(list, handoverWarnings(c, survey), incompleteReplicaWarnings(c, survey),
			h.missingBackupWarnings(f, c, survey))
	}
	for _, n := range c.Nodes {
		if n.ID == h.Env.Self() {
			list = append(list, SpaceWarnings(c, findNodeSpace(s.Space, n.ID), &f)...)
		} else {
			list = append(list, peerWarnings(c, n, peers[n.ID], s.Space, survey)...)
		}
	}
	return h.finishWarnings(list, c), err
}

// finishWarnings applies the acknowledgements to a list, and arranges it.
func (h *Service) finishWarnings(list health.Warnings, c membership.Status) health.Warnings {
	h.Acknowledgements().Apply(list)
	return arrangeWarnings(list, func(id string) string {
		isNode := func(n membership.NodeStatus) bool { return n.ID.String() == id }
		return strings.Join(members.NamesWhere(c, isNode), "")
	})
}

// clusterWarnings returns the warnings that every node can derive for itself, without a survey.
func (h *Service) clusterWarnings(ctx context.Context, f nodeinfo.Process, c membership.Status,
	s *Report) health.Warnings {
	list := slices.Concat(
		h.rollbackWarnings(ctx, c),
		layoutWarnings(f, c),
		DuplicateNameWarnings(s.Nodes),
		h.delayedRequestWarnings(),
		h.lagWarnings(ctx),
		h.tokenWarnings(),
		h.signInWarnings(),
		h.policyWarnings(),
		h.conditionWarnings(),
		h.shortSecretWarnings(),
		h.plainDestinationWarnings(),
		h.unservedWarnings(c),
		h.Alerts.Warnings(),
		h.reclaimWarnings(ctx, f, c),
		h.backupWarnings(),
		h.restoredReplicationWarnings(),
		h.importWarnings(),
	)
	if s.Integrity != nil {
		list = append(list, s.Integrity.unreadableWarnings()...)
	}
	return list
}

// localWarnings returns the warnings that only this node can observe. It sends no messages. The other nodes get them
// from OwnWarnings.
func (h *Service) localWarnings(f nodeinfo.Process, c membership.Status) (health.Warnings, error) {
	list := append(processWarnings(f, c), h.corruptionWarnings(f, c)...)
	if hasCurrentLayout(f, c) && max(c.ClockOffset, -c.ClockOffset) > membership.ClockWarn {
		list.Add(health.Warning{
			Kind: warning.ClockOffset,
			Title: fmt.Sprintf("the clock of this node is off by %v from its peers",
				c.ClockOffset.Round(time.Millisecond)),
			Cause:  "Signatures, expiry dates and the order of writes depend on accurate clocks.",
			Remedy: "Synchronize the clock, for example with NTP.",
		})
	}
	list = append(list, bugWarnings("this node", h.Env.PanicCount(), h.Env.AssertionFailures())...)
	list = append(list, dateWarnings(c)...)
	list = append(list, guessingWarnings(h.Passwords.RecentFailures())...)
	lost, err := h.lossWarnings(c)
	list = slices.Concat(list, lost, h.scrubWarnings(), drainWarnings(h.Blocks.Drains()), h.garbageWarnings(f, c),
		recoveryWarnings(h.Buckets.Recoveries()), certificateWarnings(f.Certificates, h.Env.Wall()))
	return list.ObservedBy(h.Env.Self().String()), err
}

// processWarnings returns warnings about the settings and disks of this node's process.
func processWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	if !f.MetadataFsync {
		list.Add(fsyncWarning("metadata", "acknowledged writes, or all metadata of this node"))
	}
	if !f.BlocksFsync {
		list.Add(fsyncWarning("data", "acknowledged objects"))
	}
	if f.S3Plain {
		list.Add(plainHTTPWarning("S3", f.S3Listen))
	}
	if f.K2VPlain {
		list.Add(plainHTTPWarning("K2V", f.K2VListen))
	}
	return slices.Concat(list, diskWarnings(f, c), f.Warnings)
}

func fsyncWarning(section, atRisk string) health.Warning {
	return health.Warning{
		Kind:    warning.FsyncOff,
		Subject: section,
		Title:   fmt.Sprintf("the setting %s.fsync is off", section),
		Cause:   fmt.Sprintf("A power failure can destroy %s.", atRisk),
		Remedy:  "Turn the setting on, and restart the node.",
	}
}

func plainHTTPWarning(api, listen string) health.Warning {
	return health.Warning{
		Kind:    warning.PlainHTTP,
		Subject: strings.ToLower(api),
		Basis:   listen,
		Title:   fmt.Sprintf("%s is served to other machines without TLS (port %s)", api, portOf(listen)),
		Cause:   "Data and the identities of clients are visible in transit.",
		Remedy: "Set s3.tls_cert and s3.tls_key. Behind a reverse proxy, replace s3.allow_http with " +
			"s3.trusted_proxies instead.",
	}
}

// portOf returns the port of a listener. The host would mislead, because a wildcard address is reported as loopback.
func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

// bugWarnings returns the warnings about a node's recovered panics and failed assertions.
func bugWarnings(node string, panics, assertions int64) (list health.Warnings) {
	if panics > 0 {
		list.Add(health.Warning{
			Kind:   warning.Panic,
			Title:  fmt.Sprintf("%s has recovered from internal errors (panics: %d)", node, panics),
			Cause:  "These errors are bugs in granary.",
			Remedy: "Please report the lines with \"panic\" in its log. Restarting the node clears this warning.",
		})
	}
	if assertions > 0 {
		list.Add(health.Warning{
			Kind:  warning.Assertion,
			Title: fmt.Sprintf("internal consistency checks have failed on %s (failures: %d)", node, assertions),
			Cause: "This indicates a bug in granary.",
			Remedy: "Please report the lines with \"invariant violated\" in its log. Restarting the node clears " +
				"this warning.",
		})
	}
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
	list = slices.Concat(singleReplicaWarnings(c), reducedReplicaWarnings(c), upgradeWarnings(c))

	encrypted := slices.ContainsFunc(c.Nodes, func(n membership.NodeStatus) bool {
		return n.Member.Encrypted && !n.Removed && !n.Lost && (n.Capacity > 0 || n.Partitions > 0)
	})
	zones, starting := map[string]bool{}, len(connectingNodes(f, c)) > 0
	awaited := findAwaitedNodes(c)
	for _, n := range c.Nodes {
		if n.KeyShared && !n.Removed {
			list.Add(health.Warning{
				Kind:    warning.NodeKeyShared,
				Subject: n.ID.String(),
				Title:   fmt.Sprintf("several machines seem to be running as node %s", members.DisplayName(n)),
				Cause:   "The node keeps reconnecting with a different metadata store.",
				Remedy: "Look for a cloned or restored machine with the same node.key, and stop it. To use that " +
					"machine as another node, let it join with an empty data directory.",
			})
		}
		if n.Partitions == 0 {
			continue
		}
		zones[string(n.Zone)] = true
		if encrypted && !n.Member.Encrypted && !n.Lost {
			list.Add(health.Warning{
				Kind:    warning.NodeUnencrypted,
				Basis:   string(n.Zone),
				Subject: n.ID.String(),
				Title:   fmt.Sprintf("node %s stores data without encryption", members.DisplayName(n)),
				Cause: "Other nodes encrypt their data. Until all of them do, requests for server-side " +
					"encryption are rejected.",
				Remedy: "Enable encryption on that node, as docs/how-to/encryption-at-rest.md describes.",
			})
		}
		if !starting && isOffline(n) && !n.TooOld {
			list.Add(offlineNodeWarning(c, n, awaited))
		}
	}
	if !starting {
		list = slices.Concat(list, connectionWarnings(f, c), failingLinkWarnings(c),
			underReplicationWarnings(c, awaited), offlineGatewayWarnings(c), linkQualityWarnings(c))
		if c.Undecided != "" {
			list.Add(health.Warning{
				Kind:   warning.NoQuorum,
				Title:  "buckets, access keys and the layout cannot be changed",
				Cause:  fmt.Sprintf("Too few nodes are online: %s.", c.Undecided),
				Remedy: underReplicationRemedy(c, awaited),
			})
		}
	}

	if c.Layout.Params.Replicas > 1 && len(zones) == 1 {
		list.Add(health.Warning{
			Kind:   warning.SingleZone,
			Title:  "all nodes are in one zone",
			Cause:  "Losing that zone loses all data.",
			Remedy: "Add nodes in other zones.",
		})
	}
	// with new nodes waiting for the switch to three replicas, applying the staged roles would only spread
	// the single replica
	joined := c.Growth != nil && c.Growth.Missing < 2
	if !joined && hasDeliberateChanges(c) && !canRestoreReplicas(c) {
		list.Add(health.Warning{
			Kind:    warning.LayoutStaged,
			Title:   "layout changes are staged but not applied",
			Cause:   "Staged changes have no effect until they are applied.",
			Remedy:  "Review them with `granary layout plan`, and then apply or discard them.",
			Actions: []warning.Action{applyLayout},
		})
	}
	return list
}

// hasDeliberateChanges reports whether anything is staged besides the removal of lost nodes. That cannot be discarded,
// often cannot be applied by itself, and has a warning of its own.
func hasDeliberateChanges(c membership.Status) bool {
	return c.PendingParams || slices.ContainsFunc(c.Pending, func(change layout.RoleChange) bool {
		isLost := func(n membership.NodeStatus) bool { return n.ID == change.Node && n.Lost }
		return !slices.ContainsFunc(c.Nodes, isLost)
	})
}

// underReplicationWarnings returns warnings about partitions with at most one complete replica, and about nodes
// that are lost or still syncing.
func underReplicationWarnings(c membership.Status, awaited awaitedNodes) (list health.Warnings) {
	total := 0
	for _, n := range c.Copies {
		total += n
	}

	for copies, n := range c.Copies {
		if n == 0 || copies >= min(2, c.Layout.Params.Replicas) {
			continue
		}
		kind, have := warning.PartitionsUnavailable, "no replica"
		if copies == 1 {
			kind, have = warning.PartitionsAtRisk, "only one replica"
		}
		list.Add(health.Warning{
			Kind: kind,
			Title: fmt.Sprintf("%d of %d partitions %s %s that is complete and reachable", n, total,
				phrase.Agree(int64(n), "has", "have"), have),
			Cause:  "Their other replicas are offline, lost or still syncing.",
			Remedy: underReplicationRemedy(c, awaited),
		})
	}

	for _, n := range c.Nodes {
		// After a migration, the cluster replaces a removed node by itself if it can.
		awaitsReplacement := n.Removed && n.Partitions > 0 && c.Change == nil
		if (n.Lost && !n.Removed) || awaitsReplacement {
			list.Add(lostNodeWarning(c, n))
		}
		if c.Change == nil && n.Partitions > 0 && !n.Lost && n.Synced < c.Layout.Number {
			list.Add(health.Warning{
				Kind:    warning.NodeSyncing,
				Subject: n.ID.String(),
				Title:   fmt.Sprintf("node %s is still syncing", members.DisplayName(n)),
				Cause:   "It does not serve as a replica until it has copied its share of the data.",
				Remedy:  "Keep it online. To see the progress, run `granary job list` on that node.",
			})
		}
	}
	return list
}

// lostNodeWarning returns the warning about a member that is marked lost, or a removed one that still has partitions.
func lostNodeWarning(c membership.Status, n membership.NodeStatus) health.Warning {
	w := health.Warning{
		Kind:    warning.NodeLost,
		Subject: n.ID.String(),
		Title:   fmt.Sprintf("node %s is marked lost", members.DisplayName(n)),
		Cause:   "Its loss has been accepted, but it is still a member of the cluster.",
	}
	if n.Removed {
		w.Title = fmt.Sprintf("node %s has been removed, but not replaced", members.DisplayName(n))
		w.Cause = "Its replicas are missing until the layout assigns them to other nodes."
	}
	removal, isPossible := offerRemoval(c, n)
	if isPossible {
		w.Actions = []warning.Action{removal}
	}
	w.Remedy = "Run " + removal.Quoted() + "."
	if n.Partitions > 0 {
		joins := "let a new machine join for each lost node,"
		if isPossible {
			joins = "let all new machines join, if you have any,"
		}
		w.Actions = slices.Insert(w.Actions, 0, addNode)
		w.Remedy = fmt.Sprintf("First %s with %s. Then run %s on a storage node, which shows how the other nodes take "+
			"over.", joins, addNode.Quoted(), removal.Quoted())
	}
	return w
}

// underReplicationRemedy returns advice on how to restore missing replicas or a missing quorum.
func underReplicationRemedy(c membership.Status, awaited awaitedNodes) string {
	down := func(n membership.NodeStatus) bool { return n.Partitions > 0 && isOffline(n) }
	markedLost := func(n membership.NodeStatus) bool { return n.Partitions > 0 && n.Lost }
	switch {
	case RefusalRemedy(c) != "":
		return RefusalRemedy(c)
	case slices.ContainsFunc(c.Nodes, func(n membership.NodeStatus) bool { return n.Partitions > 0 && n.TooOld }):
		return "Stop the nodes whose version is too old, and start them with this version."
	case len(awaited) > 0:
		return "Bring the offline nodes back online. " + awaited.lossRemedy()
	case slices.ContainsFunc(c.Nodes, down):
		return "Bring the offline nodes back online. To replace a permanently lost node, run " +
			"`granary node invite --replace NODE`."
	case c.Change == nil && slices.ContainsFunc(c.Nodes, markedLost):
		return "Add replacements for the nodes that are marked lost, if you have any, then run " +
			"`granary node remove NODE`."
	case c.Deadlocked:
		return "They stay unavailable until the replicas have been merged."
	}
	return "Wait while the syncing nodes create more replicas. To see the progress, or what they are waiting for, " +
		"run `granary job list` on those nodes."
}

// offlineNodeWarning returns the warning about an offline storage node.
func offlineNodeWarning(c membership.Status, n membership.NodeStatus, awaited awaitedNodes) health.Warning {
	w := health.Warning{
		Kind:    warning.NodeOffline,
		Subject: n.ID.String(),
		Title:   fmt.Sprintf("node %s (zone %s) is offline", members.DisplayName(n), n.Zone),
		Cause:   OfflineReason(connectionError(n)),
		Remedy:  RefusalRemedy(c),
	}
	if names := listSoleServices(c, n); len(names) > 0 {
		w.Cause += fmt.Sprintf(" It is the only node for %s.", phrase.JoinNames(names))
	}
	if w.Remedy != "" {
		return w
	}

	w.Remedy = "Bring it back online.\n" + newAddressRemedy(c, n)
	if awaited.contains(n.ID) { // no replacement could finish
		w.Remedy += awaited.lossRemedy()
		for _, lost := range awaited {
			w.Actions = append(w.Actions, nodeAction(warning.AcceptLoss, "granary node accept-loss", lost))
		}
		return w
	}
	if replacement, isPossible := offerReplacement(c, n); isPossible {
		w.Remedy += fmt.Sprintf("If it is permanently lost, or has lost its data directory, replace it with %s.",
			replacement.Quoted())
		w.Actions = append(w.Actions, replacement)
	}
	if removal, isPossible := offerRemoval(c, n); isPossible {
		w.Remedy += fmt.Sprintf(" To let the other nodes take over instead, if they have room, run %s on a storage "+
			"node.", removal.Quoted())
		w.Actions = append(w.Actions, removal)
	}
	if c.Change != nil { // only the job knows whether this node may have the last copy of a block
		w.Remedy += "\nIf the migration makes no progress, `granary job list` on the syncing nodes shows why."
	}
	return w
}

// newAddressRemedy returns the advice for an offline node that may only have moved, or have lost its relay. A node with
// a quorum needs none, because it learns of new addresses from the others.
func newAddressRemedy(c membership.Status, n membership.NodeStatus) string {
	if c.Undecided == "" {
		return ""
	}
	return fmt.Sprintf("If it is running but no longer at %s, run `granary node connect %s ADDRESS`.\n"+
		"If the only node with an open port is gone, the others may only be cut off from each other: see "+
		"docs/how-to/change-layout.md before you accept any loss.\n",
		n.Member.Addr, n.ID.Short())
}

// OwnWarnings returns the warnings that rest on this node's own observation, for the status of another node, which
// arranges them. It sends no messages. After an error, the list is incomplete.
func (h *Service) OwnWarnings(ctx context.Context) (health.Warnings, error) {
	f, c := h.ProcessInfo(ctx), h.Cluster.Status()
	list, err := h.localWarnings(f, c)
	self := health.NodeSpace{ID: h.Env.Self().String(), Name: f.Name, SpaceUsage: h.Health.LocalSpace(ctx)}
	if !self.Unknown {
		list = append(list, SpaceWarnings(c, []health.NodeSpace{self}, &f)...)
	}
	return list, err
}

// LocalWarnings is like OwnWarnings, but arranges the list, for this node's alerts.
func (h *Service) LocalWarnings(ctx context.Context) (health.Warnings, error) {
	list, err := h.OwnWarnings(ctx)
	return h.finishWarnings(list, h.Cluster.Status()), err
}

// StatusWarnings returns the warnings of the status for the alerts about the cluster. It does not ask the peers for
// their own warnings, because each of them raises the alerts about those. After an error, the list is incomplete.
//
// Cost: a round trip to every node.
func (h *Service) StatusWarnings(ctx context.Context) (health.Warnings, error) {
	return h.listWarnings(ctx, withoutPeerWarnings)
}

// AllWarnings is like StatusWarnings, but also asks the peers for their own warnings.
func (h *Service) AllWarnings(ctx context.Context) (health.Warnings, error) {
	return h.listWarnings(ctx, h.Health.RequestPeerWarnings())
}

// listWarnings collects the warnings without the rest of a status. collectPeers is called after the survey.
func (h *Service) listWarnings(ctx context.Context,
	collectPeers func(context.Context) map[rt.NodeID]health.PeerWarnings) (health.Warnings, error) {
	f, c := h.ProcessInfo(ctx), h.Health.Status(ctx)
	s := Report{Nodes: h.DescribeNodes(f, c)}
	_, surveyErr := h.addSurvey(ctx, c, &s)
	list, err := h.collectWarnings(ctx, f, c, &s, collectPeers(ctx))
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
		remedy := "Give each node a unique name under [node] in its granary.toml, and restart it."
		if id := offline[name]; id != "" {
			remedy += fmt.Sprintf(" If the offline one has been replaced, run `granary node remove %.8s` "+
				"instead, once no layout uses it.", id)
		}
		if len(ids[name]) > 1 {
			warnings.Add(health.Warning{
				Kind:    warning.DuplicateName,
				Subject: name,
				Title:   fmt.Sprintf("nodes %s share the name %s", phrase.JoinNames(ids[name]), name),
				Cause:   "Commands need their IDs to tell them apart.",
				Remedy:  remedy,
			})
		}
	}
	return warnings
}

// Acknowledgements returns the record of the warnings that operators have acknowledged.
func (h *Service) Acknowledgements() health.Acknowledgements {
	return health.Acknowledgements{Files: h.Buckets.Cluster()}
}
