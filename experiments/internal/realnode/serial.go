package realnode

import (
	"context"
	"sync"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
)

// turn is the right to run the store's code. The testbed promises that tasks run one at a time, so a store needs no
// lock for what it does between two blocking calls. The types of this file keep that promise on real goroutines: a
// task gives up its turn whenever it waits. Encryption and I/O therefore still use all processors.
type turn struct{ mu sync.Mutex }

// take runs f in the caller's turn.
func (t *turn) take(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
}

// yield lets other tasks run while the caller waits in f.
func (t *turn) yield(f func() error) error {
	t.mu.Unlock()
	defer t.mu.Lock()
	return f()
}

// yieldFor is like yield, for a call with a result.
func yieldFor[T any](t *turn, f func() (T, error)) (T, error) {
	t.mu.Unlock()
	defer t.mu.Lock()
	return f()
}

type serialEnv struct {
	rt.Env
	turn *turn
}

func (e serialEnv) Spawn(name string, f func()) { e.Env.Spawn(name, func() { e.turn.take(f) }) }

func (e serialEnv) Sleep(ctx context.Context, d time.Duration) error {
	return e.turn.yield(func() error { return e.Env.Sleep(ctx, d) })
}

func (e serialEnv) NewWaiter() rt.Waiter { return serialWaiter{e.Env.NewWaiter(), e.turn} }

func (e serialEnv) NewLock() rt.Locker { return &serialLock{turn: e.turn} }

type serialWaiter struct {
	rt.Waiter
	turn *turn
}

func (w serialWaiter) Park(ctx context.Context) error {
	return w.turn.yield(func() error { return w.Waiter.Park(ctx) })
}

func (w serialWaiter) ParkFor(ctx context.Context, d time.Duration) error {
	return w.turn.yield(func() error { return w.Waiter.ParkFor(ctx, d) })
}

// serialLock is contended only if its holder has yielded in a call that counts as not blocking, such as a View.
type serialLock struct {
	sync.Mutex
	turn *turn
}

func (l *serialLock) Lock() {
	if !l.TryLock() {
		l.turn.yield(func() error { l.Mutex.Lock(); return nil })
	}
}

// serialKV never waits for the store's own locks in its turn, because their holder may be waiting for that.
type serialKV struct {
	kv.Store
	turn *turn
}

func (s serialKV) View(f func(kv.Reader) error) error {
	return s.turn.yield(func() error { return s.Store.View(inTurn(s.turn, f)) })
}

func (s serialKV) Update(ctx context.Context, f func(kv.Writer) error) error {
	return s.turn.yield(func() error { return s.Store.Update(ctx, inTurn(s.turn, f)) })
}

func (s serialKV) Stats() kv.Stats {
	stats, _ := yieldFor(s.turn, func() (kv.Stats, error) { return s.Store.Stats(), nil })
	return stats
}

func inTurn[Tx any](t *turn, f func(Tx) error) func(Tx) error {
	return func(tx Tx) (err error) {
		t.take(func() { err = f(tx) })
		return err
	}
}

// serialDisk yields for the calls that serve requests. The others keep their turn, which is slower but as safe.
type serialDisk struct {
	block.Disk
	turn *turn
}

func (d serialDisk) Write(ctx context.Context, h block.Hash, data []byte) error {
	return d.turn.yield(func() error { return d.Disk.Write(ctx, h, data) })
}

func (d serialDisk) Read(ctx context.Context, h block.Hash, dst []byte) ([]byte, error) {
	return yieldFor(d.turn, func() ([]byte, error) { return d.Disk.Read(ctx, h, dst) })
}

type serialTransport struct {
	rpc.Transport
	turn *turn
}

func (t serialTransport) Dial(ctx context.Context, to rpc.Target) (rpc.Conn, error) {
	return t.awaitConn(func() (rpc.Conn, error) { return t.Transport.Dial(ctx, to) })
}

func (t serialTransport) Accept(ctx context.Context) (rpc.Conn, error) {
	return t.awaitConn(func() (rpc.Conn, error) { return t.Transport.Accept(ctx) })
}

func (t serialTransport) awaitConn(connect func() (rpc.Conn, error)) (rpc.Conn, error) {
	conn, err := yieldFor(t.turn, connect)
	if err != nil {
		return nil, err
	}
	return serialConn{conn, t.turn}, nil
}

type serialConn struct {
	rpc.Conn
	turn *turn
}

func (c serialConn) Read(p []byte) (int, error) {
	return yieldFor(c.turn, func() (int, error) { return c.Conn.Read(p) })
}

func (c serialConn) Write(p []byte) (int, error) {
	return yieldFor(c.turn, func() (int, error) { return c.Conn.Write(p) })
}

func (c serialConn) Close() error { return c.turn.yield(c.Conn.Close) }
