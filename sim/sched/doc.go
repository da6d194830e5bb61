// Package sched is the simulator's deterministic scheduler. It implements [rt.Env] in virtual time with
// coroutines, exactly one of which runs at any moment.
//
// A run is a pure function of its seed and the code. All randomness is derived from the seed through named
// streams. Virtual time advances only when every task is blocked. Ties are broken by creation order or by a
// seeded shuffle. The trace hash covers every task switch, every timer and all values passed to [Sched.AddToTrace],
// so the same seed and commit produce the same hash on every machine and with any GOMAXPROCS.
//
// Tasks are iter.Pull coroutines. Killing a node first marks it dead, so that its deferred functions have no
// external effect, and then terminates each of its tasks with runtime.Goexit, which recover cannot intercept.
//
// Because running one task at a time could hide races, Unlock, Now, Wall and Rand yield to another task with
// a small seeded probability. Blocking while holding a lock panics at the offending line. A task that makes
// more than StepsMax runtime calls without blocking fails the run.
//
// A Sched and its Envs may only be used by the goroutine that calls Run and by the tasks it resumes.
//
// This package is part of granary's public API.
package sched
