package model

import "time"

// OriginalWrite identifies the write, in another cluster, that a version restored from a backup repeats.
type OriginalWrite struct {
	// Order is the VersionOrder.Bytes of that write. It tells an interrupted restore how far it has come.
	Order []byte `cbor:"1,keyasint"`
	// Written is the time of that write in Unix milliseconds.
	Written int64 `cbor:"2,keyasint"`
}

// Bytes returns the position without the zero half of an unconditional write. The results sort as the positions do, and
// a version ID is their base64 form.
func (o VersionOrder) Bytes() []byte {
	if [BallotOrderLen]byte(o[BallotOrderLen:]) == [BallotOrderLen]byte{} {
		return o[:BallotOrderLen]
	}
	return o[:]
}

// HasRestoredWriteDate reports whether the version's explicit date only repeats the time of its original write. That
// distinguishes the restored write of a client from a restored copy that an import has made.
func (v Version) HasRestoredWriteDate() bool {
	return v.Original != nil && v.Modified == v.FirstWritten().Unix()
}

// FirstWritten returns the time at which a client wrote the version. Unlike the modification date, the client cannot
// choose it, and unlike the timestamp, it survives a restore from a backup.
func (v Version) FirstWritten() time.Time {
	if v.Original != nil {
		return time.UnixMilli(v.Original.Written).UTC()
	}
	return v.Stamp.Time()
}
