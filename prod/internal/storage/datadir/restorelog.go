package datadir

import (
	"fmt"

	"granary/prod/internal/storage/bolt"
)

// LogGap describes a write-ahead log that was accepted although a part of it is damaged or unreadable. A record is one
// commit, which can hold the changes of several requests.
type LogGap struct {
	// KeptRecords counts the records before the gap, which are in the accepted store.
	KeptRecords int `json:"kept_records"`
	// OmittedRecords counts the readable records behind the gap. Salvage finds their objects in the replaced store.
	OmittedRecords int `json:"omitted_records"`
}

// copyCurrentStore copies the present store to the path fresh, with the records of its log up to the first gap. gap is
// nil unless the log is damaged or unreadable.
//
// The records behind a gap are left to salvage, because they can depend on missing ones in ways that no check of a
// single store reveals. An object whose block references were in the gap, for example, would be readable only until
// the scrub removes its blocks.
func (in *Inspection) copyCurrentStore(fresh string) (gap *LogGap, _ error) {
	current := in.filePath(metadataName)
	log, err := bolt.ReadLogRemains(current)
	if isMetadataDamage(err) {
		return nil, fmt.Errorf("%w: %w", ErrSnapshotDamaged, err)
	}
	if err != nil {
		return nil, err
	}
	if err := copyStoreWithoutLog(fresh, current); err != nil {
		return nil, err
	}

	if log.HasGap {
		gap = &LogGap{KeptRecords: len(log.Leading), OmittedRecords: len(log.Later)}
	}
	return gap, log.WriteLog(fresh, log.Leading)
}
