package table

import (
	"context"
	"errors"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// methodPaxos runs one Paxos phase (prepare, accept or learn) of a conditional write on a replica and
// returns the row.
var methodPaxos = rpc.NewMethod[replica.PaxosRequest, fetchResponse]("table.paxos", rpc.Meta)

func (t *Tables) handlePaxos(ctx context.Context, from rt.NodeID, req *replica.PaxosRequest) (*fetchResponse, error) {
	resp := &fetchResponse{}
	read := func(r *replica.Reader) (err error) {
		*resp = fetchResponse{}
		if req.Phase == replica.Learn {
			return nil
		}
		if resp.Rows, err = t.runQuery(r, req.Row.Query); err == nil {
			resp.Purged, err = r.PurgeMark()
		}
		return err
	}
	p, err := answerDespiteLoss(ctx, t, func() (replica.PaxosReply, error) {
		return t.HandlePaxosRequest(ctx, req, t.maxAcceptableStamp(req.StampFloor), read)
	})
	var refusal *replica.Refusal
	if errors.As(err, &refusal) {
		return &fetchResponse{Code: refusal.Code, Msg: refusal.Msg}, nil
	}
	if err != nil {
		return nil, t.ReportFutureStamp(from, err)
	}
	resp.PaxosReply = p
	return resp, nil
}

// paxosVoteOf converts the reply to a replica.PaxosRequest into a vote. A rejected ballot maps to TooOld,
// because a higher ballot may succeed.
func paxosVoteOf(reply quorum.Reply[*fetchResponse]) quorum.WriteAnswer {
	v := reply.Value
	switch {
	case reply.Err != nil && isDefiniteFailure(reply.Err):
		return quorum.WriteAnswer{Vote: quorum.Refused, Err: reply.Err}
	case reply.Err != nil:
		return quorum.WriteAnswer{Vote: quorum.Failed, Err: reply.Err}
	case v.Code != "":
		return quorum.WriteAnswer{Vote: quorum.Refused, Err: &replica.Refusal{Code: v.Code, Msg: v.Msg}}
	case !v.OK:
		return quorum.WriteAnswer{Vote: quorum.TooOld, Head: v.Promised.Stamp}
	case v.InSync:
		return quorum.WriteAnswer{Vote: quorum.Newest}
	}
	return quorum.WriteAnswer{Vote: quorum.Stored}
}
