package s3

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"granary/core/s3/auth"
	"granary/core/store/object"
)

// unrecognizedElements collects the distinct names of the XML elements that a parser does not recognize.
type unrecognizedElements []string

// unrecognizedElementsMax limits the number of names in unrecognizedElements.
const unrecognizedElementsMax = 100

// UnmarshalXML adds one XML element to the list. It fails if the list would exceed its maximum length.
func (o *unrecognizedElements) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	if !slices.Contains(*o, start.Name.Local) {
		if len(*o) == unrecognizedElementsMax {
			return errors.New("too many distinct unknown elements")
		}
		*o = append(*o, start.Name.Local)
	}
	return d.Skip()
}

// decodeListElement decodes the next element of a list that currently has length elements. It fails if the
// list already has maxLength elements.
func decodeListElement(d *xml.Decoder, start xml.StartElement, length, maxLength int, into any) error {
	if length == maxLength {
		return fmt.Errorf("more than %d %s elements", maxLength, start.Name.Local)
	}
	return d.DecodeElement(into, &start)
}

// unmarshalXML decodes a complete XML document with the given root element, and rejects trailing content.
func unmarshalXML(b []byte, root string, into any) error {
	d := newLimitedXMLDecoder(b)
	start, err := nextStartElement(d)
	if err != nil {
		return errMalformedXML(err)
	}
	if start.Name.Local != root {
		return errMalformedXML(errors.New("the root element is " + start.Name.Local + ", not " + root))
	}
	if err := d.DecodeElement(into, &start); err != nil {
		return errMalformedXML(err)
	}
	if _, err := nextStartElement(d); err != io.EOF {
		return errMalformedXML(errors.New("unexpected content after the root element"))
	}
	return nil
}

// nextStartElement returns the next start element. It rejects directives and text before it.
func nextStartElement(d *xml.Decoder) (xml.StartElement, error) {
	for {
		t, err := d.Token()
		if err != nil {
			return xml.StartElement{}, err
		}
		switch t := t.(type) {
		case xml.StartElement:
			return t, nil
		case xml.Directive:
			return xml.StartElement{}, errors.New("directives are not allowed")
		case xml.CharData:
			if len(bytes.TrimSpace(t)) > 0 {
				return xml.StartElement{}, errors.New("text outside the root element")
			}
		}
	}
}

// errMalformedXML wraps cause in a MalformedXML error, unless it is already an S3 error.
func errMalformedXML(cause error) error {
	if _, ok := errors.AsType[*apiError](cause); ok {
		return cause
	}
	return wrapError("MalformedXML", "", cause)
}

// checkUnknownElements returns NotImplemented if elementRules rejects one of the child elements of parent.
// Other unknown elements are ignored.
func checkUnknownElements(list unrecognizedElements, parent string) error {
	for _, name := range list {
		for i := range elementRules {
			if r := &elementRules[i]; r.name == parent+"/"+name {
				return newError("NotImplemented", "The element "+name+" of "+parent+" is not supported. Reason: "+
					r.note+".").addDetail("Element", name)
			}
		}
	}
	return nil
}

// deleteObjectsRequest is the parsed body of a DeleteObjects request.
type deleteObjectsRequest struct {
	objects []objectIdentifier
	quiet   bool
}

// objectIdentifier names an object to delete and, optionally, a version. If etag is set, the object is
// deleted only if its ETag matches.
type objectIdentifier struct{ key, version, etag string }

// writeIdentifier appends the Key and VersionId elements. Unlike in listings, control characters become
// U+FFFD: Python clients send them, but cannot parse a response that contains them.
func (v objectIdentifier) writeIdentifier(d *xmlWriter) {
	d.writeText("Key", v.key)
	d.writeTextIfNotEmpty("VersionId", v.version)
}

// parseDeleteObjects parses the body of a DeleteObjects request. Keys may contain characters that XML does not
// allow.
func parseDeleteObjects(b []byte) (deleteObjectsRequest, error) {
	l, err := parseDeleteObjectsXML(b)
	if err == nil {
		return l, nil
	}
	l, err = parseDeleteObjectsXML(escapeControls(b))
	for i := range l.objects {
		o := &l.objects[i]
		o.key, _ = percentDecode(o.key, false)
		o.version, _ = percentDecode(o.version, false)
	}
	return l, err
}

// parseDeleteObjectsXML parses a DeleteObjects body that is well-formed XML.
func parseDeleteObjectsXML(b []byte) (deleteObjectsRequest, error) {
	var x struct {
		Quiet  string               `xml:"Quiet"`
		Object objectIdentifiers    `xml:"Object"`
		Rest   unrecognizedElements `xml:",any"`
	}
	if err := unmarshalXML(b, "Delete", &x); err != nil {
		return deleteObjectsRequest{}, err
	}
	if err := checkUnknownElements(x.Rest, "Delete"); err != nil {
		return deleteObjectsRequest{}, err
	}
	if len(x.Object) == 0 {
		return deleteObjectsRequest{}, errMalformedXML(errors.New("no objects"))
	}
	l := deleteObjectsRequest{objects: x.Object}
	switch strings.TrimSpace(x.Quiet) {
	case "true", "1":
		l.quiet = true
	case "", "false", "0":
	default:
		return deleteObjectsRequest{}, errMalformedXML(errors.New("element Quiet must be true or false"))
	}
	return l, nil
}

// objectIdentifiers is the list of Object elements in a DeleteObjects request.
type objectIdentifiers []objectIdentifier

// UnmarshalXML adds one XML element to the list. It fails if the list would exceed its maximum length.
func (l *objectIdentifiers) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	var o struct {
		Key       string               `xml:"Key"`
		VersionID string               `xml:"VersionId"`
		ETag      string               `xml:"ETag"`
		Rest      unrecognizedElements `xml:",any"`
	}
	if err := decodeListElement(d, start, len(*l), object.DeleteMax, &o); err != nil {
		return err
	}
	if o.Key == "" {
		return errors.New("an Object element has no Key")
	}
	*l = append(*l, objectIdentifier{o.Key, strings.TrimSpace(o.VersionID), unquoteETag(o.ETag)})
	return checkUnknownElements(o.Rest, "Object")
}

// rawControls matches percent signs and the control characters that XML 1.0 does not allow.
var rawControls = regexp.MustCompile(`[\x00-\x08\x0b\x0c\x0e-\x1f%]`)

// controlsAndReferences extends rawControls to match character references, and the sections in which
// references are plain text: CDATA, comments and processing instructions. An unterminated section matches the
// rest of the input, which keeps the search linear.
var controlsAndReferences = regexp.MustCompile(rawControls.String() + `|&#x?[0-9A-Fa-f]+;` +
	`|(?s:<!\[CDATA\[.*?(?:\]\]>|$)|<!--.*?(?:-->|$)|<\?.*?(?:\?>|$))`)

// escapeControls percent-encodes the control characters and percent signs in a document so that encoding/xml
// can parse it. Clients send control characters in keys either literally or as character references, as
// listings do.
func escapeControls(b []byte) []byte {
	return controlsAndReferences.ReplaceAllFunc(b, func(found []byte) []byte {
		if found[0] == '<' {
			return rawControls.ReplaceAllFunc(found, func(c []byte) []byte {
				return appendPercentEncoded(nil, string(c))
			})
		}
		text := string(found)
		if digits, ok := strings.CutPrefix(text, "&#"); ok {
			base := 10
			if digits[0] == 'x' {
				digits, base = digits[1:], 16
			}
			n, err := strconv.ParseInt(strings.TrimSuffix(digits, ";"), base, 32)
			if err != nil || n != '%' && isXMLChar(rune(n)) {
				return found
			}
			text = string(rune(n))
		}
		return appendPercentEncoded(nil, text)
	})
}

// writeResult appends the response document of DeleteObjects.
func (l *deleteObjectsRequest) writeResult(d *xmlWriter, results []deleteResult) {
	d.openRoot("DeleteResult")
	for i := range results {
		switch f := results[i].failure; {
		case f != nil:
			d.open("Error")
			l.objects[i].writeIdentifier(d)
			d.writeText("Code", f.name)
			d.writeText("Message", f.clientMessage())
			d.close("Error")
		case !l.quiet:
			d.open("Deleted")
			l.objects[i].writeIdentifier(d)
			if results[i].Marker {
				d.writeBool("DeleteMarker", true)
				d.writeText("DeleteMarkerVersionId", results[i].Version)
			}
			d.close("Deleted")
		}
	}
	d.close("DeleteResult")
}

// parseCompleteUpload parses the body of a CompleteMultipartUpload request. It does not check the order of the
// parts.
func parseCompleteUpload(b []byte) ([]object.PartRef, error) {
	var x struct {
		Part partList             `xml:"Part"`
		Rest unrecognizedElements `xml:",any"`
	}
	if err := unmarshalXML(b, "CompleteMultipartUpload", &x); err != nil {
		return nil, err
	}
	if err := checkUnknownElements(x.Rest, "CompleteMultipartUpload"); err != nil {
		return nil, err
	}
	if len(x.Part) == 0 {
		return nil, errMalformedXML(errors.New("no parts"))
	}
	return x.Part, nil
}

// partList is the list of Part elements in a CompleteMultipartUpload request.
type partList []object.PartRef

// UnmarshalXML adds one XML element to the list. It fails if the list would exceed its maximum length.
func (l *partList) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	var p completedPartElement
	if err := decodeListElement(d, start, len(*l), object.PartMax, &p); err != nil {
		return err
	}
	r, err := p.toPartRef()
	*l = append(*l, r)
	return err
}

// completedPartElement is a Part element of a CompleteMultipartUpload request.
type completedPartElement struct {
	PartNumber        string
	ETag              string
	ChecksumCRC32     string
	ChecksumCRC32C    string
	ChecksumCRC64NVME string
	ChecksumSHA1      string
	ChecksumSHA256    string
	ChecksumSHA512    string
	ChecksumMD5       string
	ChecksumXXHASH64  string
	ChecksumXXHASH3   string
	ChecksumXXHASH128 string
	Rest              unrecognizedElements `xml:",any"`
}

// toPartRef validates the element and converts it to an object.PartRef.
func (p *completedPartElement) toPartRef() (object.PartRef, error) {
	if err := checkUnknownElements(p.Rest, "Part"); err != nil {
		return object.PartRef{}, err
	}
	if p.PartNumber == "" {
		return object.PartRef{}, errMalformedXML(errors.New("a part has no PartNumber"))
	}
	n, err := parsePartNumber(strings.TrimSpace(p.PartNumber))
	if err != nil {
		return object.PartRef{}, err
	}
	r := object.PartRef{Number: n, ETag: unquoteETag(p.ETag)}
	if r.ETag == "" {
		return object.PartRef{}, errMalformedXML(errors.New("part " + itoa(int64(n)) + " has no ETag"))
	}
	values := [...]string{
		auth.CRC32: p.ChecksumCRC32, auth.CRC32C: p.ChecksumCRC32C, auth.CRC64NVME: p.ChecksumCRC64NVME,
		auth.SHA1: p.ChecksumSHA1, auth.SHA256: p.ChecksumSHA256, auth.SHA512: p.ChecksumSHA512,
		auth.MD5: p.ChecksumMD5, auth.XXHash64: p.ChecksumXXHASH64, auth.XXHash3: p.ChecksumXXHASH3,
		auth.XXHash128: p.ChecksumXXHASH128,
	}
	for a := range auth.Algorithms {
		value := strings.TrimSpace(values[a])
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
