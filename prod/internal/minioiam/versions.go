package minioiam

import (
	"encoding/json"
	"path"
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// versionedActions lists the actions that MinIO also checks for a request with a version ID. Amazon S3 and granary
// check only a separate action for such a request.
var versionedActions = []policy.Action{"s3:GetObject", "s3:GetObjectTagging", "s3:PutObjectTagging", "s3:DeleteObject",
	"s3:DeleteObjectTagging"}

// restrictVersions extends the actions that a statement denies, or excludes from what it allows, to requests with a
// version ID. It reports whether it has changed the statement.
func restrictVersions(s statement) (changed bool) {
	field := "NotAction"
	if s.isDeny() {
		field = "Action"
	}
	patterns := decodeStrings(s[field])
	covers := func(action policy.Action) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			matches, _ := path.Match(strings.ToLower(pattern), strings.ToLower(string(action)))
			return matches
		})
	}

	for _, action := range versionedActions {
		if covers(action) && !covers(action.WithVersionID()) {
			patterns, changed = append(patterns, string(action.WithVersionID())), true
		}
	}
	if changed {
		s[field], _ = json.Marshal(patterns) // strings can always be encoded
	}
	return changed
}

// decodeStrings decodes a string or a list of strings, and returns nil for anything else.
func decodeStrings(raw json.RawMessage) []string {
	var one string
	if json.Unmarshal(raw, &one) == nil {
		return []string{one}
	}
	var list []string
	if json.Unmarshal(raw, &list) != nil {
		return nil
	}
	return list
}
