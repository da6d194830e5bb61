package admin

import (
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/store/table/gc"
)

func (h *Handler) getStatus(r request, q StatusQuery) (Status, error) {
	f, c := h.ProcessInfo(r.ctx), h.statusWithMissingBlocks(r.ctx)
	scheme := "http"
	if f.S3TLS {
		scheme = "https"
	}
	s := Status{
		Version: f.Version, Dev: f.Dev, Ready: true, Console: h.Console, Mail: f.Mail.Listen,
		Node: LocalNode{ID: h.Env.Self().String(), Name: f.Name, UptimeSeconds: f.Uptime.Seconds(),
			PeersListen: f.PeersListen, PeersAddress: f.PeersAdvertise},
		Web: f.Web, S3: S3Endpoint{Endpoint: scheme + "://" + f.S3Listen, Region: f.S3Region, Domains: f.S3Domains},
		Storage: DiskUsage{MetadataBytes: f.MetadataBytes, SnapshotBytes: f.SnapshotBytes,
			GarbageBytes: h.GarbageBytes(), DiskTotal: f.DiskTotal, DiskFree: f.DiskFree,
			Error: f.DiskError, Disks: f.Disks, Encrypted: f.Encrypted},
		Nodes: h.describeNodes(f, c), Warnings: append(statusWarnings(f, c), h.peerDiskWarnings(c)...),
	}
	s.Warnings = append(s.Warnings, DuplicateNameWarnings(s.Nodes)...)
	s.Warnings = append(s.Warnings, h.delayedRequestWarnings()...)
	s.Warnings = append(s.Warnings, h.corruptionWarnings(f, c)...)
	s.Uplink = describeUplink(c.Uplink)
	var err error
	if s.FaultTolerance, err = h.faultTolerance(f, c); err != nil {
		return s, err
	}
	if err := h.addHealthToStatus(r.ctx, &s); err != nil {
		return s, err
	}
	s.Warnings = append(s.Warnings, h.lagWarnings(r.ctx)...)
	if h.Blocks != nil {
		lost, err := h.Blocks.CountUnavailable()
		if err != nil {
			return s, err
		}
		if lost > 0 {
			s.Warnings = append(s.Warnings, fmt.Sprintf("%d blocks that objects need are on no reachable node: "+
				"bring offline nodes and disks back online; see granary block lost", lost))
		}
	}
	if h.Jobs != nil {
		if j := h.Jobs.Find(gc.JobName); j != nil && j.State().Error != "" {
			s.Warnings = append(s.Warnings,
				"the space of overwritten and deleted data is not being reclaimed: "+j.State().Error)
		}
	}
	if f.K2VListen != "" {
		s.K2V = scheme + "://" + f.K2VListen
	}
	if q.Brief {
		s.Stop = h.checkStop(r, c, []rt.NodeID{h.Env.Self()})
	}
	if err := h.Ready(); err != nil {
		s.Ready, s.NotReadyReason = false, err.Error()
	} else if !q.Brief { // this queries the replicas of every bucket
		s.Stored = h.totalUsage(r.ctx)
	}
	if len(c.ID) > 0 {
		s.Cluster = &ClusterStatus{ID: hex.EncodeToString(c.ID), Founder: c.Founder.String(),
			Replicas: c.Params.Replicas, MinZones: c.Params.MinZones, Partitions: c.Params.Partitions}
		s.Cluster.FeatureLevel = uint32(c.Level)
		if c.Growth != nil {
			s.Cluster.NodesMissing, s.Cluster.KeyMissing = &c.Growth.Missing, c.Growth.Plain
		}
		if c.Layout != nil { // report the live parameters, not the staged ones
			live := c.Layout.Params
			s.Cluster.Replicas, s.Cluster.MinZones = live.Replicas, live.MinZones
			s.Cluster.Partitions = live.Partitions
			s.Cluster.Layout, s.Cluster.Usable = c.Layout.Number, c.Layout.UsableCapacity()
			s.Cluster.Migration = migrationProgress(c)
		}
	}
	return s, nil
}

func (h *Handler) describeNodes(f ProcessInfo, c membership.Status) []Node {
	var list []Node
	for _, n := range c.Nodes {
		list = append(list, Node{
			ID: n.ID.String(), Name: n.Member.Name, Address: n.Member.Addr, Zone: string(n.Zone),
			Capacity: n.Capacity, Partitions: n.Partitions, Self: n.ID == h.Env.Self(),
			Connected: n.Connected, Disks: diskStateName(n.Disks), Starts: n.Starts,
			Connecting: !n.Connected && !n.Removed && f.Uptime < ConnectGracePeriod,
			RTTMillis:  float64(n.RTT) / float64(time.Millisecond), Removed: n.Removed, Lost: n.Lost,
			Syncing: n.Partitions > 0 && n.Synced < c.Layout.Number, Encrypted: n.Member.Encrypted,
			NoOpenPort: n.NoOpenPort, Relay: relayName(c, n),
			Version: versionOf(n), Link: describeLink(n),
		})
	}
	return list
}

// statusWarnings returns warnings about states and settings that put data or its confidentiality at risk.
func statusWarnings(f ProcessInfo, c membership.Status) []string {
	list := []string{}
	warn := func(cond bool, format string, args ...any) {
		if cond {
			list = append(list, fmt.Sprintf(format, args...))
		}
	}
	warn(!f.MetadataFsync, "metadata.fsync is off: acknowledged writes, or all metadata of this node, "+
		"may be lost when power fails")
	warn(!f.BlocksFsync, "data.fsync is off: acknowledged objects may be lost when power fails")
	const plain = "%s is served to other machines without TLS (%s): data and client identities are visible in " +
		"transit; set s3.tls_cert and s3.tls_key, or replace s3.plain_http with s3.trusted_proxies"
	warn(f.K2VPlain, plain, "K2V", f.K2VListen)
	warn(f.S3Plain, plain, "S3", f.S3Listen)
	warn(f.DiskError != "", "the free space is unknown: %s", f.DiskError)
	warn(f.MetadataFull != "", "the metadata disk is full, so small objects and K2V items are rejected: %s",
		f.MetadataFull)
	warn(f.dataDiskFull(), "the disk is full: uploads are rejected; reads and deletions still work")
	warn(!f.dataDiskFull() && f.DiskError == "" && f.DiskTotal > 0 && f.DiskFree < f.DiskTotal/20,
		"the disk is nearly full: uploads will be rejected once only the reserve is left")
	for _, d := range f.Disks {
		warn(d.Error != "", "the disk at %s is offline until the node restarts: %s; its blocks are being "+
			"fetched from other nodes: see granary job list", d.Path, d.Error)
	}
	if f.Dev || c.Layout == nil || c.Removed { // a removed node's view of the cluster is stale
		return list
	}
	replicas := c.Layout.Params.Replicas
	for _, text := range []string{singleReplicaWarning(c), upgradeWarning(c)} {
		warn(text != "", "%s", text)
	}
	encrypted := slices.ContainsFunc(c.Nodes,
		func(n membership.NodeStatus) bool { return n.Member.Encrypted })
	zones, starting := map[string]bool{}, len(connectingNodes(f, c)) > 0
	for _, n := range c.Nodes {
		if n.Partitions == 0 {
			continue
		}
		zones[string(n.Zone)] = true
		warn(encrypted && !n.Member.Encrypted && !n.Lost, "node %s stores data without encryption while other "+
			"nodes encrypt it, so requests for server-side encryption are rejected", displayName(n))
		warn(!starting && !n.Connected && !n.Lost, "node %s (zone %s) is offline: bring it back online; if it "+
			"is permanently lost, %s", displayName(n), n.Zone, replacementRemedy(c, n))
	}
	if !starting {
		list = append(list, connectionWarnings(f, c)...)
		warnUnderReplicated(c, warn)
		warn(c.Undecided != "", "buckets, access keys and the layout cannot be changed until nodes are back "+
			"online: %s", c.Undecided)
	}
	warn(max(c.ClockOffset, -c.ClockOffset) > membership.ClockWarn,
		"the clock of this node is off by %v from its peers: synchronize it, for example with NTP",
		c.ClockOffset.Round(time.Millisecond))
	warn(replicas > 1 && len(zones) == 1, "all nodes are in one zone: losing that zone loses all data")
	// with new nodes waiting for the switch to three replicas, applying the staged roles would only spread
	// the single replica
	joined := c.Growth != nil && c.Growth.Missing < 2
	warn(!joined && (len(c.Pending) > 0 || c.PendingParams), "layout changes are staged but not applied: "+
		"see granary layout plan")
	return list
}

// peerDiskWarnings returns warnings about the full or failed disks that connected peers report.
func (h *Handler) peerDiskWarnings(c membership.Status) (list []string) {
	for _, n := range c.Nodes {
		if n.ID == h.Env.Self() || !n.Connected {
			continue
		}
		if n.Disks&membership.DisksFull != 0 {
			list = append(list, fmt.Sprintf("a disk of node %s is full, so the node rejects new data: free up "+
				"space or enlarge the disk; to place less data on it, run granary layout assign %[1]s "+
				"--capacity SIZE and granary layout apply", displayName(n)))
		}
		if n.Disks&membership.DisksFailed != 0 {
			list = append(list, fmt.Sprintf("a disk of node %s failed: run granary status on that node for details",
				displayName(n)))
		}
	}
	return list
}

// diskStateName returns the display name of a disk state, or "" for healthy disks.
func diskStateName(s membership.DiskState) string {
	if s.Full() {
		s |= membership.DisksFull
	}
	return [...]string{"", "full", "failed", "full, failed"}[s&3]
}

// migrationProgress describes the layout migration in progress, or returns nil if there is none.
func migrationProgress(c membership.Status) *MigrationProgress {
	p := c.Change
	if p == nil {
		return nil
	}
	names := func(ids []rt.NodeID) []string {
		list := []string{}
		for _, n := range c.Nodes {
			if slices.Contains(ids, n.ID) {
				list = append(list, displayName(n))
			}
		}
		return list
	}
	return &MigrationProgress{From: p.From, To: p.To, Parts: p.Parts, Readable: p.Readable, Retired: p.Retired,
		Syncing: names(p.Syncing), Carrying: names(p.Transferring), Closing: names(p.Fencing)}
}

// warnUnderReplicated warns about partitions with at most one complete replica, and about nodes that are lost
// or still syncing.
func warnUnderReplicated(c membership.Status, warn func(cond bool, format string, args ...any)) {
	total := 0
	for _, n := range c.Copies {
		total += n
	}
	for copies, n := range c.Copies {
		if n == 0 || copies >= min(2, c.Layout.Params.Replicas) {
			continue
		}
		have := "no replica"
		if copies == 1 {
			have = "only one replica"
		}
		warn(true, "%d of %d partitions have %s that is complete and reachable: %s", n, total, have,
			underReplicationRemedy(c))
	}
	for _, n := range c.Nodes {
		warn(n.Lost && !n.Removed, "node %s is marked lost: remove it with granary node remove once no layout "+
			"uses it", displayName(n))
		warn(c.Change == nil && n.Partitions > 0 && !n.Lost && n.Synced < c.Layout.Number,
			"node %s is still syncing and does not serve as a replica until it has finished: see granary job "+
				"list on that node", displayName(n))
	}
}

// underReplicationRemedy returns advice on how to restore missing replicas.
func underReplicationRemedy(c membership.Status) string {
	down := func(n membership.NodeStatus) bool { return n.Partitions > 0 && !n.Connected && !n.Lost }
	markedLost := func(n membership.NodeStatus) bool { return n.Partitions > 0 && n.Lost }
	switch {
	case c.Undecided != "": // without a quorum no new layout can replace them
		return "bring the offline nodes back online; if that is impossible, granary node accept-loss NODE lets " +
			"the cluster continue without a node and the data that only it held"
	case slices.ContainsFunc(c.Nodes, down):
		return "bring the offline nodes back online; to replace a permanently lost node, add a new one, then " +
			"run granary layout remove NODE and granary layout apply"
	case c.Change == nil && slices.ContainsFunc(c.Nodes, markedLost):
		return "add replacements for the nodes that are marked lost, then run granary layout apply"
	}
	return "the syncing nodes are creating more replicas: see granary job list on those nodes"
}

// replacementRemedy returns advice on how to replace a node that will not come back.
func replacementRemedy(c membership.Status, n membership.NodeStatus) string {
	if c.Undecided != "" { // without a quorum no new layout can replace it
		return fmt.Sprintf("granary node accept-loss %s lets the cluster continue without it and the data that "+
			"only it held", displayName(n))
	}
	return fmt.Sprintf("add a new node with granary node invite, then run granary layout remove %s and granary "+
		"layout apply", displayName(n))
}

func displayName(n membership.NodeStatus) string {
	if n.Member.Name != "" {
		return n.Member.Name
	}
	return n.ID.Short()
}
