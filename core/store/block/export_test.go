package block

import "context"

// AwaitPending waits at this node for the blocks that a row refers to.
func (s *Store) AwaitPending(ctx context.Context, pending ...PendingBlock) error {
	needs, err := MarshalPending(pending)
	if err != nil {
		return err
	}
	return s.awaitPending(ctx, needs)
}
