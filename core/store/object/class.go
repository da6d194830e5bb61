package object

import "cmp"

// HeaderClass is the stored header that names an object's storage class. The class does not affect how the
// object is stored.
const HeaderClass = "X-Amz-Storage-Class"

// ClassStandard is the storage class of an object that has no HeaderClass.
const ClassStandard = "STANDARD"

// StorageClassOf returns the storage class of an object with these headers.
func StorageClassOf(headers []Header) string {
	return cmp.Or(headerValue(headers, HeaderClass), ClassStandard)
}
