//go:build mutants

package lockstore

import (
	"testing"

	"granary/experiments/baseline/basetest"
)

func TestMutantsAreCaught(t *testing.T) {
	basetest.CheckMutantCaught(t, Open, "lockstore/write without lock", 20)
	basetest.CheckMutantCaught(t, Open, "replica/read of one", 20)
}
