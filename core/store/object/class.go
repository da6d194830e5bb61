package object

import "cmp"

// HeaderClass is the stored header that names the storage class of an object. All classes are stored alike.
const HeaderClass = "X-Amz-Storage-Class"

// Standard is the storage class of an object without that header.
const Standard = "STANDARD"

// ClassOf returns the storage class of an object with these headers.
func ClassOf(headers []Header) string { return cmp.Or(class(headers), Standard) }

// class returns the storage class that stored headers name, "" for none.
func class(headers []Header) string {
	for i := range headers {
		if headers[i].Name == HeaderClass {
			return headers[i].Value
		}
	}
	return ""
}
