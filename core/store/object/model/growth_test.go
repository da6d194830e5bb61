package model

import (
	"testing"

	"granary/core/store/table/replica"
)

func TestAmendmentNeedsAllowance(t *testing.T) {
	stored := ObjectRow{Winner: Version{Stamp: 1, State: StateComplete}}
	in := stored
	in.Winner.Amended.Stamp = 2
	if got := growthOfObject(&stored, in); got != replica.AddsRecord {
		t.Errorf("growth of an amendment: %v", got)
	}
	in.Winner.SourceAmended = 2
	if got := growthOfObject(&stored, in); got != replica.InPlace {
		t.Errorf("growth of its copy in the object row: %v", got)
	}
}
