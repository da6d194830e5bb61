package model

import "slices"

// clone implements replica.TableDef.Clone. The list of parts is shared with o, so that the cost does not depend on its
// length. Code that changes the parts of a decoded version must copy the list first.
func (o ObjectRow) clone() ObjectRow {
	v := &o.Winner
	v.ETag = slices.Clone(v.ETag)
	v.Headers = slices.Clone(v.Headers)
	v.Checksums = slices.Clone(v.Checksums)
	v.Parts = slices.Clip(v.Parts)
	v.Upload = slices.Clone(v.Upload)
	v.EncryptedSums = slices.Clone(v.EncryptedSums)
	v.RequestID = slices.Clone(v.RequestID)
	v.Former = slices.Clone(v.Former)
	if v.Original != nil {
		original := *v.Original
		original.Order = slices.Clone(original.Order)
		v.Original = &original
	}
	return o
}
