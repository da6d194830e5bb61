package policy

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// Statement is a new statement, in the form of documents.
type Statement struct {
	Sid       string
	Effect    string
	Principal any // "*" or {"AWS": ids}
	Action    []Action
	Resource  []string
	Condition map[string]map[string][]string `json:",omitempty"`
}

// Use is the access that a statement of Folder gives.
type Use string

// The uses, as the names of the statements have them.
const (
	Reads  Use = "reads"
	Lists  Use = "lists"
	Writes Use = "writes"
)

// uses are the actions of each use. They tell no stranger who has a grant, as the action GetObjectAcl does.
var uses = map[Use][]Action{
	Reads: {"s3:GetObject", "s3:GetObjectAttributes", "s3:GetObjectTagging"},
	Lists: {"s3:ListBucket", "s3:ListBucketVersions"},
	Writes: {"s3:PutObject", "s3:PutObjectTagging", "s3:DeleteObject", "s3:DeleteObjectTagging",
		"s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"},
}

// Folder returns the statement that gives an access key, or everybody if key is empty, access to the objects
// whose keys begin with a prefix. An empty prefix is the whole bucket.
func Folder(bucket, prefix, key string, use Use) Statement {
	s := Statement{Sid: FolderName(prefix, key, use), Effect: "Allow", Principal: "*",
		Action: slices.Clone(uses[use]), Resource: []string{arn + bucket + "/" + prefix + "*"}}
	if key != "" {
		s.Principal = map[string][]string{"AWS": {key}}
	}
	switch {
	case use == Lists:
		s.Resource = []string{arn + bucket}
		if prefix != "" {
			s.Condition = map[string]map[string][]string{"StringLike": {"s3:prefix": {prefix + "*"}}}
		}
	case key != "": // clients look whether there is the bucket, and where
		s.Action = append(s.Action, "s3:GetBucketLocation")
		s.Resource = append(s.Resource, arn+bucket)
	}
	return s
}

// FolderName returns the Sid of a statement by Folder.
func FolderName(prefix, key string, use Use) string {
	if key == "" {
		key = "everybody"
	}
	return strings.TrimSpace(key + " " + string(use) + " " + prefix)
}

// With returns the policy with more statements, which replace those with the same Sid.
//
// Errors: ErrMalformed.
func (p *Policy) With(bucket string, statements ...Statement) (*Policy, error) {
	return p.edit(bucket, statements, func(s *statement) bool {
		return slices.ContainsFunc(statements, func(add Statement) bool { return add.Sid == s.sid })
	})
}

// Without returns the policy without the statements of these Sids; nil if no other is left.
//
// Errors: ErrMalformed.
func (p *Policy) Without(bucket string, sids ...string) (*Policy, error) {
	return p.edit(bucket, nil, func(s *statement) bool { return slices.Contains(sids, s.sid) })
}

// Private returns the policy without the statements that make it public; nil if no other is left.
//
// Errors: ErrMalformed.
func (p *Policy) Private(bucket string) (*Policy, error) {
	p, err := p.edit(bucket, nil, func(s *statement) bool { return exceedsConfinement(s.openNetworks()) })
	if err != nil || !p.Public() {
		return p, err
	}
	// The remaining statements are public only together.
	return p.edit(bucket, nil, func(s *statement) bool { return len(s.openNetworks()) > 0 })
}

// WithoutKey returns the policy without the statements that are about one key alone; nil if no other is left.
// It returns p itself if there are none.
//
// Errors: ErrMalformed.
func (p *Policy) WithoutKey(bucket, key string) (*Policy, error) {
	alone := func(s *statement) bool {
		of := s.principals
		return !of.not && !of.everyone && len(of.keys) == 1 && of.keys[0] == key
	}
	if p == nil || !slices.ContainsFunc(p.statements, func(s statement) bool { return alone(&s) }) {
		return p, nil
	}
	return p.edit(bucket, nil, alone)
}

// document is a policy as JSON, with its statements as they were written.
type document struct {
	Version   string
	ID        string `json:"Id,omitempty"`
	Statement statements
}

// statements are those of a document. A single one may stand without brackets.
type statements []json.RawMessage

// UnmarshalJSON implements json.Unmarshaler.
func (l *statements) UnmarshalJSON(b []byte) error {
	if b[0] == '{' {
		*l = statements{slices.Clone(b)}
		return nil
	}
	return json.Unmarshal(b, (*[]json.RawMessage)(l))
}

// edit drops statements and adds others.
func (p *Policy) edit(bucket string, add []Statement, drop func(*statement) bool) (*Policy, error) {
	d := document{Version: "2012-10-17"}
	if p != nil {
		if err := json.Unmarshal([]byte(p.document), &d); err != nil ||
			len(d.Statement) != len(p.statements) {
			return nil, fmt.Errorf("%w: this node does not understand the one that there is", ErrMalformed)
		}
	}
	kept := d.Statement[:0]
	for i, raw := range d.Statement {
		if !drop(&p.statements[i]) {
			kept = append(kept, raw)
		}
	}
	for _, s := range add {
		raw, err := json.Marshal(s)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
		}
		kept = append(kept, raw)
	}
	if d.Statement = kept; len(kept) == 0 {
		return nil, nil
	}
	text, err := json.Marshal(d)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return Parse(bucket, string(text))
}
