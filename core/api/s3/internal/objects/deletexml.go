package objects

import (
	"encoding/xml"
	"errors"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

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
func (o objectIdentifier) writeIdentifier(d *s3xml.Writer) {
	d.WriteText("Key", o.key)
	d.WriteTextIfNotEmpty("VersionId", o.version)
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
		o.key, _ = url.PathUnescape(o.key)
		o.version, _ = url.PathUnescape(o.version)
	}
	return l, err
}

// parseDeleteObjectsXML parses a DeleteObjects body that is well-formed XML.
func parseDeleteObjectsXML(b []byte) (deleteObjectsRequest, error) {
	var x struct {
		Quiet  string                `xml:"Quiet"`
		Object objectIdentifiers     `xml:"Object"`
		Rest   s3xml.UnknownElements `xml:",any"`
	}
	if err := s3xml.Unmarshal(b, "Delete", &x); err != nil {
		return deleteObjectsRequest{}, err
	}
	if err := s3xml.CheckUnknownElements(x.Rest, "Delete"); err != nil {
		return deleteObjectsRequest{}, err
	}
	if len(x.Object) == 0 {
		return deleteObjectsRequest{}, s3xml.ErrMalformed(errors.New("no objects"))
	}

	l := deleteObjectsRequest{objects: x.Object}
	switch strings.TrimSpace(x.Quiet) {
	case "true", "1":
		l.quiet = true
	case "", "false", "0":
	default:
		return deleteObjectsRequest{}, s3xml.ErrMalformed(errors.New("element Quiet must be true or false"))
	}
	return l, nil
}

// objectIdentifiers is the list of Object elements in a DeleteObjects request.
type objectIdentifiers []objectIdentifier

// UnmarshalXML adds one XML element to the list. It fails if the list would exceed its maximum length.
func (i *objectIdentifiers) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	var o struct {
		Key       string                `xml:"Key"`
		VersionID string                `xml:"VersionId"`
		ETag      string                `xml:"ETag"`
		Rest      s3xml.UnknownElements `xml:",any"`
	}
	if err := s3xml.DecodeListElement(d, start, len(*i), object.DeleteMax, &o); err != nil {
		return err
	}
	if o.Key == "" {
		return errors.New("an Object element has no Key")
	}
	*i = append(*i, objectIdentifier{o.Key, strings.TrimSpace(o.VersionID), request.UnquoteETag(o.ETag)})
	return s3xml.CheckUnknownElements(o.Rest, "Object")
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
				return auth.AppendEscapedPath(nil, string(c))
			})
		}

		text := string(found)
		if digits, ok := strings.CutPrefix(text, "&#"); ok {
			base := 10
			if digits[0] == 'x' {
				digits, base = digits[1:], 16
			}
			n, err := strconv.ParseInt(strings.TrimSuffix(digits, ";"), base, 32)
			if err != nil || (n != '%' && s3xml.IsChar(rune(n))) {
				return found
			}
			text = string(rune(n))
		}
		return auth.AppendEscapedPath(nil, text)
	})
}

// writeResult appends the content of the response document of DeleteObjects.
func (r *deleteObjectsRequest) writeResult(d *s3xml.Writer, results []deleteResult) {
	for i := range results {
		switch f := results[i].failure; {
		case f != nil:
			d.Open("Error")
			r.objects[i].writeIdentifier(d)
			d.WriteText("Code", f.Name)
			d.WriteText("Message", f.ClientMessage())
			d.Close("Error")
		case !r.quiet:
			d.Open("Deleted")
			r.objects[i].writeIdentifier(d)
			if results[i].Marker {
				d.WriteBool("DeleteMarker", true)
				d.WriteText("DeleteMarkerVersionId", results[i].Version)
			}
			d.Close("Deleted")
		}
	}
}
