package identity

import (
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
)

// keySettings holds the settings of a keyState that have changed since the row was created. Each is a register of its
// own, so that neither a new secret nor a change of another setting undoes a concurrent revocation.
type keySettings struct {
	Name          crdt.LWW[string] `cbor:"1,keyasint,omitzero"`
	Expires       crdt.LWW[int64]  `cbor:"2,keyasint,omitzero"`
	QuotaBytes    crdt.LWW[int64]  `cbor:"3,keyasint,omitzero"`
	CreateBuckets crdt.LWW[bool]   `cbor:"4,keyasint,omitzero"`
	ObjectLock    crdt.LWW[bool]   `cbor:"5,keyasint,omitzero"`
	SetDates      crdt.LWW[bool]   `cbor:"6,keyasint,omitzero"`
}

// Join implements crdt.Lattice.
func (s keySettings) Join(o keySettings) keySettings {
	return keySettings{
		Name:          s.Name.Join(o.Name),
		Expires:       s.Expires.Join(o.Expires),
		QuotaBytes:    s.QuotaBytes.Join(o.QuotaBytes),
		CreateBuckets: s.CreateBuckets.Join(o.CreateBuckets),
		ObjectLock:    s.ObjectLock.Join(o.ObjectLock),
		SetDates:      s.SetDates.Join(o.SetDates),
	}
}

// MaxStamp implements global.TimestampedRow.
func (s keySettings) MaxStamp() hlc.Stamp {
	return max(s.Name.Stamp, s.Expires.Stamp, s.QuotaBytes.Stamp, s.CreateBuckets.Stamp, s.ObjectLock.Stamp,
		s.SetDates.Stamp)
}

// applyTo returns a state with the current settings in place of the initial ones.
func (s keySettings) applyTo(state keyState) keyState {
	applySetting(&state.Name, s.Name)
	applySetting(&state.Expires, s.Expires)
	applySetting(&state.QuotaBytes, s.QuotaBytes)
	applySetting(&state.CreateBuckets, s.CreateBuckets)
	applySetting(&state.ObjectLock, s.ObjectLock)
	applySetting(&state.SetDates, s.SetDates)
	return state
}

func applySetting[T any](value *T, r crdt.LWW[T]) {
	if r.Stamp != 0 {
		*value = r.Value
	}
}

// recordChanges writes the settings in which k differs from old.
func (s *keySettings) recordChanges(old, k Key, stamp hlc.Stamp) {
	recordSetting(&s.Name, old.Name, k.Name, stamp)
	recordSetting(&s.Expires, toMillis(old.Expires), toMillis(k.Expires), stamp)
	recordSetting(&s.QuotaBytes, old.QuotaBytes, k.QuotaBytes, stamp)
	recordSetting(&s.CreateBuckets, old.CreateBuckets, k.CreateBuckets, stamp)
	recordSetting(&s.ObjectLock, old.EnableObjectLock, k.EnableObjectLock, stamp)
	recordSetting(&s.SetDates, old.SetDates, k.SetDates, stamp)
}

func recordSetting[T comparable](r *crdt.LWW[T], old, value T, stamp hlc.Stamp) {
	if value != old {
		*r = r.Set(stamp, value)
	}
}
