package config

import (
	"strconv"

	"granary/core/lib/phrase"
)

// Size is a number of bytes, written with an optional unit. K, M, G, T and P are powers of 1000, as in disk
// sizes; Ki, Mi, Gi, Ti and Pi are powers of 1024. A trailing B is allowed.
type Size int64

var units = []struct {
	name  string
	bytes int64
}{
	{"Pi", 1 << 50}, {"Ti", 1 << 40}, {"Gi", 1 << 30}, {"Mi", 1 << 20}, {"Ki", 1 << 10},
	{"P", 1e15}, {"T", 1e12}, {"G", 1e9}, {"M", 1e6}, {"K", 1e3},
}

// ParseSize parses a size; see phrase.ParseSize. Use ParseRate for bytes per second.
func ParseSize(s string) (Size, error) {
	bytes, err := phrase.ParseSize(s)
	return Size(bytes), err
}

// String formats the size for ParseSize, in the largest unit that represents it exactly.
func (s Size) String() string {
	for _, u := range units {
		if s != 0 && int64(s)%u.bytes == 0 {
			return strconv.FormatInt(int64(s)/u.bytes, 10) + u.name
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

// FormatRounded formats the size for display, in powers of 1000 with one decimal.
func (s Size) FormatRounded() string { return phrase.Size(int64(s)) }
