package codec

import (
	"bytes"
	"fmt"
	"reflect"
	"sync/atomic"

	"github.com/fxamacker/cbor/v2"

	"granary/core/rt"
)

// Limits on a single encoded value.
const (
	// SizeMax is the maximum size of an encoding in bytes, including the header and checksum added by Seal.
	SizeMax = 16 << 20
	// DepthMax is the maximum nesting depth of arrays and maps.
	DepthMax = 16
	// ArrayMax is the maximum number of elements in an array.
	ArrayMax = 1 << 17
	// MapMax is the maximum number of pairs in a map, and of fields in a struct.
	MapMax = 1 << 17
)

var (
	encMode = must(cbor.EncOptions{
		Sort:            cbor.SortCoreDeterministic,
		ShortestFloat:   cbor.ShortestFloat16,
		NaNConvert:      cbor.NaNConvert7e00,
		InfConvert:      cbor.InfConvertFloat16,
		IndefLength:     cbor.IndefLengthForbidden,
		TagsMd:          cbor.TagsForbidden,
		BinaryMarshaler: cbor.BinaryMarshalerNone,
	}.UserBufferEncMode())

	decMode = must(cbor.DecOptions{
		DupMapKey:         cbor.DupMapKeyEnforcedAPF,
		IndefLength:       cbor.IndefLengthForbidden,
		TagsMd:            cbor.TagsForbidden,
		MaxNestedLevels:   DepthMax,
		MaxArrayElements:  ArrayMax,
		MaxMapPairs:       MapMax,
		FieldNameMatching: cbor.FieldNameMatchingCaseSensitive,
		BinaryUnmarshaler: cbor.BinaryUnmarshalerNone,
	}.DecMode())
)

// must panics on an error from building the CBOR modes, whose options are constant.
func must[M any](m M, err error) M {
	if err != nil {
		panic(err)
	}
	return m
}

// cachedBuffer caches one buffer between calls, so that encoding allocates only its result. A concurrent caller
// that finds the cache empty allocates a new buffer.
var cachedBuffer atomic.Pointer[bytes.Buffer]

// cachedBufferMax is the capacity in bytes above which a buffer is not cached.
const cachedBufferMax = 256 << 10

func getEncodeBuffer() *bytes.Buffer {
	if b := cachedBuffer.Swap(nil); b != nil {
		b.Reset()
		return b
	}
	return new(bytes.Buffer)
}

func putEncodeBuffer(b *bytes.Buffer) {
	if b.Cap() <= cachedBufferMax {
		cachedBuffer.Store(b)
	}
}

// Marshal returns the deterministic CBOR encoding of v.
//
// Determinism: equal values have equal encodings; a nil slice differs from an empty slice.
// Errors: ErrText for a string that is not UTF-8, ErrLimit, ErrType for a Go type that has no encoding.
func Marshal(v any) ([]byte, error) {
	b := getEncodeBuffer()
	defer putEncodeBuffer(b)
	if err := encodeChecked(b, v); err != nil {
		return nil, err
	}
	return bytes.Clone(b.Bytes()), nil
}

// MustMarshal is like Marshal for a value that is known to be valid. An error is a broken invariant.
func MustMarshal(v any) []byte {
	raw, err := Marshal(v)
	if err != nil {
		rt.Break("a value of type %T cannot be encoded: %v", v, err)
	}
	return raw
}

// encodeChecked appends the encoding of v to b and verifies that Unmarshal would accept it.
func encodeChecked(b *bytes.Buffer, v any) error {
	start := b.Len()
	if err := encMode.MarshalToBuffer(v, b); err != nil {
		return &Error{Op: "encode", Subject: typeName(v), Kind: ErrType, Cause: err}
	}
	if err := checkDecodable(b.Bytes()[start:]); err != nil {
		return &Error{Op: "encode", Subject: typeName(v), Kind: err.Kind, Cause: err.Cause}
	}
	return nil
}

// Unmarshal decodes data into v, which must be a non-nil pointer to a zero value. It does not retain data.
//
// Errors: ErrUnsupported, ErrMalformed, ErrLimit. After an error, *v may be partially filled.
func Unmarshal(data []byte, v any) error { return unmarshal(data, v, false) }

// UnmarshalEnvelope is like Unmarshal, but ignores unknown keys of the outermost struct. The values of its known
// keys are decoded strictly. The result may be incomplete, so it must not be stored or passed on as a whole.
func UnmarshalEnvelope(data []byte, v any) error { return unmarshal(data, v, true) }

func unmarshal(data []byte, v any, envelope bool) error {
	if len(data) > SizeMax {
		cause := fmt.Errorf("%d bytes, at most %d", len(data), SizeMax)
		return &Error{Op: "decode", Subject: typeName(v), Kind: ErrLimit, Cause: cause}
	}
	if err := decMode.Unmarshal(data, v); err != nil {
		return &Error{Op: "decode", Subject: typeName(v), Kind: ErrMalformed, Cause: err}
	}
	c := shapeChecker{data: data, decoded: true, envelope: envelope}
	return c.checkAll(shapeOf(reflect.TypeOf(v).Elem()))
}

func typeName(v any) string { return fmt.Sprintf("%T", v) }
