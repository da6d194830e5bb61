package layout

import "math/bits"

// splitmix is a pseudorandom number generator that yields the same sequence on every machine. Its value is
// the state, initially the seed.
//
// Source: Steele, Lea and Flood, "Fast splittable pseudorandom number generators" (2014).
type splitmix uint64

func (s *splitmix) next() uint64 {
	*s += 0x9e3779b97f4a7c15
	x := uint64(*s)
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// intN returns a pseudorandom number in [0, n).
func (s *splitmix) intN(n int) int {
	hi, _ := bits.Mul64(s.next(), uint64(n))
	return int(hi)
}

// shuffle permutes list with the Fisher-Yates algorithm.
func (s *splitmix) shuffle(list []int) {
	for i := len(list) - 1; i > 0; i-- {
		j := s.intN(i + 1)
		list[i], list[j] = list[j], list[i]
	}
}
