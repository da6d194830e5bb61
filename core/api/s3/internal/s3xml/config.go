package s3xml

import (
	"bytes"
	"encoding/xml"
	"reflect"
	"slices"
	"strings"

	"granary/core/api/s3/internal/s3err"
)

// UnmarshalConfig is like Unmarshal, but rejects any content that encoding/xml would drop: an element for
// which into has no field, a repeated element whose field is not a slice, and text between elements. Ignoring
// part of a configuration could delete or expose data that the client meant to protect.
//
// into must point to a struct that is not recursive and has no fields of the kinds ",any" and ",innerxml".
//
// Errors: NotImplemented for the elements in operation.ElementRules, and MalformedXML for all other problems.
func UnmarshalConfig(b []byte, root string, into any) error {
	d := NewDecoder(b)
	if start, err := nextStartElement(d); err == nil && start.Name.Local == root { // Unmarshal reports the rest
		schema := elementSchema{name: root}
		schema.addFields(reflect.TypeOf(into).Elem())
		if err := schema.validate(d); err != nil {
			return err
		}
	}
	return Unmarshal(b, root, into)
}

// ErrInvalidConfig returns a MalformedXML error that tells the client what is wrong with its document.
func ErrInvalidConfig(message string) error { return s3err.New("MalformedXML", message) }

// elementSchema describes the allowed content of an XML element.
type elementSchema struct {
	name     string
	repeated bool // the element may occur more than once in its parent
	text     bool // the element holds text
	children []*elementSchema
}

// child returns the schema of the named child element, or nil if it is not allowed.
func (s *elementSchema) child(name string) *elementSchema {
	if i := slices.IndexFunc(s.children, func(c *elementSchema) bool { return c.name == name }); i >= 0 {
		return s.children[i]
	}
	return nil
}

// addFields allows the child elements that encoding/xml decodes into the struct type t.
func (s *elementSchema) addFields(t reflect.Type) {
	for _, f := range reflect.VisibleFields(t) {
		path, options, _ := strings.Cut(f.Tag.Get("xml"), ",")
		if f.Anonymous || !f.IsExported() || f.Name == "XMLName" || strings.Contains(options, "attr") {
			continue
		}
		if path == "" {
			path = f.Name
		}

		element := s
		for name := range strings.SplitSeq(path, ">") {
			if element.child(name) == nil {
				element.children = append(element.children, &elementSchema{name: name})
			}
			element = element.child(name)
		}

		content := f.Type
		element.repeated = content.Kind() == reflect.Slice
		for content.Kind() == reflect.Slice || content.Kind() == reflect.Pointer {
			content = content.Elem()
		}

		element.text = content.Kind() != reflect.Struct
		if !element.text {
			element.addFields(content)
		}
	}
}

// validate reads the content of an element up to its end tag, and checks it against the schema.
func (s *elementSchema) validate(d *xml.Decoder) error {
	var seen []*elementSchema
	for {
		token, err := d.Token()
		if err != nil {
			return ErrMalformed(err)
		}

		switch t := token.(type) {
		case xml.EndElement:
			return nil
		case xml.CharData:
			if !s.text && len(bytes.TrimSpace(t)) > 0 {
				return ErrInvalidConfig("The element " + s.name + " cannot contain text.")
			}
		case xml.StartElement:
			child := s.child(t.Name.Local)
			switch {
			case child == nil:
				return errUnknownElement(s.name, t.Name.Local)
			case slices.Contains(seen, child):
				return ErrInvalidConfig("The element " + s.name + " can contain only one " + child.name + ".")
			case !child.repeated:
				seen = append(seen, child)
			}
			if err := child.validate(d); err != nil {
				return err
			}
		}
	}
}

// errUnknownElement returns the error for an element that a configuration document must not contain.
func errUnknownElement(parent, name string) error {
	if err := CheckUnknownElements(UnknownElements{name}, parent); err != nil {
		return err
	}
	name = s3err.Sanitize(name)
	return s3err.New("MalformedXML", "The element "+parent+" cannot contain "+name+".").AddDetail("Element", name)
}

// SettingBodyMax limits the size in bytes of a small configuration, such as that of versioning or object lock.
const SettingBodyMax = 64 << 10
