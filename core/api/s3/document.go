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

// others are the names of elements that a parser does not read.
type others []string

// othersMax bounds the number of names.
const othersMax = 100

// UnmarshalXML implements xml.Unmarshaler.
func (o *others) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	if !slices.Contains(*o, start.Name.Local) {
		if len(*o) == othersMax {
			return errors.New("elements of too many names")
		}
		*o = append(*o, start.Name.Local)
	}
	return d.Skip()
}

// oneMore decodes an element of a list that has length elements, and may have most.
func oneMore(d *xml.Decoder, start xml.StartElement, length, most int, into any) error {
	if length == most {
		return fmt.Errorf("more than %d elements %s", most, start.Name.Local)
	}
	return d.DecodeElement(into, &start)
}

// unmarshal decodes a whole document whose root is named root; nothing may follow it.
func unmarshal(b []byte, root string, into any) error {
	d := newDecoder(b)
	start, err := firstElement(d)
	if err != nil {
		return malformed(err)
	}
	if start.Name.Local != root {
		return malformed(errors.New("the root is " + start.Name.Local + ", not " + root))
	}
	if err := d.DecodeElement(into, &start); err != nil {
		return malformed(err)
	}
	if _, err := firstElement(d); err != io.EOF {
		return malformed(errors.New("something follows the root"))
	}
	return nil
}

// firstElement skips to the next element.
func firstElement(d *xml.Decoder) (xml.StartElement, error) {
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
				return xml.StartElement{}, errors.New("text outside of the root")
			}
		}
	}
}

// malformed refuses a document, unless it is refused already.
func malformed(cause error) error {
	var refused *failure
	if errors.As(cause, &refused) {
		return cause
	}
	return refuseCause("MalformedXML", "", cause)
}

// unsupported refuses an element that the table refuses; any other is ignored.
func unsupported(list others, of string) error {
	for _, name := range list {
		for i := range elementRules {
			if r := &elementRules[i]; r.name == of+"/"+name {
				return refuse("NotImplemented", "The element "+name+" of "+of+" is not supported. Reason: "+
					r.note+".").with("Element", name)
			}
		}
	}
	return nil
}

// deleteList is a parsed DeleteObjects document.
type deleteList struct {
	objects []versionOf
	quiet   bool
}

// versionOf names an object and, if version is not empty, which version of it.
// An object with an etag is deleted only if it still has that.
type versionOf struct{ key, version, etag string }

// identify adds the elements that name it. Control characters become U+FFFD, unlike in listings: Python's
// clients send them, but cannot read an answer that has them.
func (v versionOf) identify(d *doc) {
	d.text("Key", v.key)
	d.some("VersionId", v.version)
}

// parseDelete parses the document of a DeleteObjects. Its keys may have characters that XML does not allow.
func parseDelete(b []byte) (deleteList, error) {
	l, err := parseDeleteXML(b)
	if err == nil {
		return l, nil
	}
	l, err = parseDeleteXML(escapeControls(b))
	for i := range l.objects {
		o := &l.objects[i]
		o.key, _ = unescape(o.key, false)
		o.version, _ = unescape(o.version, false)
	}
	return l, err
}

// parseDeleteXML is parseDelete for valid XML.
func parseDeleteXML(b []byte) (deleteList, error) {
	var x struct {
		Quiet  string     `xml:"Quiet"`
		Object versionsOf `xml:"Object"`
		Rest   others     `xml:",any"`
	}
	if err := unmarshal(b, "Delete", &x); err != nil {
		return deleteList{}, err
	}
	if err := unsupported(x.Rest, "Delete"); err != nil {
		return deleteList{}, err
	}
	if len(x.Object) == 0 {
		return deleteList{}, malformed(errors.New("no objects"))
	}
	l := deleteList{objects: x.Object}
	switch strings.TrimSpace(x.Quiet) {
	case "true", "1":
		l.quiet = true
	case "", "false", "0":
	default:
		return deleteList{}, malformed(errors.New("element Quiet is neither true nor false"))
	}
	return l, nil
}

// versionsOf are the objects of the document.
type versionsOf []versionOf

// UnmarshalXML implements xml.Unmarshaler.
func (l *versionsOf) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	var o struct {
		Key       string `xml:"Key"`
		VersionID string `xml:"VersionId"`
		ETag      string `xml:"ETag"`
		Rest      others `xml:",any"`
	}
	if err := oneMore(d, start, len(*l), object.DeleteMax, &o); err != nil {
		return err
	}
	if o.Key == "" {
		return errors.New("an object without key")
	}
	*l = append(*l, versionOf{o.Key, strings.TrimSpace(o.VersionID), unquoted(o.ETag)})
	return unsupported(o.Rest, "Object")
}

// rawControls finds characters that XML 1.0 does not allow, and percent signs.
var rawControls = regexp.MustCompile(`[\x00-\x08\x0b\x0c\x0e-\x1f%]`)

// controls also finds character references, and the sections in which those are plain text: CDATA, comments
// and processing instructions. A section without an end takes the rest, which keeps the search linear.
var controls = regexp.MustCompile(rawControls.String() + `|&#x?[0-9A-Fa-f]+;` +
	`|(?s:<!\[CDATA\[.*?(?:\]\]>|$)|<!--.*?(?:-->|$)|<\?.*?(?:\?>|$))`)

// escapeControls returns a document that encoding/xml can read. Clients write the control characters of keys
// plainly, or as references like in listings. Here they become percent escapes, as percent signs do.
func escapeControls(b []byte) []byte {
	return controls.ReplaceAllFunc(b, func(found []byte) []byte {
		if found[0] == '<' {
			return rawControls.ReplaceAllFunc(found, func(c []byte) []byte {
				return appendEscaped(nil, string(c))
			})
		}
		text := string(found)
		if digits, ok := strings.CutPrefix(text, "&#"); ok {
			base := 10
			if digits[0] == 'x' {
				digits, base = digits[1:], 16
			}
			n, err := strconv.ParseInt(strings.TrimSuffix(digits, ";"), base, 32)
			if err != nil || n != '%' && inXML(rune(n)) {
				return found
			}
			text = string(rune(n))
		}
		return appendEscaped(nil, text)
	})
}

// result builds the answer to a DeleteObjects.
func (l *deleteList) result(d *doc, done []deletion) {
	d.begin("DeleteResult")
	for i := range done {
		switch f := done[i].failure; {
		case f != nil:
			d.open("Error")
			l.objects[i].identify(d)
			d.text("Code", f.name)
			d.text("Message", f.text())
			d.close("Error")
		case !l.quiet:
			d.open("Deleted")
			l.objects[i].identify(d)
			if done[i].Marker {
				d.bool("DeleteMarker", true)
				d.text("DeleteMarkerVersionId", done[i].Version)
			}
			d.close("Deleted")
		}
	}
	d.close("DeleteResult")
}

// parseComplete parses the document of a CompleteMultipartUpload. The order of the parts is checked
// elsewhere.
func parseComplete(b []byte) ([]object.PartRef, error) {
	var x struct {
		Part partList `xml:"Part"`
		Rest others   `xml:",any"`
	}
	if err := unmarshal(b, "CompleteMultipartUpload", &x); err != nil {
		return nil, err
	}
	if err := unsupported(x.Rest, "CompleteMultipartUpload"); err != nil {
		return nil, err
	}
	if len(x.Part) == 0 {
		return nil, malformed(errors.New("no parts"))
	}
	return x.Part, nil
}

// partList are the parts of the document.
type partList []object.PartRef

// UnmarshalXML implements xml.Unmarshaler.
func (l *partList) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	var p completePart
	if err := oneMore(d, start, len(*l), object.PartMax, &p); err != nil {
		return err
	}
	r, err := p.ref()
	*l = append(*l, r)
	return err
}

// completePart is one part of the document.
type completePart struct {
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
	Rest              others `xml:",any"`
}

// ref checks one part.
func (p *completePart) ref() (object.PartRef, error) {
	if err := unsupported(p.Rest, "Part"); err != nil {
		return object.PartRef{}, err
	}
	n, err := partNumber(strings.TrimSpace(p.PartNumber))
	if err != nil {
		return object.PartRef{}, err
	}
	r := object.PartRef{Number: n, ETag: unquoted(p.ETag)}
	if r.ETag == "" {
		return object.PartRef{}, malformed(errors.New("part " + itoa(int64(n)) + " without ETag"))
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

// parseCreate parses the document of a CreateBucket, which may be absent, and returns the region it asks for.
func parseCreate(b []byte) (region string, err error) {
	if len(bytes.TrimSpace(b)) == 0 {
		return "", nil
	}
	var x struct {
		LocationConstraint string `xml:"LocationConstraint"`
		Rest               others `xml:",any"`
	}
	if err := unmarshal(b, "CreateBucketConfiguration", &x); err != nil {
		return "", err
	}
	return strings.TrimSpace(x.LocationConstraint), unsupported(x.Rest, "CreateBucketConfiguration")
}
