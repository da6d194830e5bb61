package diagnosis

import (
	"time"

	"granary/core/service/health"
)

// Report is the diagnosis of a cluster, as one of its nodes sees it.
type Report struct {
	Health Health `json:"health,omitzero"`
	// FaultTolerance reports the failures that the cluster can survive. It is absent if the node is not in a
	// cluster.
	FaultTolerance *FaultTolerance `json:"fault_tolerance,omitempty"`
	// Stop reports whether this node can stop safely, assuming that no other node stops. It is set only with
	// ?brief.
	Stop StopCheck `json:"stop,omitzero"`
	// Integrity reports the health of the replicas, and Space the disk usage. Both are absent before the
	// first layout.
	Integrity *Integrity           `json:"integrity,omitempty"`
	Space     *health.ClusterSpace `json:"space,omitempty"`
	// Backlog reports the block copies that are still being forwarded between zones. It is absent if there are
	// none.
	Backlog *CopyBacklog `json:"copy_backlog,omitempty"`
	// Coding describes the erasure code and the trim backlog. It is absent if the layout has no code.
	Coding *health.CodingStatus `json:"erasure_coding,omitempty"`
	// Backup summarizes the cluster's backups. It is absent before the first layout.
	Backup *BackupSummary `json:"backup,omitempty"`
	// Restore is present while the cluster is being restored. It then serves only operators, even if Ready is set.
	Restore *Restore `json:"restore,omitempty"`
	// Ready is set if S3 requests are being served. Otherwise NotReadyReason explains why not.
	Ready          bool           `json:"ready"`
	NotReadyReason string         `json:"not_ready_reason,omitempty"`
	Uplink         Uplink         `json:"uplink,omitzero"`
	Cluster        *ClusterStatus `json:"cluster,omitempty"` // absent if this node is not in a cluster
	Nodes          []Node         `json:"nodes,omitempty"`
	// AlertDestinations names the destinations of alerts. It is absent if they are unknown.
	AlertDestinations []string `json:"alert_destinations,omitzero"`
	// Warnings describes settings and states that put data or its confidentiality at risk, the worst first. It
	// includes the warnings of all connected nodes.
	Warnings health.Warnings `json:"warnings"`
	// GarbageBytes is the size of the overwritten and deleted objects that this node has not reclaimed yet.
	GarbageBytes int64 `json:"-"`
}

// CopyBacklog describes the copies beyond the write quorum that are still being forwarded between zones.
type CopyBacklog struct {
	Blocks int64 `json:"blocks"`
	Bytes  int64 `json:"bytes"`
	// SecondsLeft is the estimated time until all copies have arrived, rounded up. It is absent if unknown.
	SecondsLeft int64 `json:"seconds_left,omitempty"`
}

// FaultTolerance describes the failures that the cluster can currently survive while still serving reads,
// writes, and changes to buckets and keys.
type FaultTolerance struct {
	// Survives is the largest single failure that leaves all requests working: any zone, any node or nothing
	// (see package outage for the values). It is empty if the node has just started and cannot determine it
	// yet.
	Survives string `json:"loss"`
	// Text is Survives followed by a description of the requests that would fail, or are failing.
	Text string `json:"text"`
	// Buckets lists the buckets with failing requests. It is absent if all buckets or none are affected.
	Buckets []string `json:"buckets,omitempty"`
	// Stopped is set if some requests are already failing.
	Stopped bool `json:"stopped,omitempty"`
	// ReadsWork is set if writes are failing, but no reads.
	ReadsWork bool `json:"reads_work,omitempty"`
	// NeededZones and NeededNodes (by ID) list the single points of failure: losing any one of them would
	// make more requests fail.
	NeededZones []string `json:"needed_zones,omitempty"`
	NeededNodes []string `json:"needed_nodes,omitempty"`
}

// StopCheck reports whether nodes can be stopped now without causing requests to fail.
type StopCheck struct {
	OKToStop bool     `json:"ok_to_stop"`
	Nodes    []string `json:"nodes"` // node names
	// Impact describes the requests that would fail without the nodes.
	Impact string `json:"impact,omitempty"`
	// Until is the condition to wait for before stopping the nodes. It is empty if they can never stop safely
	// with this layout.
	Until string `json:"until,omitempty"`
	// Remedy is set instead of Until if the obstacle is not the layout, but the lack of another open port.
	Remedy string `json:"remedy,omitempty"`
	// StoppedServices names the services besides S3 that no other online node offers. They do not affect OKToStop.
	StoppedServices []string `json:"stopped_services,omitempty"`
}

// ClusterStatus describes the cluster's identity, live layout and feature level.
type ClusterStatus struct {
	ID         string `json:"id"`
	Founder    string `json:"founder"`
	Replicas   int    `json:"replicas"`
	MinZones   int    `json:"min_zones"` // 0 means as many zones as exist
	Partitions int    `json:"partitions"`
	Layout     uint64 `json:"layout_version"` // 0 before the first layout
	Usable     uint64 `json:"usable_bytes"`   // capacity after replication
	// Migration is the progress of the current layout migration. It is absent if there is none.
	Migration *MigrationProgress `json:"layout_change,omitempty"`
	// FeatureLevel determines the formats that nodes may store and send. granary upgrade finish raises it.
	FeatureLevel uint32 `json:"feature_level,omitempty"`
	// NodesMissing is the number of nodes that must still join a single-node store before it switches to
	// three replicas.
	NodesMissing *int `json:"nodes_missing,omitempty"`
	// KeyMissing is set if the switch to three replicas is blocked because the data is encrypted and a new
	// node has no encryption key.
	KeyMissing bool `json:"key_missing,omitempty"`
}

// MigrationProgress is the progress of a migration from one layout version to the next.
type MigrationProgress struct {
	From uint64 `json:"from"` // layout version
	To   uint64 `json:"to"`
	// Bytes is the estimated size of the blocks that the migration copies, and BytesLeft the part that has not arrived
	// yet. Objects of up to 32 KiB, K2V items and mail are not included.
	Bytes     int64 `json:"bytes,omitempty"`
	BytesLeft int64 `json:"bytes_left,omitempty"`
	// SecondsLeft is the time that BytesLeft takes at the present rates. It is absent if unknown.
	SecondsLeft int64 `json:"seconds_left,omitempty"`
	// Parts is the number of partitions, plus one for the global tables. Readable counts the parts that the
	// new replicas serve, and Retired the parts that no longer use their former replicas.
	Parts    int `json:"parts"`
	Readable int `json:"readable"`
	Retired  int `json:"retired"`
	// Syncing names the nodes that are still copying data, Transferring the nodes that have not yet transferred
	// their Paxos registers, and Fencing the nodes that have not yet fenced the previous layout.
	Syncing      []string `json:"syncing"`
	Transferring []string `json:"transferring"`
	Fencing      []string `json:"fencing"`
}

// Node describes a cluster member as seen by the responding node.
type Node struct {
	ID         string `json:"id"`
	Name       string `json:"name,omitempty"`
	Address    string `json:"address,omitempty"`
	Zone       string `json:"zone,omitempty"`
	Capacity   uint64 `json:"capacity_bytes"` // in the live layout, if there is one; 0 for a gateway
	Partitions int    `json:"partitions"`
	Self       bool   `json:"self,omitempty"`
	Connected  bool   `json:"connected"`
	// StagedCapacity is the capacity after the staged changes are applied. It is absent if it would not change.
	StagedCapacity *uint64 `json:"staged_capacity_bytes,omitempty"`
	// Draining is set if the node has no capacity, but holds data until the current migration has finished.
	Draining bool `json:"draining,omitempty"`
	// Leaving is set if the cluster will remove the node once the others have its data.
	Leaving bool `json:"leaving,omitempty"`
	// Connecting is set if the responding node has just started and has not connected to this node yet.
	Connecting bool    `json:"connecting,omitempty"`
	RTTMillis  float64 `json:"rtt_ms,omitempty"`
	Removed    bool    `json:"removed,omitempty"`
	// LastContact is when the responding node was last connected to a node that is now offline. It is absent if
	// that has not happened since the responding node started.
	LastContact time.Time `json:"last_contact,omitzero"`
	// ConnectionError is the responding node's last error in connecting to a node that is offline.
	ConnectionError string `json:"connection_error,omitempty"`
	// TooOld is set if the node is running, but cannot connect because its version is too old for the cluster.
	TooOld bool `json:"too_old,omitempty"`
	// TransfersFailing is set if the node is online, but transfers or anti-entropy with it keep failing.
	TransfersFailing bool `json:"transfers_failing,omitempty"`
	// NoOpenPort is set if some member cannot dial the node, and has it call back instead.
	NoOpenPort bool `json:"no_open_port,omitempty"`
	// Relay names the member through which the responding node reaches the node. It is absent if there is none.
	Relay string `json:"relay,omitempty"`
	// Link is the measured traffic from the responding node.
	Link Link `json:"link,omitzero"`
	// Syncing is set if the node does not yet hold all the data assigned to it. Lost is set if the node is
	// marked lost.
	Syncing bool `json:"syncing,omitempty"`
	Lost    bool `json:"lost,omitempty"`
	// LossRestoresQuorum is set if the node is offline, and the only one for which a quorum is waiting. It cannot be
	// replaced before its loss has been accepted.
	LossRestoresQuorum bool `json:"loss_restores_quorum,omitempty"`
	// Starts is the number of times that the node has started, as last seen by the responding node.
	Starts uint64 `json:"starts,omitempty"`
	// Disks is the state of the node's disks: full, failed, both, or empty if they are healthy.
	Disks string `json:"disks,omitempty"`
	// Full is set if the node accepts no more data, because of its disks or its capacity.
	Full bool `json:"full,omitempty"`
	// CorruptBlocks counts the corrupt blocks on the node's disks since their last clean scrub, including repaired
	// ones. It is set only in a status.
	CorruptBlocks int64 `json:"corrupt_blocks,omitempty"`
	// WarningsIncomplete is set if the node is online, but has not sent all of its warnings in time. The status may
	// then lack some of them, or show some that have ended in the last two minutes.
	WarningsIncomplete bool `json:"warnings_incomplete,omitempty"`
	// Version is the granary version that the node last reported. It is absent if unknown.
	Version string `json:"version,omitempty"`
	// Encrypted is set if the node encrypts data at rest.
	Encrypted bool `json:"encrypted,omitempty"`
	// Services names what the node offers besides S3, and SoleServices the part of that which no other member does.
	Services     []string `json:"services,omitempty"`
	SoleServices []string `json:"sole_services,omitempty"`
}
