package object

import (
	"cmp"
	"slices"

	"granary/core/s3/lifecycle"
)

// HeaderClass is the stored header that names an object's storage class. While the layout has an erasure code, new
// objects of every class but ClassStandard are coded.
const HeaderClass = "X-Amz-Storage-Class"

// ClassStandard is the storage class of an object that has no HeaderClass.
const ClassStandard = lifecycle.ClassStandard

// StorageClassOf returns the storage class of an object with these headers.
func StorageClassOf(headers []Header) string {
	return cmp.Or(headerValue(headers, HeaderClass), ClassStandard)
}

// WithStorageClass returns a copy of headers that names a storage class. An empty class means ClassStandard.
func WithStorageClass(headers []Header, class string) []Header {
	headers = slices.DeleteFunc(slices.Clone(headers), func(h Header) bool { return h.Name == HeaderClass })
	if class != "" && class != ClassStandard {
		headers = append(headers, Header{HeaderClass, class})
	}
	return headers
}

// shouldCode reports whether the blocks of a new object with these headers are to be erasure-coded.
func (s *Store) shouldCode(headers []Header) bool {
	return StorageClassOf(headers) != ClassStandard && s.blocks.CodeEnabled()
}

// codedUploadBit is set in the last byte of the ID of a multipart upload whose parts are erasure-coded. A part's
// blocks are stored before the upload's row has been read, so the ID must carry this decision. The ID is part of
// the row's key, so a client cannot change it.
const codedUploadBit = 1

// isCoded reports whether the parts of the upload are erasure-coded.
func (u UploadID) isCoded() bool { return u[len(u)-1]&codedUploadBit != 0 }

// withCoding returns the ID, changed so that isCoded returns coded.
func (u UploadID) withCoding(coded bool) UploadID {
	if u.isCoded() != coded {
		u[len(u)-1] ^= codedUploadBit
	}
	return u
}
