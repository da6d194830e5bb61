package minioiam

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// statement is a policy statement of either store.
type statement struct {
	Sid         string `json:",omitempty"`
	Effect      string
	Principal   json.RawMessage `json:",omitempty"`
	Action      stringSet       `json:",omitempty"`
	NotAction   stringSet       `json:",omitempty"`
	Resource    stringSet       `json:",omitempty"`
	NotResource stringSet       `json:",omitempty"`
	Condition   conditions      `json:",omitempty"`

	// isPublic marks an Allow of a bucket policy, which gains no actions for versions in the conversion. Tools such as
	// "mc anonymous set none" would leave those behind, in a bucket that is then believed to be private.
	isPublic bool
}

func (s statement) isDeny() bool { return s.Effect == "Deny" }

// stringSet is a sorted list without duplicates. MinIO writes its lists in random order, whereas a repeated import
// recognizes a policy by its text.
type stringSet []string

func union(lists ...[]string) stringSet {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}

// UnmarshalJSON accepts one value or a list. Numbers and Booleans become strings.
func (s *stringSet) UnmarshalJSON(raw []byte) error {
	var values []json.RawMessage
	if json.Unmarshal(raw, &values) != nil {
		values = []json.RawMessage{raw}
	}
	texts := make([]string, len(values))
	for i, value := range values {
		if value[0] == '{' || value[0] == '[' {
			return fmt.Errorf("%.40s is not a string", value)
		}
		if json.Unmarshal(value, &texts[i]) != nil {
			texts[i] = string(value)
		}
	}
	*s = union(texts)
	return nil
}

var (
	variablePattern = regexp.MustCompile(`\$\{[^}"]*\}`)
	// aws:userid is the user's name in MinIO, but "user/NAME" here.
	userIDReplacer = strings.NewReplacer("${aws:userid}", "${aws:username}")
)

// parsePolicy reads a policy of MinIO. It refuses unknown elements of a statement, which might restrict it, and the
// variables that at most one of the two stores expands.
func parsePolicy(raw []byte) ([]statement, error) {
	text := userIDReplacer.Replace(string(raw))
	for _, variable := range variablePattern.FindAllString(text, -1) {
		if variable != "${aws:username}" {
			return nil, fmt.Errorf("its policy uses %.80q, but the only variables that can be imported are "+
				"${aws:username} and ${aws:userid}", variable)
		}
	}

	var document struct{ Statement []json.RawMessage }
	if err := json.Unmarshal([]byte(text), &document); err != nil {
		return nil, fmt.Errorf("its policy cannot be read: %w", err)
	}
	statements := make([]statement, len(document.Statement))
	for i, raw := range document.Statement {
		decoder := json.NewDecoder(bytes.NewReader(raw))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&statements[i]); err != nil {
			return nil, fmt.Errorf("its policy cannot be read: %w", err)
		}
	}
	return statements, nil
}

// encodePolicy returns the document with these statements, or "" if there are none.
func encodePolicy(statements []statement) string {
	if len(statements) == 0 {
		return ""
	}
	document, _ := json.Marshal(map[string]any{"Version": "2012-10-17", "Statement": statements}) // cannot fail
	return string(document)
}
