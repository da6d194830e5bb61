package restart

import (
	"context"
	"errors"
	"fmt"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// ErrWouldNotStart means that a node was not restarted because it would fail to start again.
var ErrWouldNotStart = rpc.RegisterError("restart.would_not_start", errors.New("the node would not start again"))

// methodCheck asks a node whether it would start again with its installed program and current configuration.
var methodCheck = rpc.NewMethod[struct{}, struct{}]("restart.check", rpc.Meta)

// CheckStart asks a node whether it would start again after a restart.
//
// Errors: ErrWouldNotStart, RPC errors.
func (co *Coordinator) CheckStart(ctx context.Context, node rt.NodeID) error {
	_, err := methodCheck.Call(ctx, co.config.Endpoint, node, &struct{}{})
	return err
}

func (co *Coordinator) handleCheck(ctx context.Context, _ rt.NodeID, _ *struct{}) (*struct{}, error) {
	if co.config.Check != nil {
		if err := co.config.Check(ctx); err != nil {
			co.config.Env.Warn("this node would not start again after a restart", "err", err)
			return nil, fmt.Errorf("%w: %w", ErrWouldNotStart, err)
		}
	}
	return &struct{}{}, nil
}
