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

// NodeID identifies a node. It is the node's Ed25519 public key, to which its connections are pinned. The
// zero value is not the ID of any node.
type NodeID [32]byte

var idEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// String returns the ID as 52 lower-case base32 characters.
func (n NodeID) String() string { return idEncoding.EncodeToString(n[:]) }

// ParseNodeID is the inverse of NodeID.String. ok is false for any other text, including a prefix of an ID.
func ParseNodeID(text string) (id NodeID, ok bool) {
	raw, err := idEncoding.DecodeString(text)
	if err != nil || len(raw) != len(id) {
		return NodeID{}, false
	}
	return NodeID(raw), NodeID(raw).String() == text
}

// Short returns the first 8 characters of String, which are enough to distinguish nodes in a log.
func (n NodeID) Short() string { return n.String()[:8] }

// Compare orders node IDs bytewise.
func (n NodeID) Compare(o NodeID) int { return bytes.Compare(n[:], o[:]) }

// IsZero reports whether n is the zero NodeID.
func (n NodeID) IsZero() bool { return n == NodeID{} }

// ErrTimeout is returned by Waiter.ParkFor and Queue.GetFor when their timeout expires before the context is
// done.
var ErrTimeout = errors.New("rt: wait timed out")

// Forever is a nil context, which is never cancelled. A wait with it ends only when the awaited event occurs
// or the node stops.
var Forever context.Context

// Abandoned reports whether the client has abandoned a request: its context was cancelled, and not by a
// shutdown of the node.
func Abandoned(env Env, request context.Context) bool {
	return errors.Is(request.Err(), context.Canceled) && env.Background().Err() == nil
}

// Jitter returns a random duration in [mean/2, 3*mean/2), so that periodic work on different nodes does not
// synchronize.
func Jitter(r *rand.Rand, mean time.Duration) time.Duration {
	return mean/2 + time.Duration(r.Int64N(int64(mean)))
}

// Env gives one node access to time, randomness, tasks and blocking. See the package documentation for the
// rules of use.
type Env interface {
	// Self returns the ID of this node.
	Self() NodeID

	// Now reads the node's monotonic clock. It is never negative, and never decreases while the node runs.
	// Its origin is arbitrary, and differs after each start.
	Now() time.Duration
	// Wall returns the node's wall clock time in UTC. It may be wrong, and may jump in either direction.
	Wall() time.Time
	// Rand returns the node's named random stream, which is safe for concurrent use. Streams are independent:
	// drawing from one does not affect another. They are predictable, so use Secret for keys and tokens.
	Rand(stream string) *rand.Rand
	// Secret returns n unpredictable bytes.
	Secret(n int) []byte

	// Sleep blocks for d. If ctx is done first, it returns the context's error.
	Sleep(ctx context.Context, d time.Duration) error
	// Tick returns the spacing of the instants, on the Now clock, at which periodic tasks should run. Waking an idle
	// process costs more than most of them do, so they share their wake-ups through UntilTick and JitterOnTick. Zero
	// leaves each task on a phase of its own. The value is constant, and Tick never blocks or yields.
	Tick() time.Duration
	// Background returns the node's root context, which is cancelled when the node stops.
	Background() context.Context
	// WithCancel returns a child of ctx that is done when cancel is called or ctx is done.
	WithCancel(ctx context.Context) (context.Context, context.CancelFunc)
	// WithTimeout is like WithCancel, but the child also expires with context.DeadlineExceeded after d of
	// monotonic time. Its deadline is on the monotonic clock; use Remaining to read it.
	WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc)
	// Remaining returns the time until ctx's deadline. ok is false if ctx has no deadline.
	Remaining(ctx context.Context) (d time.Duration, ok bool)

	// Charge accounts for the CPU time of a computation that the task has just performed over the given
	// number of bytes. The simulator blocks for as long as the computation would take on the node's
	// processors. In production the time has already passed, so Charge is a no-op. Do not call it while
	// holding a Locker.
	Charge(w Work, bytes int)

	// Spawn starts f as a task of the node. Only this package may call it; other code uses a Group.
	Spawn(name string, f func())
	// NewLock returns a lock for short critical sections.
	NewLock() Locker
	// NewWaiter returns a Waiter without a token.
	NewWaiter() Waiter
	// NewPool returns an empty Pool.
	NewPool() Pool

	Logger
	Meter

	// Buggify reports whether the caller should inject a rare but legal behaviour at this point. p is the
	// probability, provided that the simulation run has enabled the named fault point. In production the
	// result is always false.
	//
	// Source: FoundationDB.
	Buggify(name string, p float64) bool
	// BatchLimit returns the value of the named batch, page or message limit. In production that is always
	// production. A simulation may lower it to as little as 1, so that a few rows take several batches. The value is
	// the same on all nodes, and throughout a run. It is not for limits that clients can observe as errors, and the
	// receiver of a message must still accept the production value. It never blocks or yields.
	//
	// Source: FoundationDB's knobs.
	BatchLimit(name string, production int) int
	// Sometimes records that the named rare state was reached, if cond is true. It is a no-op in production.
	Sometimes(name string, cond bool)
	// Always asserts the rule that what states, and returns cond. In the simulator a violation fails the run. In
	// production it is logged and counted, and the node keeps running: the caller must then fail its request with
	// ErrAssertion, or skip its destructive step. Since what becomes the label of a metric, it should be a constant.
	// If a violation must stop the node, panic with Broken instead.
	Always(cond bool, what string) bool
	// AssertionFailures returns the number of violations that Always has seen since the node started.
	AssertionFailures() int64

	// RecordPanic records a recovered panic. In the simulator it fails the run, unless the value is an
	// InjectedPanic. Only this package may call it; other code uses Guard or ReportPanic.
	RecordPanic(p *PanicError)
	// PanicCount returns the number of panics that were recovered since the node started.
	PanicCount() int64
}

// Work is a kind of CPU-intensive computation whose time is accounted for by Env.Charge.
type Work uint8

// The kinds of Work. NumWorkKinds is their count.
const (
	MD5    Work = iota // hashing content for its ETag
	SHA256             // hashing content for its signature
	BLAKE3             // hashing a block
	Zstd               // compressing a block; decompression time is negligible
	NumWorkKinds
)

// Waiter is the primitive on which all blocking is built: a semaphore that holds at most one token. At most
// one task may wait on it at a time.
type Waiter interface {
	// Park takes the token, blocking until there is one. If ctx is done first, Park returns its error and
	// takes no token. With the nil context Forever it waits indefinitely.
	Park(ctx context.Context) error
	// ParkFor is like Park, but returns ErrTimeout after d. It does not block if d <= 0.
	ParkFor(ctx context.Context, d time.Duration) error
	// Unpark makes the token available. Tokens do not accumulate: a second Unpark before Park has no effect.
	Unpark()
}

// Locker is a lock for short critical sections. A task must not block while holding it.
type Locker interface {
	Lock()
	Unlock()
}

// Pool caches unused values for reuse, like sync.Pool. It may discard values at any time. It is safe for
// concurrent use.
type Pool interface {
	// Get removes and returns a value, or returns nil if the pool is empty.
	Get() any
	// Put adds a pointer that the caller no longer uses.
	Put(any)
}

// Reuse returns a value from a pool of *T without clearing it, or allocates a new T if the pool is empty.
func Reuse[T any](p Pool) *T {
	if v := p.Get(); v != nil {
		return v.(*T)
	}
	return new(T)
}

// Logger writes structured log lines; kv holds alternating keys and values. The Env adds the time, node and
// task.
type Logger interface {
	Debug(msg string, kv ...any)
	Info(msg string, kv ...any)
	Warn(msg string, kv ...any)
	Error(msg string, kv ...any)
}

// Meter records metrics. labels holds alternating names and values. Keep their cardinality low, and always
// use the same label names for a metric.
type Meter interface {
	// Count adds delta to a counter.
	Count(name string, delta float64, labels ...string)
	// Gauge sets a gauge.
	Gauge(name string, value float64, labels ...string)
	// Observe adds a value to a histogram. Durations are in seconds.
	Observe(name string, value float64, labels ...string)
}

// ErrAssertion is the error of an operation that was abandoned because Env.Always found a violated rule.
var ErrAssertion = errors.New("an internal consistency check failed; please report this bug")

// Broken is the panic value for a violated invariant. It stops the node before the node can do harm.
type Broken struct{ What string }

func (b Broken) Error() string { return "broken invariant: " + b.What }

// Break panics with a Broken value that carries the formatted message.
func Break(format string, args ...any) {
	panic(Broken{What: fmt.Sprintf(format, args...)})
}
