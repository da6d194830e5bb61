package messages

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
)

// This file lets faultyLink produce two K2V poll responses that small simulations almost never see.

// refusedPollResponse returns the error response to a poll of a range with too many recent rows.
func refusedPollResponse() *http.Response {
	return &http.Response{
		StatusCode: http.StatusBadRequest,
		Body:       io.NopCloser(strings.NewReader(`{"code":"InvalidRequest","message":"refused on purpose"}`)),
	}
}

// pollBody is the JSON body of a range poll's request or response.
type pollBody struct {
	Marker string     `json:"seenMarker"`
	Items  []pollItem `json:"items"`
	More   bool       `json:"more"`
}

type pollItem struct {
	Key    string   `json:"sk"`
	Token  string   `json:"ct"`
	Values [][]byte `json:"v"`
}

// dropCheckpointPointer removes the new checkpoint pointer from a poll response that contains deletions. This
// happens in practice if one replica responds before the pointer is written and the other has only the
// deletions. The next poll returns the pointer.
func (l faultyLink) dropCheckpointPointer(request []byte, answer *http.Response) error {
	var polled, response pollBody
	body, err := io.ReadAll(answer.Body)
	if err == nil && json.Unmarshal(request, &polled) == nil && json.Unmarshal(body, &response) == nil {
		deleted := func(i pollItem) bool { return len(i.Values) == 1 && i.Values[0] == nil }
		pointer := slices.IndexFunc(response.Items, func(i pollItem) bool { return i.Key == "s" })
		if pointer >= 0 && slices.ContainsFunc(response.Items, deleted) {
			l.from.env.Sometimes("a poll showed deletions without their checkpoint", true)
			response.Marker, response.Items = polled.Marker, slices.Delete(response.Items, pointer, pointer+1)
			body, err = json.Marshal(response)
		}
	}
	answer.Body = io.NopCloser(bytes.NewReader(body))
	return err
}
