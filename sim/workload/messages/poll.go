package messages

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
)

// K2V may answer polls in two ways that small runs next to never show. Links produce them.

// refusedPoll is the answer to a poll of too many recent rows.
func refusedPoll() *http.Response {
	return &http.Response{StatusCode: http.StatusBadRequest,
		Body: io.NopCloser(strings.NewReader(`{"code":"InvalidRequest","message":"refused on purpose"}`))}
}

// news is the request of a poll, or its answer.
type news struct {
	Marker string     `json:"seenMarker"`
	Items  []newsItem `json:"items"`
	More   bool       `json:"more"`
}

type newsItem struct {
	Key    string   `json:"sk"`
	Token  string   `json:"ct"`
	Values [][]byte `json:"v"`
}

// tear leaves the new pointer to a checkpoint out of an answer with deletions. That happens if one replica
// answers before the pointer is written, and the other one has only the deletions. The next poll has it.
func (l link) tear(request []byte, answer *http.Response) error {
	var asked, told news
	body, err := io.ReadAll(answer.Body)
	if err == nil && json.Unmarshal(request, &asked) == nil && json.Unmarshal(body, &told) == nil {
		deleted := func(i newsItem) bool { return len(i.Values) == 1 && i.Values[0] == nil }
		pointer := slices.IndexFunc(told.Items, func(i newsItem) bool { return i.Key == "s" })
		if pointer >= 0 && slices.ContainsFunc(told.Items, deleted) {
			l.from.env.Sometimes("a poll showed deletions without their checkpoint", true)
			told.Marker, told.Items = asked.Marker, slices.Delete(told.Items, pointer, pointer+1)
			body, err = json.Marshal(told)
		}
	}
	answer.Body = io.NopCloser(bytes.NewReader(body))
	return err
}
