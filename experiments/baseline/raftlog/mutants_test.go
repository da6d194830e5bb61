//go:build mutants

package raftlog

import (
	"testing"

	"granary/experiments/baseline/basetest"
)

func TestMutantsAreCaught(t *testing.T) {
	basetest.CheckMutantCaught(t, Open, "raftlog/local read", 20)
	basetest.CheckMutantCaught(t, Open, "raftlog/apply twice", 60)
}
