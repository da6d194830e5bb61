package bucketapi

import (
	"encoding/json"
	"errors"
	"net/http"
	"reflect"

	"granary/core/api/admin/route"
	"granary/core/store/bucket"
)

// Precondition makes a request conditional, for a client that reads a setting, edits it and sends it back.
type Precondition struct {
	// Previous is the value that the request replaces, as the client has read it, or null if there was none. If it
	// is present and the value has changed since, the request fails with the code setting_changed.
	Previous json.RawMessage `json:"previous,omitempty"`
}

// IfUnchanged returns the precondition that a setting still has the given value. nil stands for no value.
func IfUnchanged[T any](previous *T) Precondition {
	text, _ := json.Marshal(previous) // cannot fail: settings hold only JSON values
	return Precondition{text}
}

// check compares the previous value with the current one, which is nil if there is none.
func (p Precondition) check(b *bucket.Bucket, setting string, current any) error {
	if p.Previous == nil {
		return nil
	}
	text, err := json.Marshal(current)
	if err != nil {
		return err
	}
	var want, have any
	if err := errors.Join(json.Unmarshal(p.Previous, &want), json.Unmarshal(text, &have)); err != nil {
		return err
	}
	if reflect.DeepEqual(want, have) {
		return nil
	}
	return &route.Error{
		Status:  http.StatusConflict,
		Code:    route.CodeSettingChanged,
		Message: "the " + setting + " of bucket " + b.Name + " has changed since it was read",
		Hint:    "load it again, and repeat the edit",
	}
}
