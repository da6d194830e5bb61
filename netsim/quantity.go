package netsim

import (
	"fmt"
	"math"
	"math/bits"
	"strconv"
	"strings"
	"time"
)

// BitRate is a bandwidth in bits per second. Zero means unlimited.
type BitRate int64

// LossRate is a packet loss probability, in parts per million.
type LossRate int64

// TotalLoss is the Loss of a path that drops every packet.
const TotalLoss LossRate = 1_000_000

// unit is a unit's name and its size as a multiple of the smallest unit of its kind.
type unit struct {
	name string
	size int64
}

// The units, largest first. A bare "0" is valid for every kind.
var (
	timeUnits = []unit{
		{"h", int64(time.Hour)}, {"m", int64(time.Minute)}, {"s", int64(time.Second)},
		{"ms", int64(time.Millisecond)}, {"us", int64(time.Microsecond)}, {"ns", 1},
	}
	rateUnits = []unit{{"Gbit/s", 1e9}, {"Mbit/s", 1e6}, {"kbit/s", 1e3}, {"bit/s", 1}}
	lossUnits = []unit{{"%", 10_000}, {"ppm", 1}}
)

// String returns the rate in the largest unit in which it is a whole number, or "unlimited".
func (r BitRate) String() string {
	if r == 0 {
		return "unlimited"
	}
	return formatQuantity(int64(r), rateUnits)
}

// String formats the loss in percent if that is a whole number, and otherwise in ppm.
func (l LossRate) String() string { return formatQuantity(int64(l), lossUnits) }

// transmitTime returns how long n bytes occupy a link of rate r, which must not be zero. It rounds up to a
// nanosecond, so that a link never exceeds its rate.
func (r BitRate) transmitTime(n int) time.Duration { return r.timeForBits(8 * int64(n)) }

// bitsIn returns how many whole bits a link of rate r carries in the time d.
func (r BitRate) bitsIn(d time.Duration) int64 { return mulDiv(int64(r), int64(d), int64(time.Second)) }

// timeForBits is like transmitTime, for n bits.
func (r BitRate) timeForBits(n int64) time.Duration {
	hi, lo := bits.Mul64(uint64(n), uint64(time.Second))
	q, rest := bits.Div64(hi, lo, uint64(r))
	if rest > 0 {
		q++
	}
	return time.Duration(q)
}

func formatQuantity(v int64, units []unit) string {
	for _, u := range units {
		if v != 0 && v%u.size == 0 {
			return strconv.FormatInt(v/u.size, 10) + u.name
		}
	}
	return "0"
}

// parseQuantity parses a decimal number with a unit, such as "0.25ms", exactly. It rejects a value that is
// not a whole multiple of the smallest unit instead of rounding it.
func parseQuantity(s string, units []unit) (int64, error) {
	if s == "0" {
		return 0, nil
	}
	end := strings.IndexFunc(s, func(c rune) bool { return c != '.' && (c < '0' || c > '9') })
	if end <= 0 {
		return 0, fmt.Errorf("%q: want a number and a unit (%s)", s, unitNames(units))
	}
	size := int64(0)
	for _, u := range units {
		if u.name == s[end:] {
			size = u.size
		}
	}
	if size == 0 {
		return 0, fmt.Errorf("%q: unknown unit %q, want one of %s", s, s[end:], unitNames(units))
	}
	v, ok := scaleDecimal(s[:end], size)
	if !ok {
		return 0, fmt.Errorf("%q: too large, or not a whole number of %s", s, units[len(units)-1].name)
	}
	return v, nil
}

// scaleDecimal multiplies a decimal string by size. It returns false if the string is not a number, or if the
// result overflows or is not an integer.
func scaleDecimal(number string, size int64) (int64, bool) {
	whole, frac, dotted := strings.Cut(number, ".")
	if (dotted && frac == "") || len(frac) > 12 {
		return 0, false
	}
	digits, err := strconv.ParseInt(whole+frac, 10, 64)
	if err != nil || whole == "" || digits > math.MaxInt64/size {
		return 0, false
	}
	v := digits * size
	for range frac {
		if v%10 != 0 {
			return 0, false
		}
		v /= 10
	}
	return v, true
}

func unitNames(units []unit) string {
	list := make([]string, len(units))
	for i, u := range units {
		list[i] = u.name
	}
	return strings.Join(list, ", ")
}
