package rt

import "context"

// Input is the connection from which a request reads its body. It lets the request combine work on the data that has
// arrived, without ever waiting for data that has not. It is safe for concurrent use.
type Input interface {
	// BytesRead returns the total number of bytes that have been read from the connection.
	BytesRead() int64
	// OnStall makes every read that finds no data call f before it waits. f must not block. It replaces the previous
	// function, and may be nil.
	OnStall(f func())
}

type inputKey struct{}

// WithInput returns a context for the requests that are read from in, one at a time.
func WithInput(ctx context.Context, in Input) context.Context {
	return context.WithValue(ctx, inputKey{}, in)
}

// InputFrom returns the Input of a request, or nil if it has none.
func InputFrom(ctx context.Context) Input {
	in, _ := ctx.Value(inputKey{}).(Input)
	return in
}
