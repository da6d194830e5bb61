package object

import (
	"cmp"
	"slices"

	"granary/core/s3/lifecycle"
	"granary/core/store/object/model"
)

// ClassStandard is the storage class of an object that has no HeaderClass.
const ClassStandard = lifecycle.ClassStandard

// StorageClassOf returns the storage class of an object with these headers.
func StorageClassOf(headers []Header) string {
	return cmp.Or(model.HeaderValue(headers, HeaderClass), ClassStandard)
}

// WithStorageClass returns a copy of headers that names a storage class. An empty class means ClassStandard.
func WithStorageClass(headers []Header, class string) []Header {
	headers = slices.DeleteFunc(slices.Clone(headers), func(h Header) bool { return h.Name == HeaderClass })
	if class != "" && class != ClassStandard {
		headers = append(headers, Header{Name: HeaderClass, Value: class})
	}
	return headers
}

// shouldCode reports whether the blocks of a new object with these headers are to be erasure-coded.
func (s *Store) shouldCode(headers []Header) bool {
	return StorageClassOf(headers) != ClassStandard && s.blocks.CodeEnabled()
}
