package node

import (
	"granary/core/cluster/membership"
	"granary/core/lib/kv"
)

// ReadStoreCoverage determines the cluster of a stopped node's store, and the rows of which it was a replica.
//
// Errors: ErrFormat, unless the record of the format is lost; those of membership.ReadStoreCoverage.
func ReadStoreCoverage(r kv.Reader, level membership.FeatureLevel) (membership.StoreCoverage, error) {
	if format, exists, err := formatRecord.Get(r); exists && err == nil {
		if err := format.Check(level); err != nil {
			return membership.StoreCoverage{}, err
		}
	}
	id, _, _ := identityRecord.Get(r) // without one, it covers nothing
	return membership.ReadStoreCoverage(r, id.ID)
}

// StoreSummary describes whose a store is, and how far it has come. An empty store has the zero value.
type StoreSummary struct {
	membership.StoreMembership
	membership.StoreIncarnation
}

// ReadStoreSummary reads the summary of a store.
//
// Errors: codec errors if one of the node's own records is damaged.
func ReadStoreSummary(r kv.Reader) (s StoreSummary, err error) {
	if s.StoreIncarnation, err = ReadIncarnation(r); err == nil {
		s.StoreMembership, err = membership.ReadStoreMembership(r, s.Store)
	}
	return s, err
}
