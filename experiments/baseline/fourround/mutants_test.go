//go:build mutants

package fourround

import (
	"testing"

	"granary/experiments/baseline/basetest"
)

func TestMutantsAreCaught(t *testing.T) {
	basetest.CheckMutantCaught(t, Open, "replica/own counter", 20)
	basetest.CheckMutantCaught(t, Open, "replica/read of one", 20)
}
