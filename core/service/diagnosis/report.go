package diagnosis

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/nodeinfo"
)

// Query selects the content of a Report.
type Query struct {
	Brief bool         // adds the stop check, and accepts an earlier measurement of the garbage
	Probe bool         // does not ask the other nodes for their warnings
	Ready func() error // returns the reason why S3 requests are not served, or nil
}

// Diagnose judges the cluster, as seen from the process f. It costs a round trip to every node.
func (h *Service) Diagnose(ctx context.Context, f nodeinfo.Process, q Query) (Report, error) {
	// The peers collect their warnings while this node takes its survey, so that they cost no further round trip.
	collectPeers := withoutPeerWarnings
	if !q.Probe {
		collectPeers = h.Health.RequestPeerWarnings()
	}

	c := h.ClusterStatus(ctx)
	s := Report{Ready: true, Nodes: h.DescribeNodes(f, c)}
	if q.Brief {
		s.GarbageBytes = h.recentGarbage()
	} else {
		s.GarbageBytes = h.measureGarbage()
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
	migration, err := h.addSurvey(ctx, c, &s)
	if err != nil {
		return s, err
	}
	peers := collectPeers(ctx)
	for i, n := range c.Nodes {
		sent, wasAsked := peers[n.ID]
		s.Nodes[i].WarningsIncomplete = wasAsked && !sent.IsCurrent
	}
	if s.Warnings, err = h.collectWarnings(ctx, f, c, &s, peers); err != nil {
		return s, err
	}
	s.AlertDestinations = h.listAlertDestinations()

	if q.Brief {
		s.Stop = EvaluateStop(f, c, []rt.NodeID{h.Env.Self()})
	}
	if err := q.Ready(); err != nil {
		s.Ready, s.NotReadyReason = false, err.Error()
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
	if s.FaultTolerance != nil && (facts.hasDateJumped || h.areBlockReadsFailing(ctx, f, c)) {
		s.FaultTolerance.Stopped, s.FaultTolerance.ReadsWork = true, false
	}
	s.Health = summarizeHealth(s, facts)
	return s, nil
}

// withoutPeerWarnings stands in for the result of health.Monitor.RequestPeerWarnings if no peer is asked.
func withoutPeerWarnings(context.Context) map[rt.NodeID]health.PeerWarnings { return nil }

// listAlertDestinations returns the names of the alert destinations, or nil if they cannot be read.
func (h *Service) listAlertDestinations() []string {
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
func (h *Service) currentDiskState(f nodeinfo.Process, n membership.NodeStatus) membership.DiskState {
	if n.ID == h.Env.Self() {
		return n.Disks&membership.AtCapacity | f.DiskState()
	}
	return n.Disks
}

func (h *Service) collectHealthFacts(f nodeinfo.Process, c membership.Status) healthFacts {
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
func (h *Service) areBlockReadsFailing(ctx context.Context, f nodeinfo.Process, c membership.Status) bool {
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

// DescribeNodes returns the members of c, in the same order.
func (h *Service) DescribeNodes(f nodeinfo.Process, c membership.Status) []Node {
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
			RTTMillis:        toMillis(n.RTT),
			Removed:          n.Removed,
			Lost:             n.Lost,
			Leaving:          n.Leaving,
			Syncing:          n.Partitions > 0 && n.Synced < c.Layout.Number,
			Encrypted:        n.Member.Encrypted,
			NoOpenPort:       n.NoOpenPort,
			Relay:            relayName(c, n),
			TransfersFailing: len(failingLinks[n.ID]) > 0,
			Version:          versionOf(n),
			Services:         nameServices(n.Member.Services),
			SoleServices:     listSoleServices(c, n),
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
		isListed := func(n membership.NodeStatus) bool { return slices.Contains(ids, n.ID) }
		return append([]string{}, members.NamesWhere(c, isListed)...)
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

// addSurvey adds space usage and data integrity to the status of c. It returns the estimate for a migration.
func (h *Service) addSurvey(ctx context.Context, c membership.Status, to *Report) (health.MigrationEstimate, error) {
	s, err := h.Health.Survey(ctx)
	if errors.Is(err, membership.ErrNoLayout) {
		return health.MigrationEstimate{}, nil
	}
	if err != nil {
		return health.MigrationEstimate{}, err
	}

	to.Space = s.Space()
	to.Integrity = h.DescribeIntegrity(s)
	to.Coding = s.Coding()
	for i, n := range c.Nodes {
		to.Nodes[i].CorruptBlocks = s.CorruptBlocks(n.ID)
	}

	if b := s.ForwardBacklog(); b.Blocks > 0 {
		to.Backlog = &CopyBacklog{
			Blocks:      b.Blocks,
			Bytes:       b.Bytes,
			SecondsLeft: int64((b.TimeLeft + time.Second - 1) / time.Second),
		}
	}
	if to.FaultTolerance != nil && to.FaultTolerance.Survives == "" { // the node is still connecting to its peers
		to.Integrity.Text = "not known yet"
	}
	return s.EstimateMigration(), nil
}
