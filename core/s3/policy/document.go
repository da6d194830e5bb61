package policy

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// member is one name of a JSON object with its value.
type member struct {
	name  string
	value any // string, json.Number, bool, nil, []any or object
}

// object is a JSON object with its order. Unlike a map it keeps repeated names, of which the second would
// hide a condition.
type object []member

// depthMax bounds the nesting of a document; a policy needs 5.
const depthMax = 8

// readJSON reads a document of one object.
func readJSON(document []byte) (object, error) {
	d := json.NewDecoder(bytes.NewReader(document))
	d.UseNumber()
	v, err := readValue(d, 0)
	if err != nil {
		return nil, fmt.Errorf("not JSON: %w", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("something follows the document")
	}
	o, ok := v.(object)
	if !ok {
		return nil, errors.New("not a JSON object")
	}
	return o, nil
}

// readValue reads the next value.
func readValue(d *json.Decoder, depth int) (any, error) {
	t, err := next(d)
	if err != nil {
		return nil, err
	}
	if depth == depthMax {
		return nil, errors.New("it nests too deep")
	}
	switch t {
	case json.Delim('['):
		list := []any{}
		for d.More() {
			v, err := readValue(d, depth+1)
			if err != nil {
				return nil, err
			}
			list = append(list, v)
		}
		_, err = next(d)
		return list, err
	case json.Delim('{'):
		return readObject(d, depth)
	}
	return t, nil
}

// readObject reads an object behind its brace.
func readObject(d *json.Decoder, depth int) (any, error) {
	o := object{}
	for d.More() {
		name, err := next(d)
		if err != nil {
			return nil, err
		}
		m := member{name: name.(string)} // the decoder takes nothing else there
		for _, before := range o {
			if before.name == m.name {
				return nil, fmt.Errorf("%.80q is there twice in one object", m.name)
			}
		}
		if m.value, err = readValue(d, depth+1); err != nil {
			return nil, err
		}
		o = append(o, m)
	}
	_, err := next(d)
	return o, err
}

// next returns the next token of a document that must go on.
func next(d *json.Decoder) (json.Token, error) {
	t, err := d.Token()
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return t, err
}
