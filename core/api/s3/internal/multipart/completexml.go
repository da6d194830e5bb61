package multipart

import (
	"encoding/xml"
	"errors"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// parseCompleteUpload parses the body of a CompleteMultipartUpload request. It does not check the order of the
// parts.
func parseCompleteUpload(b []byte) ([]object.PartRef, error) {
	var x struct {
		Part partList              `xml:"Part"`
		Rest s3xml.UnknownElements `xml:",any"`
	}
	if err := s3xml.Unmarshal(b, "CompleteMultipartUpload", &x); err != nil {
		return nil, err
	}
	if err := s3xml.CheckUnknownElements(x.Rest, "CompleteMultipartUpload"); err != nil {
		return nil, err
	}
	if len(x.Part) == 0 {
		return nil, s3xml.ErrMalformed(errors.New("no parts"))
	}
	return x.Part, nil
}

// partList is the list of Part elements in a CompleteMultipartUpload request.
type partList []object.PartRef

// UnmarshalXML adds one XML element to the list. It fails if the list would exceed its maximum length.
func (l *partList) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	var p completedPartElement
	if err := s3xml.DecodeListElement(d, start, len(*l), object.PartMax, &p); err != nil {
		return err
	}
	r, err := p.toPartRef()
	*l = append(*l, r)
	return err
}

// completedPartElement is a Part element of a CompleteMultipartUpload request.
type completedPartElement struct {
	PartNumber string
	ETag       string
	Rest       otherPartElements `xml:",any"`
}

// otherPartElements collects the checksums of a part, and the names of its unknown elements.
type otherPartElements struct {
	checksums [auth.XXHash128 + 1]string // by algorithm
	unknown   s3xml.UnknownElements
}

// UnmarshalXML adds one XML element.
func (e *otherPartElements) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	for a := range auth.Algorithms {
		if start.Name.Local == "Checksum"+a.String() {
			return d.DecodeElement(&e.checksums[a], &start)
		}
	}
	return e.unknown.UnmarshalXML(d, start)
}

// toPartRef validates the element and converts it to an object.PartRef.
func (e *completedPartElement) toPartRef() (object.PartRef, error) {
	if err := s3xml.CheckUnknownElements(e.Rest.unknown, "Part"); err != nil {
		return object.PartRef{}, err
	}
	if e.PartNumber == "" {
		return object.PartRef{}, s3xml.ErrMalformed(errors.New("a part has no PartNumber"))
	}
	n, err := request.ParsePartNumber(strings.TrimSpace(e.PartNumber))
	if err != nil {
		return object.PartRef{}, err
	}

	r := object.PartRef{Number: n, ETag: request.UnquoteETag(e.ETag)}
	if r.ETag == "" {
		return object.PartRef{}, s3xml.ErrMalformed(errors.New("part " + strconv.Itoa(n) + " has no ETag"))
	}

	for a := range auth.Algorithms {
		value := strings.TrimSpace(e.Rest.checksums[a])
		if value == "" {
			continue
		}
		if _, err := auth.ParseChecksum(a, value); err != nil {
			return object.PartRef{}, err
		}
		r.Checksums = append(r.Checksums, object.Checksum{Algo: a.String(), Value: value})
	}
	return r, nil
}
