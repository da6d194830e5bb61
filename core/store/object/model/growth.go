package model

import "granary/core/store/table/replica"

// growthOfObject implements replica.SpaceHooks.Growth for object rows and version rows.
func growthOfObject(stored *ObjectRow, in ObjectRow) replica.Growth {
	v := in.Winner
	if stored == nil {
		if v.Exists() {
			return replica.AddsData
		}
		return replica.AddsRecord
	}

	old := stored.Winner
	isRestored := v.Amended != (replica.Head{}) && old.IsListable()
	switch {
	case v.Head().Compare(old.Head()) <= 0:
		return replica.InPlace
	case !v.Exists() && !old.Exists() && v.Amended == (replica.Head{}):
		return replica.AddsRecord // a repeated deletion adds an entry to the change feed
	case v.Exists() && v.ID != old.ID && !isRestored,
		v.ID == old.ID && SizeOfHeaders(v.Headers) > SizeOfHeaders(old.Headers):
		return replica.AddsData
	case v.Exists() && v.ID == old.ID && v.SourceAmended == old.SourceAmended:
		// An amendment adds an entry to the change feed, unless it is only copied from a version row.
		return replica.AddsRecord
	}
	return replica.InPlace
}

// SizeOfHeaders returns the total length of the names and values, in bytes.
func SizeOfHeaders(headers []Header) (size int) {
	for _, h := range headers {
		size += len(h.Name) + len(h.Value)
	}
	return size
}

// growthOfContent implements replica.SpaceHooks.Growth.
func growthOfContent(stored *ContentRow, in ContentRow) replica.Growth {
	if stored == nil || len(in.Data)+len(in.Hashes) > len(stored.Data)+len(stored.Hashes) {
		return replica.AddsData
	}
	return replica.InPlace
}

// growthOfUpload implements replica.SpaceHooks.Growth.
func growthOfUpload(stored *UploadRow, in UploadRow) replica.Growth {
	switch {
	case stored != nil:
		return replica.InPlace
	case in.State == UploadAborted:
		return replica.AddsRecord
	}
	return replica.AddsData
}
