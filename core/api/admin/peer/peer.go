package peer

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

	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/members"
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

// Action selects what a Request asks for. The values are sent between nodes, and must not change.
type Action string

// The actions that one node can ask of another.
const (
	ActionDetails   Action = "details"
	ActionJobs      Action = "jobs"
	ActionTraffic   Action = "traffic"
	ActionDenied    Action = "denied-requests"
	ActionPauseJob  Action = "pause-job"
	ActionResumeJob Action = "resume-job"

	ActionLostBlocks Action = "lost-blocks" // Request.Blocks has the hash after which the page starts
	ActionMarkLost   Action = "mark-lost"

	ActionRunLifecycle Action = "run-lifecycle" // Request.Job is the name of a bucket

	ActionFlushIndex Action = "flush-k2v-index"
)

// Request asks a node for a report on itself, or for an action that only it can perform.
type Request struct {
	Action Action   `cbor:"1,keyasint"`
	Job    string   `cbor:"2,keyasint,omitempty"`
	Blocks []string `cbor:"3,keyasint,omitempty"` // block hashes in hexadecimal
}

// response carries the API's own JSON, which tolerates added fields, so that it needs no second schema.
type response struct {
	JSON []byte `cbor:"1,keyasint"`
	// Status is the HTTP status of a failure, in which case JSON is an Error. It is 0 on success.
	Status int `cbor:"2,keyasint,omitempty"`
}

// decodeFailure returns the error that a response carries. It rejects a status that does not denote an error,
// because the caller sends that status to the operator.
func (r *response) decodeFailure() (*route.Error, error) {
	if r.Status < 400 || r.Status > 599 {
		return nil, fmt.Errorf("responded with the invalid status %d", r.Status)
	}
	failure := &route.Error{Status: r.Status}
	return failure, json.Unmarshal(r.JSON, failure)
}

// methodPeer asks a node for a report on itself, or for an action that only it can perform, on behalf of an
// operator who is signed in at the caller.
var methodPeer = rpc.NewMethod[Request, response]("admin.peer", rpc.Meta)

// Endpoint connects a node's admin API to those of the other members. It sends nothing except during an
// operator's request. The calling node checks the operator's scope and writes the audit log.
type Endpoint struct {
	rpc   *rpc.Endpoint
	local atomic.Pointer[Client] // nil until Client.Listen is called
}

// NewEndpoint registers the RPC handler with an endpoint that has not been started.
func NewEndpoint(endpoint *rpc.Endpoint) *Endpoint {
	e := &Endpoint{rpc: endpoint}
	rpc.Handle(endpoint, methodPeer, func(ctx context.Context, _ rt.NodeID, req *Request) (*response, error) {
		c := e.local.Load()
		if c == nil {
			return nil, errors.New("the node is still starting")
		}
		return c.serve(ctx, req)
	})
	return e
}

// Client sends requests to the members of the cluster, including this node.
type Client struct {
	Env      rt.Env
	Endpoint *Endpoint
	// Members describes the cluster as this node sees it.
	Members func() membership.Status
	// Local performs a request on this node, and returns a result that can be encoded as JSON.
	Local func(context.Context, *Request) (any, error)
}

// Listen makes c serve the requests of other nodes, in place of any earlier Client of the same Endpoint.
func (c *Client) Listen() { c.Endpoint.local.Store(c) }

// WithTimeout returns a context for calls to any members, whose timeout allows for slow links.
func (c *Client) WithTimeout(ctx context.Context, base time.Duration) (context.Context, context.CancelFunc) {
	return c.Endpoint.rpc.WithTimeout(ctx, base)
}

// serve performs a request on this node. A failure of the request is part of the response, so that the calling node
// can pass it on to the operator unchanged.
func (c *Client) serve(ctx context.Context, req *Request) (*response, error) {
	out, err := c.Local(ctx, req)
	resp := &response{}
	if err != nil {
		e := route.ToError(err)
		out, resp.Status = e, e.Status
	}
	resp.JSON, err = json.Marshal(out)
	return resp, err
}

// Ask sends a request to a member, which may be this node, and decodes the response. All errors are *Error.
func Ask[T any](ctx context.Context, c *Client, n membership.NodeStatus, req Request) (out T, err error) {
	var resp *response
	switch {
	case n.ID == c.Env.Self():
		resp, err = c.serve(ctx, &req)
	case !n.Connected:
		err = errors.New("offline")
	default:
		resp, err = methodPeer.Call(ctx, c.Endpoint.rpc, n.ID, &req)
	}

	if err == nil && resp.Status == 0 {
		err = json.Unmarshal(resp.JSON, &out)
	} else if err == nil {
		var failure *route.Error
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
	return out, &route.Error{Status: http.StatusServiceUnavailable, Code: "node_unreachable", Message: err.Error()}
}

// AskNamed is like Ask for the node with a name or ID. An empty name means this node.
func AskNamed[T any](ctx context.Context, c *Client, name string, req Request) (out T, err error) {
	if name == "" {
		return Ask[T](ctx, c, membership.NodeStatus{ID: c.Env.Self()}, req)
	}
	n, err := route.FindNode(c.Members(), name)
	if err != nil {
		return out, err
	}
	out, err = Ask[T](ctx, c, n, req)
	if e, ok := errors.AsType[*route.Error](err); ok {
		e.Message = fmt.Sprintf("node %s: %s", members.DisplayName(n), e.Message)
	}
	return out, err
}

// AskAll collects the responses of all members in the order of their names. A member that does not respond is
// listed in unreachable.
func AskAll[T any](ctx context.Context, c *Client, req Request) (
	reports []T, unreachable []UnreachableNode, err error) {
	nodes := slices.DeleteFunc(slices.Clone(c.Members().Nodes),
		func(n membership.NodeStatus) bool { return n.Removed })
	if len(nodes) == 0 { // not in a cluster yet
		nodes = []membership.NodeStatus{{ID: c.Env.Self()}}
	}
	slices.SortStableFunc(nodes,
		func(a, b membership.NodeStatus) int {
			return strings.Compare(members.DisplayName(a), members.DisplayName(b))
		})

	limited, cancel := c.WithTimeout(ctx, peerTimeout)
	defer cancel()
	results, failures := make([]T, len(nodes)), make([]error, len(nodes))
	err = rt.Each(ctx, c.Env, "ask node", peerConcurrency, len(nodes), func(_ context.Context, i int) error {
		results[i], failures[i] = Ask[T](limited, c, nodes[i], req)
		return nil
	})

	// The API promises lists, even if they are empty.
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
