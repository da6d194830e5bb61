package array

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/zeebo/blake3"

	"granary/core/store/block"
)

// logBits is the number of fractional bits in a fixed-point logarithm.
const logBits = 24

// rankDisks returns disk indexes in a block's order of preference, home disk first. Disks with zero weight
// come last.
//
// A disk of weight w draws u from (0, 1], and disks are ordered by -ln(u)/w. That value is exponentially
// distributed with rate w, so a disk comes first with probability proportional to w (weighted rendezvous
// hashing). Only integer arithmetic is used, so the result is the same on every machine.
func rankDisks(ids []string, weights []int64, h block.Hash) []int {
	type entry struct {
		at   int
		cost uint64 // -log2(u), fixed point
	}

	all := make([]entry, len(ids))
	for i, id := range ids {
		all[i] = entry{i, negLog2(rendezvousHash(id, h))}
	}

	slices.SortFunc(all, func(a, b entry) int {
		wa, wb := uint64(weights[a.at]), uint64(weights[b.at])
		// a.cost/wa < b.cost/wb, in 128 bits; a weight of 0 makes the quotient infinite.
		ah, al := bits.Mul64(a.cost, wb)
		bh, bl := bits.Mul64(b.cost, wa)
		if wa == 0 || wb == 0 {
			return cmp.Or(cmp.Compare(wb, wa), cmp.Compare(a.cost, b.cost))
		}
		return cmp.Or(cmp.Compare(ah, bh), cmp.Compare(al, bl), cmp.Compare(a.at, b.at))
	})

	places := make([]int, len(all))
	for i, e := range all {
		places[i] = e.at
	}
	return places
}

// rendezvousHash returns a pseudo-random 64-bit number derived from a disk ID and a block hash.
func rendezvousHash(id string, h block.Hash) uint64 {
	sum := blake3.Sum256(append([]byte(id), h[:]...))
	return binary.BigEndian.Uint64(sum[:])
}

// negLog2 returns -log2((x+1)/2^64) in fixed point with logBits fractional bits. The result is at least 1.
func negLog2(x uint64) uint64 {
	if x == 1<<64-1 {
		return 1
	}
	return max(1, 64<<logBits-log2(x+1))
}

// log2 returns the base-2 logarithm of x > 0 in fixed point with logBits fractional bits, rounded down. Each
// squaring yields one bit.
func log2(x uint64) uint64 {
	whole := uint64(bits.Len64(x) - 1)
	y := x << (63 - whole) // in [1, 2), with 63 fractional bits
	log := whole
	for range logBits {
		hi, lo := bits.Mul64(y, y) // in [1, 4), with 126 fractional bits
		log <<= 1
		if hi>>63 == 1 {
			log, y = log|1, hi
		} else {
			y = hi<<1 | lo>>63
		}
	}
	return log
}
