package fourround

import (
	"testing"

	"granary/experiments/baseline/basetest"
)

func TestLinearizable(t *testing.T) { basetest.CheckLinearizable(t, Open, 20) }

func TestDeterministic(t *testing.T) { basetest.CheckDeterministic(t, Open) }

func TestRoundTrips(t *testing.T) {
	basetest.CheckRoundTrips(t, Open, 0, basetest.RoundTrips{Buckets: 1, List: 1, Get: 1, Put: 4, Remove: 2})
}
