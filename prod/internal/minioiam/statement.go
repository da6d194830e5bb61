package minioiam

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// statement is a statement of an identity policy, by element name.
type statement map[string]json.RawMessage

func (s statement) isDeny() bool { return slices.Contains(decodeStrings(s["Effect"]), "Deny") }

// convertStatement rewrites a statement in place, so that it permits no more in granary than it does in MinIO. It
// reports whether it has changed the statement. A malformed one is left to the policy parser.
func convertStatement(s statement) (changed bool, err error) {
	changed, err = convertVariables(s)
	if err != nil {
		return false, err
	}
	changed = restrictVersions(s) || changed
	changed = restrictBuckets(s) || changed
	return changed, nil
}

var (
	variablePattern = regexp.MustCompile(`\$\{[^}"]*\}`)
	userIDReplacer  = strings.NewReplacer("${aws:userid}", "${aws:username}", `"aws:userid":`, `"aws:username":`)
)

// convertVariables replaces aws:userid, which is the user's name in MinIO but "user/NAME" here. It refuses all other
// variables except ${aws:username}, because at most one of the two stores expands them.
func convertVariables(s statement) (changed bool, err error) {
	for _, field := range []string{"Resource", "NotResource", "Condition"} {
		text := userIDReplacer.Replace(string(s[field]))
		for _, variable := range variablePattern.FindAllString(text, -1) {
			if variable != "${aws:username}" {
				return false, fmt.Errorf("its policy uses %.80q, but the only variables that can be imported are "+
					"${aws:username} and ${aws:userid}", variable)
			}
		}
		if text != string(s[field]) {
			s[field] = json.RawMessage(text)
			changed = true
		}
	}
	return changed, nil
}

// convertSessionPolicy applies convertStatement to the policy of a service account. A policy that needs no change keeps
// its text, by which a repeated import recognizes it.
func convertSessionPolicy(raw json.RawMessage) (string, error) {
	var document struct {
		Version   string `json:",omitempty"`
		Statement []statement
	}
	if err := json.Unmarshal(raw, &document); err != nil {
		return "", fmt.Errorf("its policy cannot be read: %w", err)
	}

	anyChanged := false
	for _, s := range document.Statement {
		changed, err := convertStatement(s)
		if err != nil {
			return "", err
		}
		anyChanged = anyChanged || changed
	}
	if !anyChanged {
		return string(raw), nil
	}
	converted, err := json.Marshal(document)
	return string(converted), err
}
