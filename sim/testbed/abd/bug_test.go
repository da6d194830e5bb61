package abd

import (
	"fmt"
	"testing"

	"granary/sim/fault"
	"granary/sim/testbed"
)

func TestWithoutWriteBack(t *testing.T) {
	campaign := testbed.Campaign{
		Open:     Open(false),
		Faults:   []fault.Kind{fault.Partition},
		Workload: testbed.Workload{Keys: 1, PutPercent: 2},
	}
	failure := campaign.Search(1, 1000)
	if failure == nil || failure.Err != nil {
		t.Fatalf("want a violation, got %v", failure)
	}
	plan := failure.Plan
	fmt.Printf("seed %d fails, with %d requests and %d faults\n", plan.Seed, len(plan.Ops), len(plan.Faults))

	small, err := campaign.Shrink(plan)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Printf("\n%v\n%v", small, campaign.Run(small))
	if err := campaign.Report(small).WriteDir(t.ArtifactDir()); err != nil {
		t.Fatal(err)
	}

	// The history is still legal under a weaker guarantee, and the write-back repairs it.
	for _, c := range []testbed.Campaign{{Open: Open(false), Check: testbed.ReadAfterWrite}, {Open: Open(true)}} {
		if result := c.Run(small); result.Failed() {
			t.Error(result)
		}
	}
}
