package alert

import (
	"testing"

	"granary/core/lib/crdt"
)

// A new URL receives a current warning even if a delivery to the old URL ends after the change.
func TestDeliveryToOldURLDoesNotCount(t *testing.T) {
	before := recipient{Destination: Destination{Name: "phone", URL: "https://old.test", Added: 10}}
	after := recipient{Destination: Destination{Name: "phone", URL: "https://new.test", Added: 30}}
	r := record{Change: crdt.LWW[change]{Stamp: 20, Value: change{Active: true}}}
	if r = r.markDelivered(before, 40); r.isPendingFor(before) || !r.isPendingFor(after) {
		t.Errorf("pending for the old URL: %v, want false; for the new URL: %v, want true",
			r.isPendingFor(before), r.isPendingFor(after))
	}
	if r.markDelivered(after, 50).isPendingFor(after) {
		t.Error("the warning is still pending after its delivery to the new URL")
	}
}
