package model

import (
	"slices"
	"time"

	"granary/core/s3/lifecycle"
)

// FormerVersionsMax is the greatest number of former versions that a version records.
const FormerVersionsMax = 4

// FormerVersion identifies a version that a place with a trash has replaced with a copy, in a rename or a restoration.
// The copy records it, so that the history of the old key can be reconstructed.
type FormerVersion struct {
	Key Key `cbor:"1,keyasint"`
	// Name is the client-visible version ID. It is empty after a restore from a backup, which changes all IDs.
	Name string `cbor:"2,keyasint"`
	// Modified is the modification date in Unix seconds.
	Modified int64 `cbor:"3,keyasint"`
}

// FormerVersionsOfCopy returns the former versions of a copy that replaces v, which is a version of key k.
//
// Beyond FormerVersionsMax, it drops the entry that covers the least time within the retention period of the trash. A
// burst of renames therefore cannot displace the name that a file had before it.
func (v Version) FormerVersionsOfCopy(k Key) []FormerVersion {
	modified := ModifiedTime(v.Modified, v.Stamp).Unix()
	all := append(slices.Clone(v.Former), FormerVersion{Key: k, Name: v.RowVersionID(), Modified: modified})
	if len(all) <= FormerVersionsMax {
		return all
	}

	periodStart := modified - int64(lifecycle.TrashDays*24*time.Hour/time.Second)
	coveredSeconds := func(i int) int64 { return all[i+1].Modified - max(all[i].Modified, periodStart) }
	shortest := 0
	for i := range len(all) - 1 { // the last entry has only just ended
		if coveredSeconds(i) <= coveredSeconds(shortest) {
			shortest = i
		}
	}
	return slices.Delete(all, shortest, shortest+1)
}
