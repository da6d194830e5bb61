package policy

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// jsonMember is a name-value pair of a JSON object.
type jsonMember struct {
	name  string
	value any // string, json.Number, bool, nil, []any or jsonObject
}

// jsonObject is a JSON object with its members in document order. Unlike a map, it lets the parser detect a
// duplicate name, which could otherwise hide a condition.
type jsonObject []jsonMember

// depthMax limits the nesting depth of a document. A valid policy needs 5 levels.
const depthMax = 8

// readJSON parses a document that consists of a single JSON object.
func readJSON(document []byte) (jsonObject, error) {
	d := json.NewDecoder(bytes.NewReader(document))
	d.UseNumber()
	v, err := readValue(d, 0)
	if err != nil {
		return nil, fmt.Errorf("not JSON: %w", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("unexpected data after the document")
	}
	o, ok := v.(jsonObject)
	if !ok {
		return nil, errors.New("not a JSON object")
	}
	return o, nil
}

// readValue reads the next JSON value at the given nesting depth.
func readValue(d *json.Decoder, depth int) (any, error) {
	t, err := nextToken(d)
	if err != nil {
		return nil, err
	}
	if depth == depthMax {
		return nil, errors.New("nested too deeply")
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
		_, err = nextToken(d)
		return list, err
	case json.Delim('{'):
		return readObject(d, depth)
	}
	return t, nil
}

// readObject reads the members of a JSON object after its opening brace.
func readObject(d *json.Decoder, depth int) (any, error) {
	o, seen := jsonObject{}, map[string]bool{}
	for d.More() {
		name, err := nextToken(d)
		if err != nil {
			return nil, err
		}
		m := jsonMember{name: name.(string)} // the decoder accepts only strings as names
		if seen[m.name] {
			return nil, fmt.Errorf("%.80q is there twice in one object", m.name)
		}
		seen[m.name] = true
		if m.value, err = readValue(d, depth+1); err != nil {
			return nil, err
		}
		o = append(o, m)
	}
	_, err := nextToken(d)
	return o, err
}

// nextToken returns the next JSON token, treating the end of the input as an error.
func nextToken(d *json.Decoder) (json.Token, error) {
	t, err := d.Token()
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return t, err
}
