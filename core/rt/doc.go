// Package rt defines the runtime interface, through which all code under core accesses time, randomness and
// concurrency.
//
// Core is written as ordinary blocking Go, but it starts no goroutine, uses no channel, reads no clock and
// draws no global randomness. Instead it calls its node's [Env]. The production runtime implements Env with
// goroutines and real clocks. The simulator implements it with coroutines in virtual time, of which exactly
// one runs at a time. Core cannot distinguish the two.
//
// The contract with the caller:
//
//  1. Tasks are started only through a [Group], which is owned by a request or by the node.
//  2. A task blocks only in [Waiter.Park], in [Env.Sleep], or inside the I/O interfaces (transport, store,
//     disk, HTTP bodies), which are built on Waiter. All other blocking primitives (Future, Queue, Mutex,
//     Semaphore) are implemented in this package on top of Waiter and [Locker], and are shared by both
//     runtimes.
//  3. A Locker protects a short critical section. A task must not block while holding a Locker; the simulator
//     panics if it does. A [Mutex] may be held while blocking.
//  4. Contexts are created only by the Env. They may be wrapped with values by net/http or context.WithValue.
//  5. A violated invariant panics with a [Broken] value. That panic is never recovered, so the node stops.
//
// All functions may be called concurrently from any task of the node.
//
// This package is part of granary's public API.
package rt
