package monitorapi

import (
	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/service/nodeinfo"
)

// NodeDetails describes the process and the disks of one node.
type NodeDetails struct {
	peer.NodeRef
	UptimeSeconds float64 `json:"uptime_seconds"`
	// Disks lists the data disks. The entry of a node with a single disk has only the sizes and the error.
	Disks []nodeinfo.Disk `json:"disks"`
	// GarbageBytes is the size of the overwritten and deleted objects that have not been reclaimed yet, in the buckets
	// that the node stores.
	GarbageBytes *int64 `json:"garbage_bytes,omitempty"`
}

// NodeJobs lists the background jobs of one node.
type NodeJobs struct {
	peer.NodeRef
	Jobs []Job `json:"jobs"`
}

// NodeTraffic holds one node's request counts for each minute of the last hour, oldest first.
type NodeTraffic struct {
	peer.NodeRef
	Minutes []audit.MinuteStats `json:"minutes"`
}

// NodeDeniedRequests lists the latest requests that one node denied, newest first.
type NodeDeniedRequests struct {
	peer.NodeRef
	Requests []audit.DeniedRequest `json:"requests"`
}

// ClusterNodes describes the processes and disks of all nodes. Each member is in one of the two lists.
type ClusterNodes struct {
	Nodes       []NodeDetails          `json:"nodes"`
	Unreachable []peer.UnreachableNode `json:"unreachable"`
}

// ClusterJobs lists the background jobs of all nodes. Each member is in one of the two lists.
type ClusterJobs struct {
	Nodes       []NodeJobs             `json:"nodes"`
	Unreachable []peer.UnreachableNode `json:"unreachable"`
}

// ClusterTraffic holds the request counts of all nodes. Each member is in one of the two lists.
type ClusterTraffic struct {
	Nodes       []NodeTraffic          `json:"nodes"`
	Unreachable []peer.UnreachableNode `json:"unreachable"`
}

// ClusterDeniedRequests lists the denied requests of all nodes. Each member is in one of the two lists.
type ClusterDeniedRequests struct {
	Nodes       []NodeDeniedRequests   `json:"nodes"`
	Unreachable []peer.UnreachableNode `json:"unreachable"`
}

// GetClusterNodes serves GET /v1/cluster/nodes.
func (h *Handler) GetClusterNodes(r route.Request, _ route.NoBody) (out ClusterNodes, err error) {
	out.Nodes, out.Unreachable, err = peer.AskAll[NodeDetails](r.Ctx, h.Peers, peer.Request{Action: peer.ActionDetails})
	return out, err
}

// GetClusterJobs serves GET /v1/cluster/jobs.
func (h *Handler) GetClusterJobs(r route.Request, _ route.NoBody) (out ClusterJobs, err error) {
	out.Nodes, out.Unreachable, err = peer.AskAll[NodeJobs](r.Ctx, h.Peers, peer.Request{Action: peer.ActionJobs})
	return out, err
}

// GetClusterTraffic serves GET /v1/cluster/traffic.
func (h *Handler) GetClusterTraffic(r route.Request, _ route.NoBody) (out ClusterTraffic, err error) {
	out.Nodes, out.Unreachable, err = peer.AskAll[NodeTraffic](r.Ctx, h.Peers, peer.Request{Action: peer.ActionTraffic})
	return out, err
}

// GetClusterDeniedRequests serves GET /v1/cluster/denied-requests.
func (h *Handler) GetClusterDeniedRequests(r route.Request, _ route.NoBody) (out ClusterDeniedRequests, err error) {
	out.Nodes, out.Unreachable, err = peer.AskAll[NodeDeniedRequests](r.Ctx, h.Peers,
		peer.Request{Action: peer.ActionDenied})
	return out, err
}

// GetTraffic serves GET /v1/traffic.
func (h *Handler) GetTraffic(route.Request, route.NoBody) ([]audit.MinuteStats, error) {
	return h.Recent.TrafficByMinute(), nil
}

// ListDeniedRequests serves GET /v1/denied-requests.
func (h *Handler) ListDeniedRequests(route.Request, route.NoBody) ([]audit.DeniedRequest, error) {
	return h.Recent.Denied(), nil
}
