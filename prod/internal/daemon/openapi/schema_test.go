package openapi_test

import (
	"encoding"
	"encoding/json"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/jsonschema-go/jsonschema"
)

// direction selects the schema of a type. The node always sends the fields that lack omitempty, and later versions
// may add fields, whereas it accepts absent fields but no unknown ones.
type direction bool

const (
	request  direction = true
	response direction = false
)

const schemaPrefix = "#/components/schemas/"

// customEncodings holds the schemas of types whose JSON does not follow from their Go structure.
var customEncodings = map[reflect.Type]*jsonschema.Schema{
	reflect.TypeFor[time.Time]():       {Type: "string", Format: "date-time"},
	reflect.TypeFor[[]byte]():          {Types: []string{"null", "string"}, ContentEncoding: "base64"},
	reflect.TypeFor[json.RawMessage](): {Type: "object"},
}

// optionalInRequests lists the strings and lists that a response always has, but that a request may omit.
var optionalInRequests = []string{"lifecycle.Rule.ID", "bucketapi.PublicPrefix.Prefix"}

// schemaSet turns Go types into schemas, and collects those of structs as named components.
type schemaSet struct {
	t          *testing.T
	comments   *sourceComments
	components map[string]*jsonschema.Schema
	types      map[string]reflect.Type // by component name
}

// schemaOf returns the schema of a body or a parameter, which is never null.
func (set *schemaSet) schemaOf(t reflect.Type, d direction) *jsonschema.Schema {
	return set.refine(t, set.infer(t), d, false)
}

func (set *schemaSet) infer(t reflect.Type) *jsonschema.Schema {
	s, err := jsonschema.ForType(t, &jsonschema.ForOptions{TypeSchemas: customEncodings})
	if err != nil {
		set.t.Fatal(err)
	}
	return s
}

// refine adapts the inferred schema s of a type to OpenAPI. It replaces structs with references, adds integer
// formats, and allows null only if nullable is set and the type has a nil value.
func (set *schemaSet) refine(t reflect.Type, s *jsonschema.Schema, d direction, nullable bool) *jsonschema.Schema {
	nullable = nullable && (t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice || t.Kind() == reflect.Map)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if len(s.Types) > 0 {
		s.Type, s.Types = s.Types[len(s.Types)-1], nil
	}
	switch pointer := reflect.PointerTo(t); {
	case customEncodings[t] != nil:
	case pointer.Implements(reflect.TypeFor[json.Marshaler]()),
		pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		set.t.Fatalf("%s has its own JSON encoding: add its schema to customEncodings", t)
	case t.Kind() == reflect.Struct:
		ref := &jsonschema.Schema{Ref: schemaPrefix + set.addComponent(t, s, d)}
		if nullable {
			return &jsonschema.Schema{AnyOf: []*jsonschema.Schema{ref, {Type: "null"}}}
		}
		return ref
	case s.Items != nil:
		s.Items = set.refine(t.Elem(), s.Items, d, d == response)
	case s.AdditionalProperties != nil:
		s.AdditionalProperties = set.refine(t.Elem(), s.AdditionalProperties, d, d == response)
	case s.Type == "integer" && s.Maximum == nil, t.Kind() == reflect.Uint32:
		s.Format = "int64" // generators default to 32 bits, which cannot hold a capacity
	case s.Type == "number":
		s.Format = "double"
	}
	if nullable && s.Type != "" {
		s.Type, s.Types = "", []string{s.Type, "null"}
	}
	return s
}

// componentName returns the name of a struct's schema. Types from outside the admin API and the diagnosis start
// with their package's name.
func componentName(t reflect.Type, d direction) string {
	name, pkg := t.Name(), path.Base(t.PkgPath())
	isOwn := strings.HasPrefix(t.PkgPath(), module+"/core/api/admin/") || pkg == "diagnosis" || pkg == "nodeinfo"
	if !isOwn && !strings.HasPrefix(strings.ToLower(name), pkg) {
		name = strings.ToUpper(pkg[:1]) + pkg[1:] + name
	}
	if d == request && !strings.HasSuffix(name, "Request") && !strings.HasSuffix(name, "Query") {
		name += "Input"
	}
	return name
}

// addComponent stores the inferred schema s of a struct with its comments, and returns its name.
func (set *schemaSet) addComponent(t reflect.Type, s *jsonschema.Schema, d direction) string {
	name := componentName(t, d)
	if other := set.types[name]; t.Name() == "" || (other != nil && other != t) {
		set.t.Fatalf("%s needs a name that no other type of the API has", t)
	}
	if set.types[name] == t {
		if (set.components[name].AdditionalProperties != nil) != (d == request) {
			set.t.Fatalf("%s is named like a request, but is also part of a response", t)
		}
		return name
	}
	set.types[name], set.components[name] = t, s
	if d == response {
		s.AdditionalProperties = nil
	}
	s.Description = set.comments.ofType(t)
	s.Properties = map[string]*jsonschema.Schema{}
	s.PropertyOrder = nil
	s.Required = nil
	set.addProperties(s, t, d, true)
	return name
}

// addProperties adds the fields of a struct to the schema s, followed by those of its embedded structs. These are
// inferred separately, because the library omits an embedded field whose Go name is shadowed, although encoding/json
// sends it under its own JSON name. present is false for a struct that is embedded through a pointer, whose fields
// are absent if that is nil.
func (set *schemaSet) addProperties(s *jsonschema.Schema, t reflect.Type, d direction, present bool) {
	inferred := set.infer(t)
	var embedded []reflect.Type
	for f := range t.Fields() {
		key := jsonName(f)
		if f.Anonymous {
			embedded = append(embedded, f.Type)
		}
		if f.Anonymous || inferred.Properties[key] == nil || s.Properties[key] != nil {
			continue
		}
		alwaysSent := slices.Contains(inferred.Required, key)
		s.Properties[key] = set.refine(f.Type, inferred.Properties[key], d, alwaysSent && d == response)
		s.Properties[key].Description = set.comments.ofField(t, f.Name)
		s.PropertyOrder = append(s.PropertyOrder, key)
		// In a request, false and 0 are ordinary values that need not be sent.
		zero := reflect.Zero(f.Type)
		hasDefault := zero.Kind() == reflect.Bool || zero.CanInt() || zero.CanUint() || zero.CanFloat() ||
			slices.Contains(optionalInRequests, t.String()+"."+f.Name)
		if alwaysSent && present && (d == response || !hasDefault) {
			s.Required = append(s.Required, key)
		}
	}
	for _, e := range embedded {
		if e.Kind() == reflect.Pointer {
			set.addProperties(s, e.Elem(), d, false)
		} else {
			set.addProperties(s, e, d, present)
		}
	}
}

func jsonName(f reflect.StructField) string {
	if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
		return name
	}
	return f.Name
}
