package policy

import (
	"errors"
	"fmt"
	"strings"
)

// SizeMax bounds a policy's document, in bytes, as S3 does.
const SizeMax = 20 << 10

// ErrMalformed means that a document is no valid policy, or uses an unsupported element.
var ErrMalformed = errors.New("malformed policy")

// Policy is a parsed document. Nil is the policy of a bucket without one; it has no effect.
type Policy struct {
	document   string
	statements []statement
	unreadable bool
}

// Document returns the JSON as written; empty for nil.
func (p *Policy) Document() string {
	if p == nil {
		return ""
	}
	return p.document
}

// Load returns the policy of a stored document, which Parse accepted earlier, maybe on another node; nil for
// an empty one. If this node cannot parse it, the policy denies everything.
func Load(bucket, document string) *Policy {
	if document == "" {
		return nil
	}
	p, err := Parse(bucket, document)
	if err != nil {
		return &Policy{document: document, unreadable: true}
	}
	return p
}

// Parse parses the policy of a bucket.
//
// Errors: ErrMalformed, with up to 8 faults, each with its element.
func Parse(bucket, document string) (*Policy, error) {
	if len(document) > SizeMax {
		return nil, fmt.Errorf("%w: %d bytes; at most %d", ErrMalformed, len(document), SizeMax)
	}
	root, err := readJSON([]byte(document))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	r := reader{bucket: bucket}
	p := &Policy{document: document, statements: r.policy(root)}
	if len(r.faults) > 0 {
		return nil, fmt.Errorf("%w: %s", ErrMalformed, strings.Join(r.faults, "; "))
	}
	return p, nil
}

// faultsMax bounds the reported faults.
const faultsMax = 8

// reader collects the faults of a document.
type reader struct {
	bucket string
	at     string // "statement 1: "
	faults []string
}

// fault records a fault.
func (r *reader) fault(format string, args ...any) {
	if len(r.faults) < faultsMax {
		r.faults = append(r.faults, r.at+fmt.Sprintf(format, args...))
	}
}

// policy reads the outermost object.
func (r *reader) policy(root object) (statements []statement) {
	for _, m := range root {
		switch m.name {
		case "Version":
			if m.value != "2012-10-17" && m.value != "2008-10-17" {
				r.fault("Version %.40q: want 2012-10-17", fmt.Sprint(m.value))
			}
		case "Id":
			r.text(m)
		case "Statement":
			for i, v := range listOf(m.value) {
				r.at = fmt.Sprintf("statement %d: ", i+1)
				if o, ok := v.(object); ok {
					statements = append(statements, r.statement(o))
				} else {
					r.fault("want an object")
				}
			}
			r.at = ""
		default:
			r.fault("the element %.40q is not known; a policy has Version, Id and Statement", m.name)
		}
	}
	if len(statements) == 0 {
		r.fault("there is no Statement")
	}
	return statements
}

// statement reads a statement.
func (r *reader) statement(o object) (s statement) {
	seen := map[string]bool{}
	for _, m := range o {
		stem := strings.TrimPrefix(m.name, "Not")
		not := stem != m.name
		if seen[stem] {
			r.fault("there are %s and Not%s: want one of them", stem, stem)
		}
		seen[stem] = true
		switch {
		case m.name == "Sid":
			s.sid = r.text(m)
		case m.name == "Effect":
			s.deny = r.text(m) == "Deny"
			if !s.deny && m.value != "Allow" {
				r.fault("Effect: want Allow or Deny")
			}
		case stem == "Principal":
			s.principals = r.principals(m)
			s.principals.not = not
		case stem == "Action":
			s.actions = set{not: not, patterns: r.actions(m)}
		case stem == "Resource":
			s.resources = set{not: not, patterns: r.resources(m)}
		case m.name == "Condition":
			s.conditions = r.conditions(m.value)
		default:
			r.fault("the element %.40q is not known", m.name)
		}
	}
	for _, stem := range [...]string{"Effect", "Principal", "Action", "Resource"} {
		if !seen[stem] {
			r.fault("there is no %s", stem)
		}
	}
	if s.principals.not && !s.deny {
		r.fault("NotPrincipal would allow it to everybody else: it goes with Deny only")
	}
	r.checkResources(&s)
	r.checkListing(&s)
	return s
}

// principals reads the principals of a statement.
func (r *reader) principals(m member) (p principals) {
	if m.value == "*" {
		return principals{everyone: true}
	}
	o, _ := m.value.(object)
	if len(o) == 0 {
		r.fault(`%s: want "*", or {"AWS": [...]} with the ids of access keys`, m.name)
	}
	for _, by := range o {
		if by.name != "AWS" && by.name != "CanonicalUser" {
			r.fault("%s: %.40q is not supported: name access keys by AWS", m.name, by.name)
			continue
		}
		for _, name := range r.texts(by) {
			switch id := keyOf(name); {
			case name == "*":
				p.everyone = true
			case id == "" || strings.ContainsAny(id, "*?:/ "):
				r.fault("%s: %.80q is not an access key: give its id, or * for everybody", m.name, name)
			default:
				p.keys = append(p.keys, id)
			}
		}
	}
	return p
}

// keyOf returns the access key that a principal names, by its id or as the user of that name.
func keyOf(principal string) string {
	if rest, ok := strings.CutPrefix(principal, "arn:aws:iam::"); ok {
		_, user, _ := strings.Cut(rest, ":user/")
		return user
	}
	return principal
}

// actions reads actions, which may have wildcards.
func (r *reader) actions(m member) (patterns []string) {
	for _, name := range r.texts(m) {
		pattern := strings.ToLower(name)
		if len(matching(pattern)) == 0 {
			r.fault("%s: %.80q is no action of S3 on a bucket or an object", m.name, name)
		}
		patterns = append(patterns, pattern)
	}
	return patterns
}

// resources reads resources, which must be the bucket or in it.
func (r *reader) resources(m member) (patterns []string) {
	for _, name := range r.texts(m) {
		of, _, _ := strings.Cut(name, "/")
		switch {
		case strings.Contains(name, "${"):
			r.fault("%s: %.80q: variables are not supported", m.name, name)
		case !match(of, arn+r.bucket):
			r.fault("%s: %.80q is not in this bucket: want %s%[4]s, or %[3]s%[4]s/* for its objects", m.name,
				name,
				arn, r.bucket)
		}
		patterns = append(patterns, name)
	}
	return patterns
}
