package migration

import (
	"fmt"
	"reflect"
	"slices"

	"granary/core/layout"
	"granary/core/lib/hlc"
)

// Layouts is the part of the cluster document that has the layout, the one before it, and the history.
type Layouts struct {
	// Layout is the newest version, nil if there is none yet.
	Layout *layout.Version `cbor:"5,keyasint,omitempty"`
	Past   past            `cbor:"6,keyasint,omitzero"`
	// Before is the version before Layout, nil if there is none. It is live until Stable reaches Layout's
	// number.
	Before *layout.Version `cbor:"7,keyasint,omitempty"`
	// Stable is the newest version that was the only live one: all versions before it are retired.
	Stable uint64 `cbor:"8,keyasint,omitempty"`
}

// Join implements crdt.Lattice. Of two layouts the one with the greater number wins, together with the
// version before it. Two layouts of one number do not exist, since voters choose each version.
func (l Layouts) Join(o Layouts) Layouts {
	j := Layouts{Layout: l.Layout, Before: l.Before, Stable: max(l.Stable, o.Stable),
		Past: joinPast(l.Past, o.Past)}
	if o.Newer(l) {
		j.Layout, j.Before = o.Layout, o.Before
	}
	return j
}

// Newer reports whether l has a layout with a greater number than o. The smaller hash breaks a tie.
func (l Layouts) Newer(o Layouts) bool {
	if l.Layout == nil || o.Layout == nil || l.Number() != o.Number() ||
		reflect.DeepEqual(l.Layout, o.Layout) {
		return l.Number() > o.Number()
	}
	a, b := l.Layout.Hash(), o.Layout.Hash()
	return slices.Compare(a[:], b[:]) < 0
}

// Next returns what a version that was chosen after the newest one adds. It is zero if the version is known.
func (l Layouts) Next(v *layout.Version, stamp hlc.Stamp) Layouts {
	if l.Number() >= v.Number {
		return Layouts{}
	}
	return Layouts{Layout: v, Before: l.Layout, Past: recorded(stamp, v, l.Layout)}
}

// Validate reports whether the newest layout is valid, and comes with the version before it.
func (l Layouts) Validate() error {
	if err := l.Layout.Validate(); err != nil {
		return fmt.Errorf("layout version %d: %w", l.Number(), err)
	}
	switch {
	case l.Number() == 1 && l.Before == nil:
		return nil
	case l.Before == nil || l.Before.Hash() != l.Layout.Parent:
		return fmt.Errorf("layout version %d does not come with the one before it", l.Number())
	}
	return l.Before.Validate()
}

// Number returns that of the newest layout version; 0 if there is none.
func (l Layouts) Number() uint64 {
	if l.Layout == nil {
		return 0
	}
	return l.Layout.Number
}

// Migrating reports whether a migration is going on: the version before the newest one is live too.
func (l Layouts) Migrating() bool { return l.Before != nil && l.Stable < l.Number() }

// Lives reports whether a version is live.
func (l Layouts) Lives(version uint64) bool {
	return l.Number() == version || l.Migrating() && l.Before.Number == version
}
