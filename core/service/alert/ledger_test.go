package alert

import (
	"testing"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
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

// Below feature level 5, one delivery was recorded for all recipients of a destination. None of them gets that change
// again, and each gets the next one.
func TestDeliveryToWholeDestinationCountsAfterUpgrade(t *testing.T) {
	d := Destination{Name: "mail", URL: "smtp://mail.test/?to=a,b", Added: 10}
	first, second := recipient{d, 1}, recipient{d, 2}
	r := record{Change: crdt.LWW[change]{Stamp: 20, Value: change{Active: true}}}
	r.Delivered = r.Delivered.JoinKey("mail/10", crdt.LWW[hlc.Stamp]{Stamp: 25, Value: 20})
	if r.isPendingFor(first) || r.isPendingFor(second) {
		t.Error("the delivered warning is pending again")
	}

	r.Change = crdt.LWW[change]{Stamp: 30}
	if r = r.markDelivered(first, 35); r.isPendingFor(first) || !r.isPendingFor(second) {
		t.Errorf("its end is pending for the first recipient: %v, want false; for the second: %v, want true",
			r.isPendingFor(first), r.isPendingFor(second))
	}
}
