package admin

import (
	"time"

	"granary/core/layout/plan"
)

// Token is a bearer token for the admin API.
type Token struct {
	Name    string    `json:"name"`
	Scope   string    `json:"scope"` // metrics, read, keys or admin
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires,omitzero"` // absent if it never expires
	Secret  string    `json:"secret,omitempty"` // set only in the response that creates the token
	// Owner is the user who created the token, directly or through other tokens. The token works only while that user
	// is enabled and has the scope admin.
	Owner string `json:"owner,omitempty"`
}

// CreateTokenRequest is a request to create an admin token.
type CreateTokenRequest struct {
	Name         string `json:"name"`
	Scope        string `json:"scope"`                   // metrics, read, keys or admin
	ValidSeconds int64  `json:"valid_seconds,omitempty"` // 0 means no expiry
}

// JoinToken is a single-use token that lets a new node join the cluster.
type JoinToken struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
	Address string    `json:"address"` // address that the new node must be able to reach
}

// InitRequest is a request to create a new cluster on the responding node.
type InitRequest struct {
	Params // zero values select the defaults
	InitialRole
}

// JoinRequest is a request to make the responding node join an existing cluster.
type JoinRequest struct {
	Token string `json:"token"`
	InitialRole
}

// InitialRole is the role that a node proposes for itself when it creates or joins a cluster.
type InitialRole struct {
	// Zone is the node's failure domain. If empty, the configured zone is used.
	Zone string `json:"zone,omitempty"`
	// Capacity is in bytes. If 0, the configured capacity or the disk's size is used.
	Capacity uint64 `json:"capacity_bytes,omitempty"`
	// Gateway makes the node serve requests without storing data.
	Gateway bool `json:"gateway,omitempty"`
	// Confirm lists the codes of the confirmed warnings. A capacity far above the size of the node's disks needs
	// capacity_above_disks. A new cluster with an erasure code may need no_spare_fragment or
	// zone_loss_destroys_data.
	Confirm []string `json:"confirm,omitempty"`
}

// EmptyResponse is the response of operations that return no data.
type EmptyResponse struct{}

// Error is the response body of a failed request.
type Error struct {
	Status  int    `json:"-"`
	Code    string `json:"code"`           // stable identifier for programs, such as no_such_bucket
	Message string `json:"message"`        // description for people
	Hint    string `json:"hint,omitempty"` // remedy, if one is known
	// Notices holds the planner's reasons for rejecting a layout.
	Notices []plan.Notice `json:"notices,omitempty"`
}

// Error returns the message, followed by the hint on a new line.
func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Message
	}
	return e.Message + "\n" + e.Hint
}
