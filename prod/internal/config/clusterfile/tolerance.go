package clusterfile

import (
	"fmt"
	"strconv"
	"strings"

	"granary/core/layout"
)

// Tolerance is the fraction of the usable capacity that a new layout may give up in order to move less data,
// in ten-thousandths.
type Tolerance int

// ParseTolerance parses a percentage such as "1%" or "0.25%", or a fraction such as "0.01". It rejects values
// more precise than one ten-thousandth.
func ParseTolerance(s string) (Tolerance, error) {
	bad := func(why string) (Tolerance, error) {
		return 0, fmt.Errorf("tolerance %.40q: %s; expected a percentage such as 1%% or 0.25%%, or a fraction "+
			"such as 0.01, up to %v", s, why, Tolerance(layout.ToleranceMax))
	}

	text, percent := strings.CutSuffix(strings.TrimSpace(s), "%")
	digits := 4
	if percent {
		text, digits = strings.TrimSpace(text), 2
	}

	whole, fraction, _ := strings.Cut(text, ".")
	fraction = strings.TrimRight(fraction, "0")
	if len(fraction) > digits {
		return bad("finer than 0.01%")
	}

	n, err := strconv.ParseUint(whole+fraction+strings.Repeat("0", digits-len(fraction)), 10, 63)
	switch {
	case err != nil || whole == "":
		return bad("not a percentage or fraction")
	case n > layout.ToleranceMax:
		return bad("too large")
	}
	return Tolerance(n), nil
}

// String returns the tolerance as a percentage.
func (t Tolerance) String() string {
	text := fmt.Sprintf("%d.%02d", t/100, t%100)
	return strings.TrimSuffix(strings.TrimRight(text, "0"), ".") + "%"
}
