// Package hlc implements hybrid logical clocks, whose timestamps order writes. A clock follows the wall clock
// while that advances normally, and falls back on a counter when it does not.
//
// A timestamp ([Stamp]) is a 64-bit number: 48 bits of milliseconds since 1970 and a 16-bit counter. Counter
// overflow carries into the milliseconds, so adding one always yields the next timestamp. Different nodes may
// issue equal timestamps, so rows are ordered by (timestamp, version ID).
//
// The rules:
//
//  1. A Clock issues strictly increasing timestamps, regardless of the wall clock. This also holds across
//     restarts, because timestamps stay below a durable ceiling. The ceiling is set CeilingStep ahead of
//     the wall clock, which costs one small write every five seconds. A restart advances the clock by up to
//     that step, but repeated restarts do not accumulate.
//  2. The timestamp of every message is merged, and the next timestamp exceeds all of them. A message's
//     timestamp is ignored if it is more than SkewMax ahead of the time reached by this node's wall clock or
//     by a majority. A faulty member therefore cannot advance any clock by more than SkewMax, even in small
//     steps; see Clock.MergeBounded.
//  3. A receiver rejects a timestamp issued by a coordinator if it is more than SkewMax ahead of the
//     receiver's wall clock, so one bad clock cannot make keys unwritable for long. A retry with a higher
//     timestamp carries the head timestamp that it must exceed, and may be as far ahead as that head.
//  4. A node never stores a row with a timestamp beyond Clock.Horizon, regardless of the sender. A write can
//     therefore exceed every stored timestamp, and a faulty member cannot make a key permanently unwritable.
//     The limit of rule 2 would be too strict here: a clock that was briefly wrong leaves rows with future
//     timestamps on its own node. These rows must reach the other replicas immediately. If they were accepted
//     only once their time had come, they would overwrite every write made in between.
//  5. Timestamps follow a jump of the wall clock only if there is evidence that the new date is right, because they
//     can never go back. DESIGN.md describes the evidence, and the dates that a Clock derives from it.
//
// Source: Kulkarni et al., "Logical Physical Clocks" (2014).
//
// This package is part of granary's public API.
package hlc
