package rpc

import "context"

// Priority decides which Bulk traffic is sent first when a link between zones is saturated or limited. It does
// not delay Meta calls, but lets their handlers distinguish background jobs from clients.
type Priority uint8

// The priorities.
const (
	// Foreground is the default, for traffic that a client waits for and for urgent repair. It keeps a fair
	// share of the uplink against other TCP flows.
	Foreground Priority = iota
	// Background traffic yields to Foreground traffic and to other users of the uplink, but never stops.
	Background
)

type priorityKey struct{}

// WithPriority returns a context whose calls have priority p. The priority applies to the request, the
// response and both bodies of a Bulk call, and the context of any call's handler inherits it.
func WithPriority(ctx context.Context, p Priority) context.Context {
	if PriorityOf(ctx) == p {
		return ctx
	}
	return context.WithValue(ctx, priorityKey{}, p)
}

// PriorityOf returns the priority of ctx, which is Foreground unless WithPriority has set another.
func PriorityOf(ctx context.Context) Priority {
	if ctx == nil {
		return Foreground
	}
	p, _ := ctx.Value(priorityKey{}).(Priority)
	return p
}
