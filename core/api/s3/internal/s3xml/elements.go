package s3xml

import (
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// WriteCommonPrefixes appends a CommonPrefixes element for each prefix.
func (w *Writer) WriteCommonPrefixes(list []string) {
	for _, p := range list {
		w.Open("CommonPrefixes")
		w.WriteKey("Prefix", p)
		w.Close("CommonPrefixes")
	}
}

// WriteNextPartNumberMarker appends the number of the last part of a page. As in S3, it is 0 for an empty page.
func (w *Writer) WriteNextPartNumberMarker(page []object.PartInfo) {
	last := 0
	if len(page) > 0 {
		last = page[len(page)-1].Number
	}
	w.WriteInt("NextPartNumberMarker", int64(last))
}

// WritePartChecksums appends the checksum elements of a part, and returns the type of the last. Parts have no element
// for that.
func (w *Writer) WritePartChecksums(sums []object.Checksum) (typ string) {
	for _, s := range sums {
		if ChecksumHeader(s.Algo) != "" {
			w.WriteText("Checksum"+s.Algo, s.Value)
			typ = s.Type
		}
	}
	return typ
}

// ChecksumHeader returns the canonical header name for a checksum algorithm, or "" if the algorithm is
// unknown.
func ChecksumHeader(algo string) string {
	a, _ := auth.ParseAlgorithm(algo) // NoAlgorithm if it is unknown
	return a.HeaderName()
}

// WriteChecksums appends the checksum elements of an object and their ChecksumType.
func (w *Writer) WriteChecksums(sums []object.Checksum) {
	typ := w.WritePartChecksums(sums)
	w.WriteTextIfNotEmpty("ChecksumType", typ)
}
