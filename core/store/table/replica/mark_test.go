package replica

import (
	"math/rand/v2"

	"granary/core/lib/codec"
)

// mark is the row type of most tests: the newest one wins.
type mark struct {
	Stamp uint64 `cbor:"1,keyasint"`
	Dead  bool   `cbor:"2,keyasint,omitempty"`
	Pad   []byte `cbor:"3,keyasint,omitempty"`
}

func (m mark) Join(o mark) mark {
	if o.Stamp > m.Stamp || (o.Stamp == m.Stamp && o.Dead) {
		return o
	}
	return m
}

var kindMark = codec.Register(0xf1, 1, "mark")

var markPK = []byte("p")

func markDef() TableDef[mark] {
	return TableDef[mark]{ID: 200, Name: "mark", Kind: kindMark, PKLen: 1, Join: mark.Join}
}

func choose[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }
