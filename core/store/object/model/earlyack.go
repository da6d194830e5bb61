package model

import (
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// This file supports coordinators of versions 0.1 to 0.3, which acknowledge an unversioned conditional write while it
// is only a proposal. One can still be pending when the feature level rises, so the rule applies at every level.
// Source: ../../table/internal/conditional/DESIGN.md, "Early acknowledgements".

// checkNoUnversionedProposal refuses the plain write of a version while a write from before versioning was enabled is
// pending. That write may have been acknowledged. The version would erase it, and keep the object before it instead.
func (t *Tables) checkNoUnversionedProposal(tx *replica.Tx, at replica.Address, in Version) error {
	isProbe := in.State == 0
	if isProbe || in.Versioning != bucket.Versioned || in.Head().IsConditional() {
		return nil
	}
	a, _, err := tx.Acceptor(replica.Object, at.Sort)
	if err != nil {
		return err
	}
	if a.Accepted == nil {
		return nil
	}
	proposed, err := t.Objects.Decode(a.Accepted.Rows[len(a.Accepted.Rows)-1].Value)
	if err != nil {
		return err
	}

	// An amended tombstone only records that the last version of a key was deleted.
	v := proposed.Winner
	if v.Versioning == bucket.Unversioned && (v.Exists() || v.Amended == (replica.Head{})) {
		return bucket.VersioningRefusal(bucket.Versioned)
	}
	return nil
}
