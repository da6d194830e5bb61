package sched

import (
	"math/bits"
	"math/rand/v2"
)

// batchLimit identifies a limit by the arguments of BatchLimit.
type batchLimit struct {
	name       string
	production int
}

// BatchLimit implements rt.Env. With Options.TinyLimits, the value depends only on the seed and the arguments. The
// first node that uses a lowered limit logs it.
func (e *Env) BatchLimit(name string, production int) int {
	if value, isSet := e.s.opts.Limits[name]; isSet {
		return value
	}
	if !e.s.opts.TinyLimits {
		return production
	}
	limit := batchLimit{name, production}
	value, known := e.s.limits[limit]
	if known {
		return value
	}

	value = drawLimit(e.s.deriveRand("limit/"+name), production)
	e.s.limits[limit] = value
	if value < production {
		e.Debug("tiny limit", "name", name, "value", value)
	}
	return value
}

// drawLimit returns a value between 1 and about the square root of production, with every power of two equally likely.
// This one rule suits both counts and sizes: 256 rows become 1 to 15, and a megabyte becomes at most a kilobyte.
//
// A quarter of the limits keep their value, because a tiny page would always hide the batches within it.
func drawLimit(r *rand.Rand, production int) int {
	if production <= 1 || r.IntN(4) == 0 {
		return production
	}
	least := 1 << r.IntN(bits.Len(uint(production))/2)
	return least + r.IntN(least)
}
