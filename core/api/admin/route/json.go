package route

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
)

// decodeBody decodes the JSON request body into in. It rejects unknown fields, trailing data and bodies
// larger than BodyMax. An operation without a body also accepts an empty object.
func (d *Description) decodeBody(r *http.Request, in any) error {
	raw, err := io.ReadAll(io.LimitReader(r.Body, BodyMax+1))
	if refused, ok := errors.AsType[*Error](err); ok {
		return refused
	} else if err != nil {
		return BadRequest("cannot read the request body: %v", err)
	}
	if len(raw) > BodyMax {
		return &Error{
			Status:  http.StatusRequestEntityTooLarge,
			Code:    "body_too_large",
			Message: "the request body is too large",
		}
	}
	if len(raw) == 0 && (d.Body == nil || d.BodyOptional) {
		return nil
	}

	if d.Body == nil {
		in = &struct{}{}
	}
	decoder := json.NewDecoder(bytes.NewReader(raw))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(in); err != nil {
		return BadRequest("invalid JSON in the request body: %v", err)
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return BadRequest("unexpected data after the JSON in the request body")
	}
	return nil
}

// WriteJSON writes out as the response, or failure if that is not nil.
func WriteJSON(w http.ResponseWriter, out any, failure *Error) {
	status := http.StatusOK
	if failure != nil {
		status, out = failure.Status, failure
	}

	raw, err := json.Marshal(out)
	if err != nil { // for example NaN, which JSON cannot represent
		http.Error(w, fmt.Sprintf("cannot encode the response of type %T: %v", out, err),
			http.StatusInternalServerError)
		return
	}
	if v := reflect.ValueOf(out); v.Kind() == reflect.Slice && v.IsNil() {
		raw = []byte("[]") // the OpenAPI document promises a list
	}

	header := w.Header()
	header.Set("Content-Type", MediaJSON)
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	w.Write(append(raw, '\n'))
}
