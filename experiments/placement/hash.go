package main

import "math/bits"

// hash mixes its arguments into 64 pseudorandom bits.
//
// Source: the finaliser of splitmix64 (G. L. Steele, D. Lea, C. H. Flood, "Fast splittable pseudorandom
// number generators", 2014).
func hash(parts ...uint64) uint64 {
	x := uint64(0)
	for _, part := range parts {
		x = (x ^ part) + 0x9e3779b97f4a7c15
		x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
		x = (x ^ x>>27) * 0x94d049bb133111eb
		x ^= x >> 31
	}
	return x
}

// Domain separators, passed as the first argument of hash so that different uses get independent values.
const (
	forToken = iota + 1
	forNode
	forZone
	forOffset
	forSkip
	forID
)

// straw is the weighted random draw of a node or a zone for one partition. The shortest straw, which has the
// lowest log/weight, gets the partition. A node with twice the weight wins twice as often: log/weight is
// exponentially distributed, with a rate in proportion to weight.
type straw struct {
	log    uint64 // negated base-2 logarithm of a uniform draw, in units of 2^-logBits
	weight uint64 // below 2^24
}

const logBits = 32

func drawStraw(weight uint64, parts ...uint64) straw { return straw{negLog2(hash(parts...)), weight} }

// shorterThan compares log/weight exactly by cross-multiplication, which cannot overflow because logs are
// below 2^39.
func (s straw) shorterThan(other straw) bool { return s.log*other.weight < other.log*s.weight }

// negLog2 returns the negated logarithm of u/2^64, in units of 2^-logBits, by repeated squaring.
func negLog2(u uint64) uint64 {
	u = max(u, 1)
	zeros := bits.LeadingZeros64(u)
	m := u << zeros // stands for m/2^63, from 1 to below 2
	fraction := uint64(0)
	for range logBits {
		square, _ := bits.Mul64(m, m)
		fraction <<= 1
		if square>>63 == 1 {
			fraction |= 1
			m = square
		} else {
			m = square << 1
		}
	}
	return uint64(zeros+1)<<logBits - fraction
}
