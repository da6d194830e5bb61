package migration

import (
	"fmt"
	"reflect"
	"slices"

	"granary/core/layout"
	"granary/core/lib/hlc"
)

// Layouts is the part of the cluster document that holds the newest layout, its predecessor and the history.
type Layouts struct {
	// Layout is the newest version, or nil if there is none yet.
	Layout *layout.Version `cbor:"5,keyasint,omitempty"`
	Past   History         `cbor:"6,keyasint,omitzero"`
	// Before is the predecessor of Layout, or nil if there is none. It stays live until Stable reaches
	// Layout's number.
	Before *layout.Version `cbor:"7,keyasint,omitempty"`
	// Stable is the newest version whose migration has completed: all earlier versions are retired.
	Stable uint64 `cbor:"8,keyasint,omitempty"`
}

// Join implements crdt.Lattice. The layout with the higher number wins, together with its predecessor. Two
// different layouts never share a number, because each version is chosen by consensus.
func (l Layouts) Join(o Layouts) Layouts {
	j := Layouts{
		Layout: l.Layout,
		Before: l.Before,
		Stable: max(l.Stable, o.Stable),
		Past:   joinHistory(l.Past, o.Past),
	}
	if o.NewerThan(l) {
		j.Layout, j.Before = o.Layout, o.Before
	}
	return j
}

// NewerThan reports whether l's layout has a higher number than o's. The smaller hash wins a tie.
func (l Layouts) NewerThan(o Layouts) bool {
	if l.Layout == nil || o.Layout == nil || l.NewestNumber() != o.NewestNumber() ||
		reflect.DeepEqual(l.Layout, o.Layout) {
		return l.NewestNumber() > o.NewestNumber()
	}
	a, b := l.Layout.Hash(), o.Layout.Hash()
	return slices.Compare(a[:], b[:]) < 0
}

// SuccessorDelta returns the delta that installs v, the chosen successor of the newest version. It returns the zero
// value if v is already known.
func (l Layouts) SuccessorDelta(v *layout.Version, stamp hlc.Stamp) Layouts {
	if l.NewestNumber() >= v.Number {
		return Layouts{}
	}
	return Layouts{Layout: v, Before: l.Layout, Past: historyDelta(stamp, v, l.Layout)}
}

// Validate checks that the newest layout is valid and is accompanied by its valid predecessor.
func (l Layouts) Validate() error {
	if err := l.Layout.Validate(); err != nil {
		return fmt.Errorf("layout version %d: %w", l.NewestNumber(), err)
	}
	switch {
	case l.NewestNumber() == 1 && l.Before == nil:
		return nil
	case l.Before == nil || l.Before.Hash() != l.Layout.Parent:
		return fmt.Errorf("layout version %d is missing its predecessor", l.NewestNumber())
	}
	return l.Before.Validate()
}

// NewestNumber returns the number of the newest layout version, or 0 if there is none.
func (l Layouts) NewestNumber() uint64 {
	if l.Layout == nil {
		return 0
	}
	return l.Layout.Number
}

// Migrating reports whether a migration is in progress, which means that the previous version is still live.
func (l Layouts) Migrating() bool { return l.Before != nil && l.Stable < l.NewestNumber() }

// IsLive reports whether a version is the newest one, or the previous one during a migration.
func (l Layouts) IsLive(version uint64) bool {
	return l.NewestNumber() == version || (l.Migrating() && l.Before.Number == version)
}
