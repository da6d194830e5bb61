package quorum

import (
	"context"
	"errors"

	"granary/core/cluster/migration"
	"granary/core/rt"
)

// LayoutSource fetches the layout that a node knows. That layout is at least as new as any by which the node
// has refused a request. The node may be this one.
type LayoutSource interface {
	Learn(context.Context, rt.NodeID) error
}

// Learn reports whether a request that replicas refused for its old layout has another plan now. It fetches
// their layouts, one after the other, until replanned says so. Only that counts: the layout may have come by
// gossip, or by a fetch that failed later, and one replica may know less than the next.
func Learn(ctx context.Context, t LayoutSource, fails []Failure, replanned func() bool) bool {
	for _, f := range fails {
		if !errors.Is(f.Err, migration.ErrOldLayout) || ctx.Err() != nil {
			continue
		}
		if replanned() {
			return true
		}
		_ = t.Learn(ctx, f.Node) // if it fails, the request ends with the refusal
		if replanned() {
			return ctx.Err() == nil
		}
	}
	return false
}

// Replanned returns a function that reports whether view has another plan than old.
func Replanned(old migration.Plan, view func() (migration.View, error)) func() bool {
	return func() bool {
		now, err := view()
		return err == nil && now.Plan() != old
	}
}

// Planned makes an attempt with a view. If replicas refuse it because its layout is old, it fetches theirs
// and makes another attempt. Versions of layouts only grow, so this ends. The attempt returns the replicas
// that failed.
//
// Errors: those of view and of the last attempt.
func Planned(ctx context.Context, env rt.Env, t LayoutSource, view func() (migration.View, error),
	attempt func(migration.View) ([]Failure, error)) error {
	for {
		v, err := view()
		if err != nil {
			return err
		}
		fails, err := attempt(v)
		if err == nil || !Learn(ctx, t, fails, Replanned(v.Plan(), view)) {
			return err
		}
		env.Sometimes("planned again with a newer layout", true)
	}
}
