package rt

import (
	"bytes"
	"context"
	"encoding/base32"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

// NodeID names a node. It is the node's Ed25519 public key, to which its connections are pinned. The zero
// value names no node.
type NodeID [32]byte

var idEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// String returns the id in 52 lower-case base32 characters.
func (n NodeID) String() string { return idEncoding.EncodeToString(n[:]) }

// Short returns the first 8 characters of String, which tell nodes apart in a log.
func (n NodeID) Short() string { return n.String()[:8] }

// Compare orders ids by their bytes.
func (n NodeID) Compare(o NodeID) int { return bytes.Compare(n[:], o[:]) }

// IsZero reports whether n names no node.
func (n NodeID) IsZero() bool { return n == NodeID{} }

// ErrTimeout is returned by the timed waits of this package (Waiter.ParkFor, Queue.GetFor) when their
// duration ends before the context.
var ErrTimeout = errors.New("rt: wait timed out")

// Forever is the nil context, which never ends. A wait with it ends only by its event, or with the node.
var Forever context.Context

// Abandoned reports whether a request's client is gone: the context was cancelled, and not because the node
// stops.
func Abandoned(env Env, request context.Context) bool {
	return errors.Is(request.Err(), context.Canceled) && env.Background().Err() == nil
}

// Jitter returns a random duration from half of mean to one and a half, so that nodes do not act together.
func Jitter(r *rand.Rand, mean time.Duration) time.Duration {
	return mean/2 + time.Duration(r.Int64N(int64(mean)))
}

// Env is one node's access to time, randomness, tasks and waiting. The package documentation has the rules.
type Env interface {
	// Self is the node's own id.
	Self() NodeID

	// Now reads the node's monotonic clock. It is never negative, and never decreases while the node runs.
	// Its origin is arbitrary, and differs after each start.
	Now() time.Duration
	// Wall is the node's wall clock in UTC. It may be wrong, and may jump in either direction.
	Wall() time.Time
	// Rand returns the node's random stream with a name, safe for concurrent use. Streams are independent:
	// draws from one do not affect another. They are predictable; for keys and tokens use Secret.
	Rand(stream string) *rand.Rand
	// Secret returns n unpredictable bytes.
	Secret(n int) []byte

	// Sleep waits for d. It returns early, with the context's error, when ctx ends.
	Sleep(ctx context.Context, d time.Duration) error
	// Background returns the context that ends when the node stops.
	Background() context.Context
	// WithCancel returns a child of ctx that ends when cancel is called or ctx ends.
	WithCancel(ctx context.Context) (context.Context, context.CancelFunc)
	// WithTimeout is WithCancel whose child also ends after d of monotonic time, with
	// context.DeadlineExceeded. The child's Deadline is on the monotonic clock; use Remaining to read it.
	WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc)
	// Remaining is the time until ctx's deadline; ok is false if it has none.
	Remaining(ctx context.Context) (d time.Duration, ok bool)

	// Charge accounts for a computation over the given bytes, which the task has just made. In the simulator
	// it waits for as long as that takes on the node's processors. In production the time has already passed,
	// and it does nothing. Do not call it under a Locker.
	Charge(w Work, bytes int)

	// Spawn starts f as a task of the node. Only this package calls it. Other code uses a Group.
	Spawn(name string, f func())
	// NewLock returns a lock for short sections.
	NewLock() Locker
	// NewWaiter returns a Waiter without a token.
	NewWaiter() Waiter
	// NewPool returns an empty Pool.
	NewPool() Pool

	Logger
	Meter

	// Buggify reports whether the code shall show a rare but legal behaviour here. p is the probability if
	// the run has enabled the site. It is always false in production.
	// Source: FoundationDB.
	Buggify(name string, p float64) bool
	// Sometimes records that a rare state was reached (cond true). No-op in production.
	Sometimes(name string, cond bool)
	// Always asserts a property that must hold. In production a violation is logged and counted; in the
	// simulator it fails the run. If a violation must stop the node, panic with Broken instead.
	Always(cond bool, what string)
}

// Work is a kind of computation that takes long enough for Env.Charge.
type Work uint8

// The kinds of Work, and how many there are.
const (
	MD5    Work = iota // of content, for its ETag
	SHA256             // of content, for its signature
	BLAKE3             // of a block
	Zstd               // compression of a block; decompression takes next to no time
	Works
)

// Waiter is the one blocking primitive: a semaphore that holds at most one token. At most one task may wait
// on it at a time.
type Waiter interface {
	// Park takes the token, and waits for it if there is none. If ctx ends first, Park returns ctx's error
	// and takes no token. With Forever, the nil context, it waits without limit.
	Park(ctx context.Context) error
	// ParkFor is Park that returns ErrTimeout after d. With d <= 0 it does not wait.
	ParkFor(ctx context.Context, d time.Duration) error
	// Unpark leaves a token. If one is there already, the second is lost.
	Unpark()
}

// Locker is a lock for a short section that does not wait.
type Locker interface {
	Lock()
	Unlock()
}

// Pool keeps unused memory for reuse, as sync.Pool does. It may drop any of it. Safe for concurrent use.
type Pool interface {
	// Get removes a value and returns it; nil if there is none.
	Get() any
	// Put adds a value, a pointer, that the caller no longer uses.
	Put(any)
}

// Reuse returns a value from a pool of *T, with its old content, or else a new one.
func Reuse[T any](p Pool) *T {
	if v := p.Get(); v != nil {
		return v.(*T)
	}
	return new(T)
}

// Logger writes structured lines; kv are alternating names and values. The Env adds time, node and task.
type Logger interface {
	Debug(msg string, kv ...any)
	Info(msg string, kv ...any)
	Warn(msg string, kv ...any)
	Error(msg string, kv ...any)
}

// Meter records measurements. labels are alternating names and values. Use few labels, with few distinct
// values, and always the same label names for one metric.
type Meter interface {
	// Count adds delta to a counter.
	Count(name string, delta float64, labels ...string)
	// Gauge sets a gauge.
	Gauge(name string, value float64, labels ...string)
	// Observe adds a value, in seconds for durations, to a histogram.
	Observe(name string, value float64, labels ...string)
}

// Broken is the panic value of a broken invariant. The node must stop before it does harm.
type Broken struct{ What string }

func (b Broken) Error() string { return "broken invariant: " + b.What }

// Break panics with Broken.
func Break(format string, args ...any) {
	panic(Broken{What: fmt.Sprintf(format, args...)})
}
