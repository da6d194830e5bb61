package abd

import (
	"fmt"
	"testing"

	"granary/sim/testbed"
)

func TestEnumerateBug(t *testing.T) {
	summary, err := testbed.Enumeration{Open: Open(false)}.EveryMessage("put a1")
	if err != nil || summary.Failure == nil || summary.Failure.Err != nil {
		t.Fatalf("want a violation, got %v, %v", summary, err)
	}
	fmt.Println(summary)

	// The text of the scenario is a regression test, which the write-back passes.
	if result := (testbed.Enumeration{Open: Open(true)}).Replay(summary.Failure.Scenario); result.Failed() {
		t.Error(result)
	}
}

func TestEnumerateFixed(t *testing.T) {
	mustPass := func(summary testbed.Summary, err error) {
		if err != nil || summary.Failure != nil {
			t.Fatal(summary, err)
		}
		fmt.Println(summary)
	}
	fixed := testbed.Enumeration{Open: Open(true)}
	mustPass(fixed.EveryMessage("put a1"))
	mustPass(fixed.EveryOrder(1, 1))
}
