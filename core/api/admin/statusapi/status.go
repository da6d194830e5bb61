package statusapi

import (
	"context"
	"encoding/hex"
	"slices"
	"time"

	"granary/core/api/admin/internal/members"
	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/health"
)

// GetStatus serves GET /v1/status.
func (h *Handler) GetStatus(r route.Request, q StatusQuery) (Status, error) {
	// The peers collect their warnings while this node takes its survey, so that they cost no further round trip.
	collectPeers := withoutPeerWarnings
	if !q.Probe {
		collectPeers = h.Health.RequestPeerWarnings()
	}

	f, c := h.ProcessInfo(r.Ctx), h.Health.Status(r.Ctx)
	scheme := "http"
	if f.S3TLS {
		scheme = "https"
	}
	s := Status{
		Version: f.Version,
		Dev:     f.Dev,
		Ready:   true,
		Console: h.Console,
		Mail:    f.Mail.Listen,
		Node: LocalNode{
			ID:            h.Env.Self().String(),
			Name:          f.Name,
			UptimeSeconds: f.Uptime.Seconds(),
			PeersListen:   f.PeersListen,
			PeersAddress:  f.PeersAdvertise,

			PeersAddressIsDefault: f.LacksPeersAddress,
		},
		Web: f.Web,
		S3:  S3Endpoint{Endpoint: scheme + "://" + f.S3Listen, Region: f.S3Region, Domains: f.S3Domains},
		Storage: DiskUsage{
			MetadataBytes:         f.MetadataBytes,
			SnapshotBytes:         f.SnapshotBytes,
			DiskTotal:             f.DiskTotal,
			DiskFree:              f.DiskFree,
			Error:                 f.DiskError,
			Disks:                 f.Disks,
			Encrypted:             f.Encrypted,
			Cipher:                f.Cipher,
			MetadataExceedsMemory: f.MetadataExceedsMemory,
		},
		Nodes: h.describeNodes(f, c),
	}
	if q.Brief {
		s.Storage.GarbageBytes = h.recentGarbage()
	} else {
		s.Storage.GarbageBytes = h.measureGarbage()
	}
	s.Uplink = describeUplink(c.Uplink)
	s.Restore = describeRestore(h.Cluster.Origin())
	if c.Layout != nil {
		s.Backup = h.summarizeBackups()
	}

	// The order matters: the warnings rest on the space and the integrity, and the health on the warnings.
	var err error
	if s.FaultTolerance, err = faultTolerance(f, c, h.Buckets.LocalBuckets); err != nil {
		return s, err
	}
	migration, err := h.addHealthToStatus(r.Ctx, &s)
	if err != nil {
		return s, err
	}
	peers := collectPeers(r.Ctx)
	for i, n := range c.Nodes {
		sent, wasAsked := peers[n.ID]
		s.Nodes[i].WarningsIncomplete = wasAsked && !sent.IsCurrent
	}
	if s.Warnings, err = h.collectWarnings(r.Ctx, f, c, &s, peers); err != nil {
		return s, err
	}
	s.AlertDestinations = h.listAlertDestinations()

	if f.K2VListen != "" {
		s.K2V = scheme + "://" + f.K2VListen
	}
	if q.Brief {
		s.Stop = h.EvaluateStop(r, c, []rt.NodeID{h.Env.Self()})
	}
	if err := h.Ready(); err != nil {
		s.Ready, s.NotReadyReason = false, err.Error()
	} else if !q.Brief { // this queries the replicas of every bucket
		s.Stored = h.totalUsage(r.Ctx, f.MetadataExceedsMemory)
	}

	if len(c.ID) > 0 {
		s.Cluster = &ClusterStatus{
			ID:         hex.EncodeToString(c.ID),
			Founder:    c.Founder.String(),
			Replicas:   c.Params.Replicas,
			MinZones:   c.Params.MinZones,
			Partitions: c.Params.Partitions,
		}
		s.Cluster.FeatureLevel = uint32(c.Level)
		if c.Growth != nil {
			s.Cluster.NodesMissing, s.Cluster.KeyMissing = &c.Growth.Missing, c.Growth.Plain
		}
		if c.Layout != nil { // report the live parameters, not the staged ones
			live := c.Layout.Params
			s.Cluster.Replicas, s.Cluster.MinZones = live.Replicas, live.MinZones
			s.Cluster.Partitions = live.Partitions
			s.Cluster.Layout, s.Cluster.Usable = c.Layout.Number, c.Layout.UsableCapacity()
			s.Cluster.Migration = migrationProgress(c, migration)
		}
	}

	// The fault tolerance counts only quorums of nodes, but requests also need the right date and readable blocks.
	facts := h.collectHealthFacts(f, c)
	if s.FaultTolerance != nil && (facts.hasDateJumped || h.areBlockReadsFailing(r.Ctx, f, c)) {
		s.FaultTolerance.Stopped, s.FaultTolerance.ReadsWork = true, false
	}
	s.Health = summarizeHealth(s, facts)
	return s, nil
}

// withoutPeerWarnings stands in for the result of health.Monitor.RequestPeerWarnings if no peer is asked.
func withoutPeerWarnings(context.Context) map[rt.NodeID]health.PeerWarnings { return nil }

// listAlertDestinations returns the names of the alert destinations, or nil if they cannot be read.
func (h *Handler) listAlertDestinations() []string {
	destinations, err := h.Alerts.Destinations()
	if err != nil {
		return nil
	}
	names := []string{}
	for _, d := range destinations {
		names = append(names, d.Name)
	}
	return names
}

// currentDiskState returns the state of a node's disks. The one that this node has published is a few seconds old.
func (h *Handler) currentDiskState(f nodeinfo.Process, n membership.NodeStatus) membership.DiskState {
	if n.ID == h.Env.Self() {
		return n.Disks&membership.AtCapacity | f.DiskState()
	}
	return n.Disks
}

func (h *Handler) collectHealthFacts(f nodeinfo.Process, c membership.Status) healthFacts {
	facts := healthFacts{
		disks:         map[string]membership.DiskState{},
		hasDateJumped: c.Date.Leaped && c.Date.NeedsConfirmation,
		isRemoved:     c.Removed,
		isRefused:     f.Uptime >= ConnectGracePeriod && RefusalRemedy(c) != "",
	}
	for _, n := range c.Nodes {
		facts.disks[n.ID.String()] = h.currentDiskState(f, n)
	}
	return facts
}

// areBlockReadsFailing reports whether offline disks have left a partition without a replica that can read blocks.
// A node that can still write to one of its disks is merely degraded.
func (h *Handler) areBlockReadsFailing(ctx context.Context, f nodeinfo.Process, c membership.Status) bool {
	var diskless, offline []rt.NodeID
	for _, n := range c.Nodes {
		switch {
		case n.ID == h.Env.Self():
			if f.NoWritableDisk && f.HasDiskFault(nodeinfo.DiskAbsent, nodeinfo.DiskBroken, nodeinfo.DiskHung) {
				diskless = append(diskless, n.ID)
			}
		case !n.Connected:
			offline = append(offline, n.ID)
		case n.Disks&membership.NoUsableDisk != 0:
			// Pings do not tell an offline disk from a read-only one, but only the latter can confirm its blocks.
			if survey, err := h.Health.Survey(ctx); err == nil && survey.HasUnconfirmedBlocks(n) {
				diskless = append(diskless, n.ID)
			}
		}
	}
	if len(diskless) == 0 || c.Layout == nil {
		return false
	}

	canRead := func(id rt.NodeID) bool { return !slices.Contains(diskless, id) && !slices.Contains(offline, id) }
	for p := range c.Layout.Params.Partitions {
		if !slices.ContainsFunc(c.Layout.Replicas(layout.Partition(p)), canRead) {
			return true
		}
	}
	return false
}

func (h *Handler) describeNodes(f nodeinfo.Process, c membership.Status) []Node {
	var list []Node
	failingLinks, awaited := linksBySuspect(c), findAwaitedNodes(c)
	for _, n := range c.Nodes {
		list = append(list, Node{
			ID:               n.ID.String(),
			Name:             n.Member.Name,
			Address:          n.Member.Addr,
			Zone:             string(n.Zone),
			Capacity:         n.Capacity,
			Partitions:       n.Partitions,
			Self:             n.ID == h.Env.Self(),
			Connected:        n.Connected,
			Disks:            diskStateName(h.currentDiskState(f, n)),
			Starts:           n.Starts,
			Connecting:       !n.Connected && !n.Removed && !n.TooOld && f.Uptime < ConnectGracePeriod,
			TooOld:           n.TooOld,
			RTTMillis:        float64(n.RTT) / float64(time.Millisecond),
			Removed:          n.Removed,
			Lost:             n.Lost,
			Leaving:          n.Leaving,
			Syncing:          n.Partitions > 0 && n.Synced < c.Layout.Number,
			Encrypted:        n.Member.Encrypted,
			NoOpenPort:       n.NoOpenPort,
			Relay:            relayName(c, n),
			TransfersFailing: len(failingLinks[n.ID]) > 0,
			Version:          versionOf(n),
			Link:             describeLink(n),
			Full:             h.currentDiskState(f, n).Full(),
		})

		list[len(list)-1].setLiveCapacity(c, n)
		if !n.Connected {
			list[len(list)-1].LastContact = h.Health.LastContact(n.ID)
			list[len(list)-1].ConnectionError = connectionError(n)
			list[len(list)-1].LossRestoresQuorum = awaited.isOnly(n.ID)
		}
	}
	return list
}

// setLiveCapacity separates the node's capacity in the live layout, if there is one, from its staged capacity.
func (node *Node) setLiveCapacity(c membership.Status, n membership.NodeStatus) {
	if c.Layout == nil {
		return
	}
	live, _ := c.Layout.Role(n.ID)
	node.Capacity = live.Capacity
	if n.Capacity != live.Capacity {
		node.StagedCapacity = &n.Capacity
	}
	if c.Before != nil && !live.IsStorageNode() {
		before, _ := c.Before.Role(n.ID)
		node.Draining = before.IsStorageNode()
	}
}

// diskStateName returns the display name of a disk state, or "" for healthy disks.
func diskStateName(s membership.DiskState) string {
	if s.Full() {
		s |= membership.DisksFull
	}
	return [...]string{"", "full", "failed", "full, failed"}[s&3]
}

// migrationProgress describes the layout migration in progress, or returns nil if there is none.
func migrationProgress(c membership.Status, estimate health.MigrationEstimate) *MigrationProgress {
	p := c.Change
	if p == nil {
		return nil
	}
	names := func(ids []rt.NodeID) []string {
		list := []string{}
		for _, n := range c.Nodes {
			if slices.Contains(ids, n.ID) {
				list = append(list, members.DisplayName(n))
			}
		}
		return list
	}
	return &MigrationProgress{
		From:         p.From,
		To:           p.To,
		Bytes:        estimate.Bytes,
		BytesLeft:    estimate.BytesLeft,
		SecondsLeft:  int64(estimate.TimeLeft / time.Second),
		Parts:        p.Partitions,
		Readable:     p.Readable,
		Retired:      p.Retired,
		Syncing:      names(p.Syncing),
		Transferring: names(p.Transferring),
		Fencing:      names(p.Fencing),
	}
}

// ListNodes serves GET /v1/nodes.
func (h *Handler) ListNodes(r route.Request, _ route.NoBody) ([]Node, error) {
	list := h.describeNodes(h.ProcessInfo(r.Ctx), h.Health.Status(r.Ctx))
	if list == nil {
		list = []Node{}
	}
	return list, nil
}
