package mime

import (
	"math/bits"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// TextFilter is a Bloom filter of all substrings of GramSize bytes in the folded SearchTexts of a message. It
// can prove that a search string does not occur in the message. An empty filter proves nothing.
type TextFilter []byte

const (
	// GramSize is the length in bytes of the shortest folded search string that a TextFilter can rule out.
	GramSize = 4
	// FilterVersion identifies the text that a TextFilter covers. A filter of another version must be
	// discarded. Increment the number whenever SearchTexts, FoldForSearch or hashGram changes.
	FilterVersion = "1 " + unicode.Version + " " + norm.Version
	// A filter has at most 1<<filterBitsLog bits, which is 16 KiB. It is halved as long as at most
	// filterDensityMax percent of its bits are set.
	filterBitsLog    = 17
	filterDensityMax = 30
)

// NewTextFilter returns the filter of a message, including its headers. root must be the result of
// Parse(message).
func NewTextFilter(message []byte, root *Part) TextFilter {
	var words [1 << filterBitsLog / 64]uint64
	for text := range SearchTexts(message, root, true) {
		for piece := range FoldChunks(text) {
			for i := 0; i+GramSize <= len(piece); i++ {
				bit := hashGram(piece[i : i+GramSize])
				words[bit/64] |= 1 << (bit % 64)
			}
		}
	}

	n := len(words)
	for ; n > 1; n /= 2 {
		set := 0
		for i := range n / 2 {
			set += bits.OnesCount64(words[i] | words[n/2+i])
		}
		if 100*set > filterDensityMax*64*n/2 {
			break
		}
		for i := range n / 2 {
			words[i] |= words[n/2+i]
		}
	}

	f := make(TextFilter, 8*n)
	for i := range f {
		f[i] = byte(words[i/8] >> (i % 8 * 8))
	}
	return f
}

// hashGram maps GramSize bytes to a number of filterBitsLog bits.
func hashGram(gram string) uint64 {
	const odd = 0x9e3779b97f4a7c15
	h := (uint64(gram[0]) | uint64(gram[1])<<8 | uint64(gram[2])<<16 | uint64(gram[3])<<24) * odd
	return (h ^ h>>32) * odd >> (64 - filterBitsLog)
}

// Excludes reports whether a folded search string certainly occurs in none of the message's SearchTexts.
func (f TextFilter) Excludes(needle string) bool {
	for i := 0; len(f) > 0 && i+GramSize <= len(needle); i++ {
		if bit := hashGram(needle[i : i+GramSize]); f[bit/8%uint64(len(f))]&(1<<(bit%8)) == 0 {
			return true
		}
	}
	return false
}
