package policy

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Statement is a policy statement in its JSON form, for adding to a policy with Policy.WithStatements.
type Statement struct {
	Sid       string
	Effect    string
	Principal any // "*" or {"AWS": ids}
	Action    []Action
	Resource  []string
	Condition map[string]map[string][]string `json:",omitempty"`
}

// Access is the kind of access that a FolderStatement grants.
type Access string

// The kinds of access. Their values appear in the Sid of the statement.
const (
	AccessRead  Access = "reads"
	AccessList  Access = "lists"
	AccessWrite Access = "writes"
)

// accessActions maps each kind of access to its actions. GetObjectAcl is omitted, because it would reveal the
// bucket's grants.
var accessActions = map[Access][]Action{
	AccessRead: {"s3:GetObject", "s3:GetObjectAttributes", "s3:GetObjectTagging"},
	AccessList: {"s3:ListBucket", "s3:ListBucketVersions"},
	AccessWrite: {"s3:PutObject", "s3:PutObjectTagging", "s3:DeleteObject", "s3:DeleteObjectTagging",
		"s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"},
}

// FolderStatement returns a statement that grants access to the objects under a key prefix, or to the whole
// bucket if prefix is empty. The principal is the given access key, or everyone if key is empty.
func FolderStatement(bucket, prefix, key string, access Access) Statement {
	s := Statement{
		Sid:       FolderSid(prefix, key, access),
		Effect:    "Allow",
		Principal: "*",
		Action:    slices.Clone(accessActions[access]),
		Resource:  []string{arnPrefix + bucket + "/" + prefix + "*"},
	}
	if key != "" {
		s.Principal = map[string][]string{"AWS": {key}}
	}
	switch {
	case access == AccessList:
		s.Resource = []string{arnPrefix + bucket}
		if prefix != "" {
			s.Condition = map[string]map[string][]string{"StringLike": {"s3:prefix": {prefix + "*"}}}
		}
	case key != "": // clients check the bucket's existence and region
		s.Action = append(s.Action, "s3:GetBucketLocation")
		s.Resource = append(s.Resource, arnPrefix+bucket)
	}
	return s
}

// DenyVersionDeletion returns a statement that keeps an access key from deleting versions permanently. The key can
// still add delete markers.
func DenyVersionDeletion(bucket, key string) Statement {
	return Statement{
		Sid:       key + " keeps versions",
		Effect:    "Deny",
		Principal: map[string][]string{"AWS": {key}},
		Action:    []Action{"s3:DeleteObjectVersion"},
		Resource:  []string{arnPrefix + bucket + "/*"},
	}
}

// FolderSid returns the Sid of the statement that FolderStatement generates.
func FolderSid(prefix, key string, access Access) string {
	key = cmp.Or(key, "everybody")
	return strings.TrimSpace(key + " " + string(access) + " " + prefix)
}

// WithStatements returns the policy with the given statements added, replacing any statements with the same Sid.
//
// Errors: ErrMalformed.
func (p *Policy) WithStatements(bucket string, statements ...Statement) (*Policy, error) {
	var added []any
	for _, s := range statements {
		added = append(added, s)
	}
	return p.editStatements(bucket, added, func(s *statement) bool {
		return slices.ContainsFunc(statements, func(add Statement) bool { return add.Sid == s.sid })
	})
}

// WithoutStatements returns the policy without the statements with the given Sids, or nil if no statement remains.
//
// Errors: ErrMalformed.
func (p *Policy) WithoutStatements(bucket string, sids ...string) (*Policy, error) {
	return p.editStatements(bucket, nil, func(s *statement) bool { return slices.Contains(sids, s.sid) })
}

// WithoutPublicAccess returns the policy without the statements that make it public, or nil if no statement
// remains.
//
// Errors: ErrMalformed.
func (p *Policy) WithoutPublicAccess(bucket string) (*Policy, error) {
	p, err := p.editStatements(bucket, nil,
		func(s *statement) bool { return exceedsPublicThreshold(s.publicSourceNetworks()) })
	if err != nil {
		return p, err
	}
	if !p.IsPublic() {
		return p, nil
	}
	// The remaining statements are public only in combination.
	return p.editStatements(bucket, nil, func(s *statement) bool { return len(s.publicSourceNetworks()) > 0 })
}

// WithoutLocalStrangers returns the policy without the statements that admit anybody from a small or private network,
// which a public access block can miss. It returns nil if no statement remains, and p itself if there is no change.
//
// Errors: ErrMalformed.
func (p *Policy) WithoutLocalStrangers(bucket string) (*Policy, error) {
	isLocal := func(s *statement) bool {
		return s.allowsStrangers() && !exceedsPublicThreshold(s.publicSourceNetworks())
	}
	if p == nil || !slices.ContainsFunc(p.statements, func(s statement) bool { return isLocal(&s) }) {
		return p, nil
	}
	return p.editStatements(bucket, nil, isLocal)
}

// WithoutAccessKey returns the policy without the statements whose only principal is the given access key, and with
// the key removed from the principals of other Allow statements. It returns nil if no statement remains, and p itself
// if there is no change.
//
// Errors: ErrMalformed.
func (p *Policy) WithoutAccessKey(bucket, key string) (*Policy, error) {
	alone := func(s *statement) bool {
		of := s.principals
		return !of.negated && !of.everyone && slices.Equal(slices.Compact(slices.Clone(of.keys)), []string{key})
	}
	allows := func(s *statement) bool {
		return !s.deny && !s.principals.negated && slices.Contains(s.principals.keys, key)
	}
	if p == nil || !slices.ContainsFunc(p.statements, func(s statement) bool { return alone(&s) || allows(&s) }) {
		return p, nil
	}
	return p.rewriteStatements(bucket, nil, func(s *statement, raw json.RawMessage) (json.RawMessage, error) {
		switch {
		case alone(s):
			return nil, nil
		case allows(s):
			return removePrincipal(raw, key)
		}
		return raw, nil
	})
}

// removePrincipal returns a statement without one of its several principals.
func removePrincipal(raw json.RawMessage, key string) (json.RawMessage, error) {
	var elements map[string]json.RawMessage
	if err := json.Unmarshal(raw, &elements); err != nil {
		return nil, err
	}
	var byType map[string]any
	if err := json.Unmarshal(elements["Principal"], &byType); err != nil {
		return nil, err
	}

	for _, kind := range slices.Sorted(maps.Keys(byType)) {
		names, isList := byType[kind].([]any)
		if !isList {
			names = []any{byType[kind]}
		}
		names = slices.DeleteFunc(names, func(name any) bool { return principalKeyID(fmt.Sprint(name)) == key })
		byType[kind] = names
		if len(names) == 0 {
			delete(byType, kind)
		}
	}

	principal, err := marshalCompact(byType)
	if err != nil {
		return nil, err
	}
	elements["Principal"] = principal
	return marshalCompact(elements)
}

// RestrictedTo returns a policy that allows nothing that p or other refuses: it has the Allow statements that are in
// both, and the Deny statements of either. It returns p itself if that is no change.
//
// Errors: ErrMalformed, for example if the result is too large.
func (p *Policy) RestrictedTo(bucket string, other *Policy) (*Policy, error) {
	var denials []any
	collect := func(s *statement, raw json.RawMessage) (json.RawMessage, error) {
		if s.deny && !p.hasStatement(s) {
			denials = append(denials, raw)
		}
		return nil, nil
	}
	if _, err := other.rewriteStatements(bucket, nil, collect); err != nil {
		return nil, err
	}
	isWithdrawn := func(s statement) bool { return !s.deny && !other.hasStatement(&s) }
	if len(denials) == 0 && (p == nil || !slices.ContainsFunc(p.statements, isWithdrawn)) {
		return p, nil
	}
	return p.editStatements(bucket, denials, func(s *statement) bool { return isWithdrawn(*s) })
}

func (p *Policy) hasStatement(s *statement) bool {
	return p != nil && slices.ContainsFunc(p.statements, func(own statement) bool {
		return own.sid == s.sid && s.hasSameMeaning(own) &&
			slices.EqualFunc(own.conditions, s.conditions, func(a, b condition) bool { return a.equals(b) })
	})
}

// rawDocument is the JSON form of a policy, with each statement preserved as written.
type rawDocument struct {
	Version   string
	ID        string `json:"Id,omitempty"`
	Statement rawStatements
}

// rawStatements is the Statement element of a policy: a list of statements, or a single statement without
// brackets.
type rawStatements []json.RawMessage

// UnmarshalJSON accepts either a list of statements or a single statement object.
func (s *rawStatements) UnmarshalJSON(b []byte) error {
	if b[0] == '{' {
		*s = rawStatements{slices.Clone(b)}
		return nil
	}
	return json.Unmarshal(b, (*[]json.RawMessage)(s))
}

// editStatements returns a new policy without the statements selected by drop and with the statements in add,
// which are encoded as JSON.
func (p *Policy) editStatements(bucket string, add []any, drop func(*statement) bool) (*Policy, error) {
	return p.rewriteStatements(bucket, add, func(s *statement, raw json.RawMessage) (json.RawMessage, error) {
		if drop(s) {
			return nil, nil
		}
		return raw, nil
	})
}

// rewriteStatements is like editStatements, but replaces each statement with the result of rewrite, or drops it if
// that is nil.
func (p *Policy) rewriteStatements(bucket string, add []any,
	rewrite func(*statement, json.RawMessage) (json.RawMessage, error)) (*Policy, error) {
	d := rawDocument{Version: "2012-10-17"}
	if p != nil {
		if err := json.Unmarshal([]byte(p.document), &d); err != nil ||
			len(d.Statement) != len(p.statements) {
			return nil, fmt.Errorf("%w: this node cannot parse the existing policy", ErrMalformed)
		}
	}

	kept := d.Statement[:0]
	for i, raw := range d.Statement {
		raw, err := rewrite(&p.statements[i], raw)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
		}
		if raw != nil {
			kept = append(kept, raw)
		}
	}

	for _, s := range add {
		raw, err := marshalCompact(s)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
		}
		kept = append(kept, raw)
	}

	d.Statement = kept
	if len(kept) == 0 {
		return nil, nil
	}
	text, err := marshalCompact(d)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return Parse(bucket, string(text))
}

// marshalCompact is like json.Marshal, but does not escape &, < and >. That would make each of them six times as long,
// and could push a stored policy over the size limit, so that no statement could be removed from it.
func marshalCompact(v any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSpace(text.Bytes()), err
}
