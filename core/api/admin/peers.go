package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"granary/core/api/audit"
	"granary/core/cluster/membership"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// A report of the whole cluster queries peerConcurrency nodes at a time, and waits peerTimeout for all of them.
const (
	peerConcurrency = 128
	peerTimeout     = 3 * time.Second
)

// NodeRef identifies the node that a part of a report describes.
type NodeRef struct {
	ID   string `json:"id"`
	Name string `json:"name,omitempty"`
}

// UnreachableNode is a member that is missing from a report.
type UnreachableNode struct {
	NodeRef
	Error string `json:"error"` // why the node did not report
}

// NodeDetails describes the process and the disks of one node.
type NodeDetails struct {
	NodeRef
	UptimeSeconds float64 `json:"uptime_seconds"`
	// Disks lists the data disks. The entry of a node with a single disk has only the sizes and the error.
	Disks []Disk `json:"disks"`
}

// NodeJobs lists the background jobs of one node.
type NodeJobs struct {
	NodeRef
	Jobs []Job `json:"jobs"`
}

// NodeTraffic holds one node's request counts for each minute of the last hour, oldest first.
type NodeTraffic struct {
	NodeRef
	Minutes []audit.MinuteStats `json:"minutes"`
}

// NodeDeniedRequests lists the latest requests that one node denied, newest first.
type NodeDeniedRequests struct {
	NodeRef
	Requests []audit.DeniedRequest `json:"requests"`
}

// ClusterNodes describes the processes and disks of all nodes. Each member is in one of the two lists.
type ClusterNodes struct {
	Nodes       []NodeDetails     `json:"nodes"`
	Unreachable []UnreachableNode `json:"unreachable"`
}

// ClusterJobs lists the background jobs of all nodes. Each member is in one of the two lists.
type ClusterJobs struct {
	Nodes       []NodeJobs        `json:"nodes"`
	Unreachable []UnreachableNode `json:"unreachable"`
}

// ClusterTraffic holds the request counts of all nodes. Each member is in one of the two lists.
type ClusterTraffic struct {
	Nodes       []NodeTraffic     `json:"nodes"`
	Unreachable []UnreachableNode `json:"unreachable"`
}

// ClusterDeniedRequests lists the denied requests of all nodes. Each member is in one of the two lists.
type ClusterDeniedRequests struct {
	Nodes       []NodeDeniedRequests `json:"nodes"`
	Unreachable []UnreachableNode    `json:"unreachable"`
}

// peerAction selects what a peerRequest asks for. The values are sent between nodes, and must not change.
type peerAction string

const (
	actionDetails   peerAction = "details"
	actionJobs      peerAction = "jobs"
	actionTraffic   peerAction = "traffic"
	actionDenied    peerAction = "denied-requests"
	actionPauseJob  peerAction = "pause-job"
	actionResumeJob peerAction = "resume-job"

	actionLostBlocks peerAction = "lost-blocks" // peerRequest.Blocks has the hash after which the page starts
	actionMarkLost   peerAction = "mark-lost"

	actionRunLifecycle peerAction = "run-lifecycle" // peerRequest.Job is the name of a bucket
)

type peerRequest struct {
	Action peerAction `cbor:"1,keyasint"`
	Job    string     `cbor:"2,keyasint,omitempty"`
	Blocks []string   `cbor:"3,keyasint,omitempty"` // block hashes in hexadecimal
}

// peerResponse carries the API's own JSON, which tolerates added fields, so that it needs no second schema.
type peerResponse struct {
	JSON []byte `cbor:"1,keyasint"`
	// Status is the HTTP status of a failure, in which case JSON is an Error. It is 0 on success.
	Status int `cbor:"2,keyasint,omitempty"`
}

// decodeFailure returns the error that a response carries. It rejects a status that does not denote an error,
// because the caller sends that status to the operator.
func (r *peerResponse) decodeFailure() (*Error, error) {
	if r.Status < 400 || r.Status > 599 {
		return nil, fmt.Errorf("responded with the invalid status %d", r.Status)
	}
	failure := &Error{Status: r.Status}
	return failure, json.Unmarshal(r.JSON, failure)
}

// methodPeer asks a node for a report on itself, or for a peerAction that only it can perform, on behalf of an
// operator who is signed in at the caller.
var methodPeer = rpc.NewMethod[peerRequest, peerResponse]("admin.peer", rpc.Meta)

// Peers connects a node's admin API to those of the other members. It sends nothing except during an
// operator's request. The calling node checks the operator's scope and writes the audit log.
type Peers struct {
	endpoint *rpc.Endpoint
	local    atomic.Pointer[Handler] // nil until a Handler is created with these Peers
}

// NewPeers registers the RPC handler with an endpoint that has not been started.
func NewPeers(endpoint *rpc.Endpoint) *Peers {
	p := &Peers{endpoint: endpoint}
	rpc.Handle(endpoint, methodPeer, func(ctx context.Context, _ rt.NodeID, req *peerRequest) (*peerResponse, error) {
		h := p.local.Load()
		if h == nil {
			return nil, errors.New("the node is still starting")
		}
		return h.servePeer(ctx, req)
	})
	return p
}

func (h *Handler) servePeer(ctx context.Context, req *peerRequest) (_ *peerResponse, err error) {
	f := h.ProcessInfo(ctx)
	self := NodeRef{h.Env.Self().String(), f.Name}
	var out any
	switch req.Action {
	case actionDetails:
		if len(f.Disks) == 0 {
			f.Disks = []Disk{{Total: f.DiskTotal, Free: f.DiskFree, Error: f.DiskError}}
		}
		out = NodeDetails{self, f.Uptime.Seconds(), f.Disks}
	case actionJobs:
		out = NodeJobs{self, h.localJobs()}
	case actionTraffic:
		out = NodeTraffic{self, h.Recent.TrafficByMinute()}
	case actionDenied:
		out = NodeDeniedRequests{self, h.Recent.Denied()}
	case actionPauseJob:
		out, err = h.updateJob(req.Job, (*job.Job).Pause)
	case actionResumeJob:
		out, err = h.updateJob(req.Job, (*job.Job).Resume)
	case actionRunLifecycle:
		out, err = self, h.requestLifecycleScan(req.Job)
	case actionLostBlocks:
		out, err = h.localLostBlocks(req.Blocks)
	case actionMarkLost:
		out, err = h.markLostLocally(ctx, req.Blocks)
	default:
		err = badRequest("the node does not support the request %.40q: upgrade it", req.Action)
	}
	resp := &peerResponse{}
	if err != nil {
		e := toError(err)
		out, resp.Status = e, e.Status
	}
	resp.JSON, err = json.Marshal(out)
	return resp, err
}

// askNode sends a request to a member, which may be this node, and decodes the response. All errors are *Error.
func askNode[T any](ctx context.Context, h *Handler, n membership.NodeStatus, req peerRequest) (out T, err error) {
	var resp *peerResponse
	switch {
	case n.ID == h.Env.Self():
		resp, err = h.servePeer(ctx, &req)
	case !n.Connected || h.Peers == nil:
		err = errors.New("offline")
	default:
		resp, err = methodPeer.Call(ctx, h.Peers.endpoint, n.ID, &req)
	}
	if err == nil && resp.Status == 0 {
		err = json.Unmarshal(resp.JSON, &out)
	} else if err == nil {
		var failure *Error
		if failure, err = resp.decodeFailure(); err == nil {
			return out, failure
		}
	}
	switch {
	case err == nil:
		return out, nil
	case ctx.Err() != nil:
		err = errors.New("did not respond in time")
	}
	return out, &Error{Status: http.StatusServiceUnavailable, Code: "node_unreachable", Message: err.Error()}
}

// askNamedNode is like askNode for the node with a name or ID. An empty name means this node.
func askNamedNode[T any](ctx context.Context, h *Handler, name string, req peerRequest) (out T, err error) {
	if name == "" {
		return askNode[T](ctx, h, membership.NodeStatus{ID: h.Env.Self()}, req)
	}
	n, err := h.findNode(h.Cluster.Status(), name)
	if err != nil {
		return out, err
	}
	out, err = askNode[T](ctx, h, n, req)
	if e, ok := errors.AsType[*Error](err); ok {
		e.Message = fmt.Sprintf("node %s: %s", displayName(n), e.Message)
	}
	return out, err
}

// askAllNodes collects the responses of all members in the order of their names. A member that does not respond is
// listed in unreachable.
func askAllNodes[T any](ctx context.Context, h *Handler, req peerRequest) (
	reports []T, unreachable []UnreachableNode, err error) {
	nodes := slices.DeleteFunc(slices.Clone(h.Cluster.Status().Nodes),
		func(n membership.NodeStatus) bool { return n.Removed })
	if len(nodes) == 0 { // not in a cluster yet
		nodes = []membership.NodeStatus{{ID: h.Env.Self()}}
	}
	slices.SortStableFunc(nodes,
		func(a, b membership.NodeStatus) int { return strings.Compare(displayName(a), displayName(b)) })
	limited, cancel := h.Env.WithTimeout(ctx, peerTimeout)
	defer cancel()
	results, failures := make([]T, len(nodes)), make([]error, len(nodes))
	err = rt.Each(ctx, h.Env, "ask node", peerConcurrency, len(nodes), func(_ context.Context, i int) error {
		results[i], failures[i] = askNode[T](limited, h, nodes[i], req)
		return nil
	})
	reports, unreachable = []T{}, []UnreachableNode{}
	for i, n := range nodes {
		if failures[i] == nil {
			reports = append(reports, results[i])
		} else {
			unreachable = append(unreachable,
				UnreachableNode{NodeRef{n.ID.String(), n.Member.Name}, failures[i].Error()})
		}
	}
	return reports, unreachable, err
}

func (h *Handler) getClusterNodes(r request, _ NoBody) (out ClusterNodes, err error) {
	out.Nodes, out.Unreachable, err = askAllNodes[NodeDetails](r.ctx, h, peerRequest{Action: actionDetails})
	return out, err
}

func (h *Handler) getClusterJobs(r request, _ NoBody) (out ClusterJobs, err error) {
	out.Nodes, out.Unreachable, err = askAllNodes[NodeJobs](r.ctx, h, peerRequest{Action: actionJobs})
	return out, err
}

func (h *Handler) getClusterTraffic(r request, _ NoBody) (out ClusterTraffic, err error) {
	out.Nodes, out.Unreachable, err = askAllNodes[NodeTraffic](r.ctx, h, peerRequest{Action: actionTraffic})
	return out, err
}

func (h *Handler) getClusterDeniedRequests(r request, _ NoBody) (out ClusterDeniedRequests, err error) {
	out.Nodes, out.Unreachable, err = askAllNodes[NodeDeniedRequests](r.ctx, h, peerRequest{Action: actionDenied})
	return out, err
}
