package codec

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fxamacker/cbor/v2"

	"granary/core/rt"
)

// Enum is implemented by uint8 types that have a fixed set of values. Decoding rejects all other values.
type Enum interface {
	// Known reports whether this program knows the meaning of the value.
	Known() bool
}

// Wrapper may be implemented by a type with its own UnmarshalCBOR, so that Check does not have to decode it.
type Wrapper interface {
	// EncodedAs returns a value of a plain Go type that has the same encoding.
	EncodedAs() any
}

// shape describes the encodings that a Go type can hold without loss. It is immutable once built.
type shape struct {
	typ reflect.Type
	// majors has one bit for each CBOR major type that the type accepts.
	majors uint8
	// nullable is set if the type has a nil value, and custom if it has its own UnmarshalCBOR.
	nullable, custom bool
	// length is the required length of an array or tuple, and -1 for other types.
	length int
	known  *[256]bool // the values of an Enum
	// elem describes the elements of an array, slice or map, or the plain type of a Wrapper.
	key, elem *shape
	// numbered holds the fields of a struct by integer key, with nil for unused keys, or the fields of a tuple by
	// position. named holds the fields that have text keys.
	numbered []*shape
	named    map[string]*shape
}

// anyShape accepts every encoding.
var anyShape = func() *shape {
	s := &shape{typ: reflect.TypeFor[any](), majors: 0xff &^ (1 << majorTag), length: -1}
	s.key, s.elem = s, s
	return s
}()

// shapeSet holds shapes by their Go type.
type shapeSet map[reflect.Type]*shape

// cachedShapes is copied on write. If two writers race, the shapes of one are built again later.
var cachedShapes atomic.Pointer[shapeSet]

func shapeOf(t reflect.Type) *shape {
	var cached shapeSet
	if p := cachedShapes.Load(); p != nil {
		cached = *p
	}
	if s := cached[t]; s != nil {
		return s
	}
	grown := shapeSet{}
	maps.Copy(grown, cached)
	s := grown.build(t)
	cachedShapes.Store(&grown)
	return s
}

// build returns the shape of a type, and adds it to the set together with the shapes of its components.
func (set shapeSet) build(t reflect.Type) *shape {
	if s := set[t]; s != nil {
		return s
	}

	s := &shape{length: -1}
	set[t] = s // before the components, which may refer back to t
	for t.Kind() == reflect.Pointer {
		t, s.nullable = t.Elem(), true
	}
	s.typ = t

	// The fields of a type with its own decoder say nothing about its encoding.
	value := reflect.New(t)
	_, s.custom = value.Interface().(cbor.Unmarshaler)
	if s.custom {
		if w, ok := value.Interface().(Wrapper); ok {
			s.elem = set.build(reflect.TypeOf(w.EncodedAs()))
		}
		return s
	}

	switch kind := t.Kind(); {
	case kind == reflect.Interface || t == reflect.TypeFor[time.Time]():
		*s = *anyShape
	case value.Elem().CanUint():
		s.majors, s.known = 1<<majorUint, enumValues(value)
	case value.Elem().CanInt():
		s.majors = 1<<majorUint | 1<<majorNegative
	case kind == reflect.String:
		s.majors = 1 << majorText
	case kind == reflect.Slice || kind == reflect.Array:
		s.majors, s.elem = 1<<majorArray, set.build(t.Elem())
		if t.Elem().Kind() == reflect.Uint8 {
			s.majors = 1 << majorBytes
		}
		if kind == reflect.Array {
			s.length = t.Len()
		} else {
			s.nullable = true
		}
	case kind == reflect.Map:
		s.majors = 1 << majorMap
		s.nullable = true
		s.key = set.build(t.Key())
		s.elem = set.build(t.Elem())
	case kind == reflect.Struct:
		s.majors, s.named = 1<<majorMap, map[string]*shape{}
		if f, ok := t.FieldByName("_"); ok && len(f.Index) == 1 && strings.Contains(f.Tag.Get("cbor"), ",toarray") {
			s.majors, s.length = 1<<majorArray, 0
		}
		set.addFields(s, t)
	default: // booleans and floating-point numbers
		s.majors = 1 << majorSimple
	}
	return s
}

// enumValues returns the known values of the unsigned type that p points to, or nil if it is not an Enum.
func enumValues(p reflect.Value) *[256]bool {
	enum, ok := p.Interface().(Enum)
	if !ok {
		return nil
	}
	if p.Elem().Kind() != reflect.Uint8 {
		rt.Break("codec: enum %v is not a uint8", p.Elem().Type())
	}
	var known [256]bool
	for i := range known {
		p.Elem().SetUint(uint64(i))
		known[i] = enum.Known()
	}
	return &known
}

// addFields adds the fields of struct t to s, by the rules of the CBOR library: a json tag substitutes for a
// missing cbor tag, and the fields of an embedded struct without a key are promoted.
func (set shapeSet) addFields(s *shape, t reflect.Type) {
	for i := range t.NumField() {
		f := t.Field(i)
		tag := cmp.Or(f.Tag.Get("cbor"), f.Tag.Get("json"))
		options, base := strings.Split(tag, ","), f.Type
		if base.Kind() == reflect.Pointer {
			base = base.Elem()
		}

		embedded := f.Anonymous && base.Kind() == reflect.Struct
		switch {
		case tag == "-" || (!f.IsExported() && !embedded):
		case embedded && options[0] == "":
			set.addFields(s, base)
		case s.length >= 0:
			s.numbered, s.length = append(s.numbered, set.build(f.Type)), s.length+1
		case slices.Contains(options[1:], "keyasint"):
			key, err := strconv.ParseUint(options[0], 10, 16)
			for len(s.numbered) <= int(key) {
				s.numbered = append(s.numbered, nil)
			}
			// The library would silently omit a field whose key is used twice.
			if err != nil || s.numbered[key] != nil {
				rt.Break("codec: key %q of %v.%s is invalid or used twice", options[0], s.typ, f.Name)
			}
			s.numbered[key] = set.build(f.Type)
		default:
			s.named[cmp.Or(options[0], f.Name)] = set.build(f.Type)
		}
	}
}
