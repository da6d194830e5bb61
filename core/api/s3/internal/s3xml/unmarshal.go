package s3xml

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3err"
)

// UnknownElements collects the distinct names of the XML elements that a parser does not recognize.
type UnknownElements []string

// unrecognizedElementsMax limits the number of names in UnknownElements.
const unrecognizedElementsMax = 100

// UnmarshalXML adds one XML element to the list. It fails if the list would exceed its maximum length.
func (e *UnknownElements) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	if !slices.Contains(*e, start.Name.Local) {
		if len(*e) == unrecognizedElementsMax {
			return errors.New("too many distinct unknown elements")
		}
		*e = append(*e, start.Name.Local)
	}
	return d.Skip()
}

// DecodeListElement decodes the next element of a list that currently has length elements. It fails if the
// list already has maxLength elements.
func DecodeListElement(d *xml.Decoder, start xml.StartElement, length, maxLength int, into any) error {
	if length == maxLength {
		return fmt.Errorf("more than %d %s elements", maxLength, start.Name.Local)
	}
	return d.DecodeElement(into, &start)
}

// Unmarshal decodes a complete XML document with the given root element, and rejects trailing content.
func Unmarshal(b []byte, root string, into any) error {
	d := NewDecoder(b)
	start, err := nextStartElement(d)
	if err != nil {
		return ErrMalformed(err)
	}
	if start.Name.Local != root {
		return ErrMalformed(errors.New("the root element is " + start.Name.Local + ", not " + root))
	}
	if err := d.DecodeElement(into, &start); err != nil {
		return ErrMalformed(err)
	}
	if _, err := nextStartElement(d); err != io.EOF {
		return ErrMalformed(errors.New("unexpected content after the root element"))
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

// ErrMalformed wraps cause in a MalformedXML error, unless it is already an S3 error.
func ErrMalformed(cause error) error {
	if _, ok := errors.AsType[*s3err.Error](cause); ok {
		return cause
	}
	return s3err.Wrap("MalformedXML", "", cause)
}

// CheckUnknownElements returns NotImplemented if operation.ElementRules rejects one of the child elements of parent.
// Other unknown elements are ignored.
func CheckUnknownElements(list UnknownElements, parent string) error {
	for _, name := range list {
		for i := range operation.ElementRules {
			if r := &operation.ElementRules[i]; r.Name == parent+"/"+name {
				return s3err.New("NotImplemented", "The element "+name+" of "+parent+" is not supported. Reason: "+
					r.Note+".").AddDetail("Element", name)
			}
		}
	}
	return nil
}

// Canonicalize strips namespaces, attributes, comments and surrounding whitespace from an XML document, so
// that equivalent documents compare equal as strings.
func Canonicalize(b []byte) (string, error) {
	var d Writer
	for in := NewDecoder(b); ; {
		token, err := in.Token()
		if err == io.EOF {
			return string(d.Buf), nil
		}
		if err != nil {
			return "", ErrMalformed(err)
		}
		switch t := token.(type) {
		case xml.StartElement:
			d.Open(t.Name.Local)
		case xml.EndElement:
			d.Close(t.Name.Local)
		case xml.CharData:
			d.Buf = AppendText(d.Buf, strings.TrimSpace(string(t)))
		}
	}
}
