package model

import (
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// The CBOR keys of the fields that are read without decoding their row, which may list 10,000 parts. Each name
// consists of a struct and its field, and TestFieldNumbersMatchTags compares the number with that field's tag.
const (
	fieldObjectWinner = 1

	fieldVersionID              = 1
	fieldVersionStamp           = 2
	fieldVersionState           = 3
	fieldVersionSize            = 4
	fieldVersionETag            = 5
	fieldVersionChecksums       = 7
	fieldVersionClass           = 15
	fieldVersionChain           = 16
	fieldVersionAmended         = 19
	fieldVersionVersioning      = 20
	fieldVersionSourceAmended   = 21
	fieldVersionLockChanged     = 23
	fieldVersionPending         = 25
	fieldVersionModified        = 26
	fieldVersionRenamed         = 28
	fieldVersionFormer          = 29
	fieldVersionSourceHasBallot = 30
	fieldVersionOriginal        = 31

	fieldChainRoot = 1

	fieldBallotStamp = 1

	fieldChecksumAlgo = 1
	fieldChecksumType = 3

	fieldUploadState       = 5
	fieldUploadEnded       = 6
	fieldUploadCompletion  = 7
	fieldUploadPart        = 8
	fieldUploadSize        = 11
	fieldUploadPartsCharge = 13

	fieldPartStamp = 1
	fieldPartSize  = 2

	fieldChangeAcked = 7
)

// pickState returns Winner.State of an encoded ObjectRow.
func pickState(row []byte) versionState {
	return versionState(replica.PickUint(row, fieldObjectWinner, fieldVersionState))
}

// pickSize returns Winner.Size of an encoded ObjectRow.
func pickSize(row []byte) int64 {
	return int64(replica.PickUint(row, fieldObjectWinner, fieldVersionSize))
}

// pickVersioning returns Winner.Versioning of an encoded ObjectRow.
func pickVersioning(row []byte) bucket.Versioning {
	return bucket.Versioning(replica.PickUint(row, fieldObjectWinner, fieldVersionVersioning))
}
