package abd

import (
	"fmt"
	"testing"

	"granary/sim/testbed"
)

func TestLinearizable(t *testing.T) {
	campaign := testbed.Campaign{Open: Open(true), Check: testbed.Linearizable}
	for result := range campaign.Results(1, 5) {
		if result.Failed() {
			t.Fatal(result)
		}
		fmt.Println(result)
	}
}
