package check

import "testing"

func TestSurvivorsServe(t *testing.T) {
	versions := []SurvivingRow{{"new", true}, {"old", true}}
	rows := map[string][]SurvivingRow{"kept": versions, "undecided": versions, "damaged": {{ETag: "new"}}}
	unsettled := []Op{{Kind: Put, Key: "undecided", Value: 7}}
	for _, c := range []struct {
		read  Op
		legal bool
	}{
		{read: Op{Kind: Get, Key: "kept", ETag: "new", Outcome: OK}, legal: true},
		{read: Op{Kind: Get, Key: "kept", ETag: "old", Outcome: OK}, legal: false},
		{read: Op{Kind: Get, Key: "kept", Absent: true, Outcome: OK}, legal: false},
		{read: Op{Kind: Get, Key: "kept", Outcome: Failed}, legal: false},
		{read: Op{Kind: Get, Key: "gone", Absent: true, Outcome: OK}, legal: true},
		{read: Op{Kind: Get, Key: "damaged", Outcome: Failed}, legal: true},
		{read: Op{Kind: Head, Key: "damaged", Outcome: Failed}, legal: false},
		{read: Op{Kind: Get, Key: "damaged", ETag: "new", Mismatch: "byte 9", Outcome: OK}, legal: false},
		{read: Op{Kind: Get, Key: "undecided", ETag: "proposed", Value: 7, Outcome: OK}, legal: true},
		{read: Op{Kind: Get, Key: "undecided", ETag: "other", Value: 8, Outcome: OK}, legal: false},
	} {
		if got := SurvivorsServe(&History{Ops: []Op{c.read}}, rows, unsettled); (len(got) == 0) != c.legal {
			t.Errorf("%v: got the violations %v, want legal = %v", c.read, got, c.legal)
		}
	}
}
