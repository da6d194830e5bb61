package mail

import (
	"strconv"
	"testing"
)

func TestAccountEvictsOnlyItsOwnKnownClients(t *testing.T) {
	k := newKnownClients()
	k.add("bob", "bob's laptop")
	for i := range 5000 {
		k.add("alice", "alice's laptop")
		k.add("alice", strconv.Itoa(i))
	}

	for client, want := range map[string]bool{"bob's laptop": true, "alice's laptop": true, "4999": true, "0": false} {
		if got := k.contains(client); got != want {
			t.Errorf("contains(%q) = %t, want %t", client, got, want)
		}
	}
	if want := knownClientsMax + 1; len(k.all) != want {
		t.Errorf("%d clients are known, want %d", len(k.all), want)
	}
}
