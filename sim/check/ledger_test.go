package check

import "testing"

func TestLedger(t *testing.T) {
	remove := func(l *Ledger) { l.RemoveFromReplica("a", "c", false) }
	replace := func(l *Ledger) { l.RemoveFromReplica("a", "c", true) }
	vanish := func(l *Ledger) { l.ObserveSource(nil) }
	release := func(l *Ledger) { l.Release("c") }
	excuse := func(l *Ledger) { l.ExcuseReplica("c") }
	protect := func(l *Ledger) { l.Protect("c") }
	lose := (*Ledger).LoseSource
	for _, tt := range []struct {
		name  string
		steps []func(*Ledger)
		want  []ViolationKind
	}{
		{"deleted by a client", []func(*Ledger){release, vanish, remove}, nil},
		{"deleted by the source alone", []func(*Ledger){vanish}, []ViolationKind{LastCopyLost}},
		{"lost in a restore", []func(*Ledger){lose, vanish}, nil},
		{"rolled back at the replica", []func(*Ledger){lose, vanish, replace}, []ViolationKind{LastCopyLost}},
		{"renamed", []func(*Ledger){remove}, []ViolationKind{ReplicaCopyLost}},
		{"exchanged", []func(*Ledger){replace}, nil},
		{"noncurrent", []func(*Ledger){excuse, remove}, nil},
		{"undeleted and renamed", []func(*Ledger){release, excuse, protect, remove}, []ViolationKind{ReplicaCopyLost}},
	} {
		var l Ledger
		l.ObserveSource([]string{"c"})
		for _, step := range tt.steps {
			step(&l)
		}
		expectFaults(t, tt.name, l.Violations, tt.want...)
	}
}
