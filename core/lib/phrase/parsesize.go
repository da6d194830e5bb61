package phrase

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
)

// sizePattern splits a size into its number and the rest. unitPattern accepts that rest, in upper case.
//
// If sizePattern ended in $, package regexp would prepare a one-pass matcher, and allocate 5 MB at every start.
var (
	sizePattern = regexp.MustCompile(`(?s)^(\d{1,30}(?:\.\d{1,6})?|\.\d{1,6})[\s\p{Zs}]*(\pL.*|$)`)
	unitPattern = regexp.MustCompile(`^(?:([KMGTP])(I?))?(?:B|BYTES?)?$`)
)

// ParseSize reads a number of bytes with an optional unit, in any case. K, M, G, T and P are powers of 1000, as in
// disk sizes; Ki, Mi, Gi, Ti and Pi are powers of 1024. A B may follow. Before such a unit, the number can have up to
// six decimals, as in "1.5 TB". Rates need more care, because their "Mb" can mean megabits.
//
// An error wraps the bare reason.
func ParseSize(text string) (int64, error) {
	refuse := func(reason string) (int64, error) {
		return 0, fmt.Errorf("size %.40q: %w; expected a number of bytes or a size such as 500G, 1.5T, 64Mi", text,
			errors.New(reason))
	}
	parts := sizePattern.FindStringSubmatch(strings.TrimSpace(text))
	switch {
	case parts == nil && strings.Contains(text, ","): // "1,500" has two meanings
		return refuse("a number cannot contain a comma")
	case parts == nil:
		return refuse("not a number")
	}
	unit := unitPattern.FindStringSubmatch(strings.ToUpper(parts[2]))
	switch {
	case unit == nil:
		return refuse(fmt.Sprintf("unknown unit %.20q", parts[2]))
	case unit[1] == "" && strings.Contains(parts[1], "."):
		return refuse("not a whole number of bytes")
	}

	base := big.NewRat(1000, 1)
	if unit[2] != "" {
		base = big.NewRat(1024, 1)
	}
	size, _ := new(big.Rat).SetString(parts[1]) // sizePattern has validated it
	for range strings.Index(" KMGTP", unit[1]) {
		size.Mul(size, base)
	}
	bytes := new(big.Int).Quo(size.Num(), size.Denom())
	if !bytes.IsInt64() {
		return refuse("too large")
	}
	return bytes.Int64(), nil
}
