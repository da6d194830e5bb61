package table

import (
	"context"
	"errors"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// methodPaxos runs one Paxos phase (prepare, accept or learn) of a conditional write on a replica and
// returns the row.
var methodPaxos = rpc.NewMethod[replica.PaxosRequest, replica.FetchResponse]("table.paxos", rpc.Meta)

func (t *Tables) handlePaxos(ctx context.Context, from rt.NodeID, req *replica.PaxosRequest) (*replica.FetchResponse,
	error) {
	if err := t.LearnLayout(ctx, from, req.Row.PK, req.Plan); err != nil {
		return nil, err
	}
	if err := t.Repairer.CheckUploadAge(ctx, req.Row.PK, req.Began, req.Plan); err != nil {
		return nil, err
	}

	resp := &replica.FetchResponse{}
	read := func(r *replica.Reader) (err error) {
		*resp = replica.FetchResponse{}
		if req.Phase == replica.Learn {
			return nil
		}
		if resp.Rows, err = t.runQuery(r, req.Row.Query); err == nil {
			resp.Purged, err = r.PurgeMark()
		}
		return err
	}

	p, err := answerDespiteLoss(ctx, t, func() (replica.PaxosReply, error) {
		return t.Store.HandlePaxosRequest(ctx, req, t.maxAcceptableStamp(req.StampFloor), read)
	})
	if missing, ok := errors.AsType[*replica.MissingDependentsError](err); ok {
		return &replica.FetchResponse{MissingDependents: missing.Dependents}, nil
	}
	var refusal *replica.Refusal
	if errors.As(err, &refusal) {
		return &replica.FetchResponse{Code: refusal.Code, Msg: refusal.Msg}, nil
	}
	if err != nil {
		return nil, t.Repairer.ReportFutureStamp(from, err)
	}
	resp.PaxosReply = p
	return resp, nil
}
