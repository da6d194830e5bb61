package conditional

import (
	"context"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Reply is one replica's reply to a read or to a Paxos request.
type Reply = quorum.Reply[*replica.FetchResponse]

// Round is one Paxos request, sent to all replicas of a row.
type Round = quorum.Round[*replica.FetchResponse]

// Replicas is a coordinator's access to the replicas of a row. subject describes the row in error messages.
type Replicas interface {
	// Call sends a Paxos request to one replica, which may be this node.
	Call(ctx context.Context, to rt.NodeID, req *replica.PaxosRequest) (*replica.FetchResponse, error)
	// ReadNearest reads a row from the nearest replica, and ignores pending proposals.
	ReadNearest(ctx context.Context, row replica.RowQuery, subject string) (Read, error)
	// ReadMonotonic returns a current state of a row that a write quorum holds.
	ReadMonotonic(ctx context.Context, row replica.RowQuery, subject string) (Read, error)
	// NewRead returns a Read without replies, which takes ownership of round. If round is nil, the Read can only join
	// replies, and must not be awaited or ended.
	NewRead(view migration.View, row replica.RowQuery, subject string, round *Round) Read
}

// Read is a read of one row and its dependent rows: the join of the replies received so far. It is used by one task,
// which ends it with Close or Abandon.
type Read interface {
	// View returns the replica sets from which the row is read.
	View() migration.View
	// Replies returns the replies that have been joined.
	Replies() []Reply
	// Row returns the encoded join of the row itself, or nil if no reply has the row.
	Row() []byte
	// Batch returns the joined rows in the form in which they may be sent to a replica.
	Batch() []replica.Row
	// Holders reports whether the replies show that a write quorum of every live set holds the joined rows. others
	// lists the replicas that are not known to hold them.
	Holders() (quorate bool, others []rt.NodeID, err error)

	// AddReply joins a reply. A reply with malformed rows or timestamps from the future is left out of Replies.
	AddReply(Reply)
	// AddRows joins rows that no replica has returned.
	AddRows([]replica.Row) error
	// AwaitExpectedReply joins one more reply. It returns false if the remaining replicas are overdue.
	AwaitExpectedReply(context.Context) bool

	// Close ends the read, and starts read repair.
	Close()
	// Abandon ends the read without read repair.
	Abandon()
}

// Topology tells a coordinator where the replicas of a row are.
type Topology interface {
	quorum.LayoutSource
	// View returns the live replica sets of a hash prefix.
	View(layout.Prefix) (migration.View, error)
	// Nearest returns a copy of the nodes, ordered by their distance from this node.
	Nearest([]rt.NodeID) []rt.NodeID
	// Describe returns a node's name for messages.
	Describe(rt.NodeID) string
}

// Config holds the dependencies of a Coordinator. All are required.
type Config struct {
	Env           rt.Env
	Clock         *hlc.Clock
	Registry      *replica.Registry
	Replicas      Replicas
	Topology      Topology
	Quorum        *quorum.RoundRunner
	ExpectedDelay quorum.ExpectedDelay
}

// Coordinator runs the conditional writes of one node. It keeps no state between calls, and is safe for concurrent use.
type Coordinator struct{ config Config }

// New returns a Coordinator.
func New(c Config) *Coordinator { return &Coordinator{config: c} }

// newClient returns a client for one operation on a row.
func (c *Coordinator) newClient(row replica.RowQuery, subject string) *client {
	return &client{Config: &c.config, row: row, subject: subject}
}
