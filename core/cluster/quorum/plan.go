package quorum

import (
	"context"
	"errors"

	"granary/core/cluster/migration"
	"granary/core/rt"
)

// LayoutSource fetches the layout from a node, which may be the local node. The fetched layout is at least as
// new as any layout on the basis of which that node has rejected a request.
type LayoutSource interface {
	FetchDocument(context.Context, rt.NodeID) error
}

// RefreshLayout fetches the layout from each replica that rejected a request with migration.ErrOldLayout,
// until planChanged returns true. It reports whether the request should be retried with the new plan. Only
// planChanged decides this, because the layout may arrive by gossip or through a fetch that later fails, and
// one replica may know less than the next.
func RefreshLayout(ctx context.Context, t LayoutSource, failures []ReplicaFailure, planChanged func() bool) bool {
	for _, f := range failures {
		if !errors.Is(f.Err, migration.ErrOldLayout) || ctx.Err() != nil {
			continue
		}
		if planChanged() {
			return true
		}
		_ = t.FetchDocument(ctx, f.Node) // if this fails, the request ends with the replica's rejection
		if planChanged() {
			return ctx.Err() == nil
		}
	}
	return false
}

// PlanChanged returns a function that reports whether the plan of the current view differs from old.
func PlanChanged(old migration.Plan, view func() (migration.View, error)) func() bool {
	return func() bool {
		now, err := view()
		return err == nil && now.Plan() != old
	}
}

// RetryOnOldLayout calls attempt with the current view. If replicas reject the attempt because its layout is
// outdated, it fetches their layout and tries again. The loop terminates because layout versions only
// increase. attempt must return the replicas that failed.
//
// Errors: from view, or from the last attempt.
func RetryOnOldLayout(ctx context.Context, env rt.Env, t LayoutSource, view func() (migration.View, error),
	attempt func(migration.View) ([]ReplicaFailure, error)) error {
	for {
		v, err := view()
		if err != nil {
			return err
		}
		fails, err := attempt(v)
		if err == nil || !RefreshLayout(ctx, t, fails, PlanChanged(v.Plan(), view)) {
			return err
		}
		env.Sometimes("planned again with a newer layout", true)
	}
}
