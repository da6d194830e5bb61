// Package hlc has the stamps that order writes: hybrid logical clocks. They follow the wall clock while it
// behaves, and count on when it does not.
//
// A stamp is one 64-bit number: 48 bits of milliseconds since 1970 and 16 bits of counter. Counter overflow
// carries into the milliseconds, so a stamp advances by adding one. Stamps of different nodes may be equal;
// rows order by (stamp, version id).
//
// The rules (numbers in brackets are items of the protocol page of the design):
//
//  1. A Clock never issues a stamp twice, nor one below an earlier one, whatever the wall clock does. That
//     holds across restarts too, since stamps stay below a durable ceiling (18). The ceiling is set
//     CeilingStep ahead of the wall clock, so this costs one small write in five seconds. A restart puts
//     stamps ahead by up to that step. Several restarts do not add up.
//  2. Stamps merge from every message, and the next stamp is above them all (2). A message's stamp is ignored
//     if it is more than SkewMax ahead of what this node's wall clock, or a majority, has reached. So a lying
//     member moves no clock by more than SkewMax, step by step neither: see Clock.Hear.
//  3. A receiver refuses a coordinator's own stamp if it is more than SkewMax ahead of the receiver's wall
//     clock. So one bad clock cannot make keys unwritable for long. A retry with a higher timestamp carries
//     the head that it exceeds, and may be as far ahead as that (17).
//  4. A node stores no row with a stamp beyond Clock.Horizon, whoever brings it. So a write can exceed every
//     stamp that is stored, and no lying member makes a key unwritable for good. The limit of rule 2 would be
//     too strict for that: a clock that was wrong for a moment leaves rows ahead of it at its own node. They
//     must come to the other replicas at once, not when their time has come: else they would replace all that
//     was written meanwhile.
//
// Source: Kulkarni et al., "Logical Physical Clocks" (2014).
package hlc
