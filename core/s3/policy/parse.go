package policy

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Limits on the size of a policy, in bytes.
const (
	// SizeMax applies to an identity policy without its white space, as in S3.
	SizeMax = 20 << 10
	// BucketSizeMax applies likewise to a bucket policy. It holds 100 folder grants, even with long names.
	BucketSizeMax = 160 << 10
	// TextMax limits a document with its white space.
	TextMax = 1 << 20
)

// SizeError is the ErrMalformed of a policy that is too large.
type SizeError struct{ Size, Max int }

// Error implements error.
func (e SizeError) Error() string {
	return fmt.Sprintf("the policy would have %d bytes without white space; at most %d. For many folders, use places, "+
		"or one statement with ${aws:username}", e.Size, e.Max)
}

// Unwrap returns ErrMalformed.
func (SizeError) Unwrap() error { return ErrMalformed }

// Compact returns the form in which a document is stored: as written, or without white space if it exceeds SizeMax.
func Compact(document string) string {
	var compact bytes.Buffer
	if len(document) <= SizeMax || json.Compact(&compact, []byte(document)) != nil {
		return document
	}
	return compact.String()
}

// ErrMalformed means that a document is not a valid policy or uses an unsupported element.
var ErrMalformed = errors.New("malformed policy")

// Policy is a parsed bucket policy. A nil *Policy stands for a bucket without a policy, and neither allows
// nor denies.
type Policy struct {
	document   string
	statements []statement
	unparsable bool
}

// Document returns the policy's JSON text in the form of Compact, or "" for a nil policy.
func (p *Policy) Document() string {
	if p == nil {
		return ""
	}
	return p.document
}

// ParseOrDenyAll returns the policy for a stored document that Parse accepted earlier, possibly on another node. It
// returns nil for an empty document. If this node cannot parse the document, the returned policy denies every
// request.
func ParseOrDenyAll(bucket, document string) *Policy {
	return parseOrDenyAll(document, func(document string) (*Policy, error) { return Parse(bucket, document) })
}

func parseOrDenyAll(document string, parse func(string) (*Policy, error)) *Policy {
	if document == "" {
		return nil
	}
	p, err := parse(document)
	if err != nil {
		return &Policy{document: document, unparsable: true}
	}
	return p
}

// Parse parses and validates the policy document of a bucket.
//
// Errors: ErrMalformed, listing up to 8 problems and the elements concerned.
func Parse(bucket, document string) (*Policy, error) {
	return parse(parser{bucket: bucket}, document, BucketSizeMax)
}

func parse(r parser, document string, sizeMax int) (*Policy, error) {
	document = Compact(document)
	if len(document) > sizeMax {
		return nil, SizeError{len(document), sizeMax}
	}
	root, err := readJSON([]byte(document))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	p := &Policy{document: document, statements: r.parsePolicy(root)}
	if len(r.problems) > 0 {
		return nil, fmt.Errorf("%w: %s", ErrMalformed, strings.Join(r.problems, "; "))
	}
	return p, nil
}

// problemsMax is the maximum number of problems listed in one error.
const problemsMax = 8

// parser converts a JSON document to policy statements, collecting the problems that it finds.
type parser struct {
	bucket   string
	identity bool   // the document is an identity policy, and bucket is empty
	prefix   string // prepended to problems, such as "statement 1: "
	problems []string
	// allowsVariables is set for the policy version in which ${…} is a variable and not text.
	allowsVariables bool
}

// addProblem records a validation problem in the current statement.
func (ps *parser) addProblem(format string, args ...any) {
	if len(ps.problems) < problemsMax {
		ps.problems = append(ps.problems, ps.prefix+fmt.Sprintf(format, args...))
	}
}

// parsePolicy parses the top-level object of a policy.
func (ps *parser) parsePolicy(root jsonObject) (statements []statement) {
	ps.allowsVariables = slices.ContainsFunc(root, func(m jsonMember) bool {
		return m.name == "Version" && m.value == "2012-10-17"
	})
	for _, m := range root {
		switch m.name {
		case "Version":
			if m.value != "2012-10-17" && m.value != "2008-10-17" {
				ps.addProblem("Version %.40q: want 2012-10-17", fmt.Sprint(m.value))
			}
		case "Id":
			ps.parseString(m)
		case "Statement":
			for i, v := range asList(m.value) {
				ps.prefix = fmt.Sprintf("statement %d: ", i+1)
				if o, ok := v.(jsonObject); ok {
					statements = append(statements, ps.parseStatement(o))
				} else {
					ps.addProblem("want an object")
				}
			}
			ps.prefix = ""
		default:
			ps.addProblem("the element %.40q is not known; a policy has Version, Id and Statement", m.name)
		}
	}

	if len(statements) == 0 {
		ps.addProblem("there is no Statement")
	}
	return statements
}

// parseStatement parses and validates one statement.
func (ps *parser) parseStatement(o jsonObject) (s statement) {
	seen := map[string]bool{}
	s.deny = slices.ContainsFunc(o, func(m jsonMember) bool { return m.name == "Effect" && m.value == "Deny" })

	// Statements that are neither about data nor deny credentials may use the resources and condition keys of
	// other services.
	onData, onCredentials := ps.classifyStatement(o)
	foreign := !onData && !(onCredentials && s.deny)

	for _, m := range o {
		stem := strings.TrimPrefix(m.name, "Not")
		not := stem != m.name
		if seen[stem] {
			ps.addProblem("there are %s and Not%s: want one of them", stem, stem)
		}
		seen[stem] = true

		switch {
		case m.name == "Sid":
			s.sid = ps.parseString(m)
		case m.name == "Effect":
			if ps.parseString(m) != "Allow" && !s.deny {
				ps.addProblem("Effect: want Allow or Deny")
			}
		case stem == "Principal" && ps.identity:
			ps.addProblem("an identity policy has no %s: it applies to its own user, group, role or key", m.name)
		case foreign && (stem == "Resource" || m.name == "Condition"):
		case stem == "Principal":
			s.principals = ps.parsePrincipals(m)
			s.principals.negated = not
		case stem == "Action":
			s.actions = patternSet{negated: not, patterns: ps.parseActions(m, s.deny)}
		case stem == "Resource":
			s.resources = patternSet{negated: not, patterns: ps.parseResources(m)}
		case m.name == "Condition":
			s.conditions = ps.parseConditions(m.value)
		default:
			ps.addProblem("the element %.40q is not known", m.name)
		}
	}

	if !seen["Resource"] && !onData { // MinIO's statements about its other services have none
		seen["Resource"], s.resources.patterns = true, []string{"*"}
	}

	seen["Principal"] = seen["Principal"] || ps.identity
	for _, stem := range [...]string{"Effect", "Principal", "Action", "Resource"} {
		if !seen[stem] {
			ps.addProblem("there is no %s", stem)
		}
	}

	if ps.identity {
		s.principals.everyone = true
		ps.checkDenyHasResources(&s)
		if foreign {
			ps.parseForeignScope(o, &s)
		}
		return s
	}

	if s.principals.negated && !s.deny {
		ps.addProblem("NotPrincipal is allowed only with Deny, because with Allow it would grant access to " +
			"everyone else")
	}
	ps.checkActionsHaveResources(&s)
	ps.checkListingOnlyKeys(&s)
	return s
}

// parsePrincipals parses a Principal or NotPrincipal element.
func (ps *parser) parsePrincipals(m jsonMember) (p principalSet) {
	if m.value == "*" {
		return principalSet{everyone: true}
	}
	o, _ := m.value.(jsonObject)
	if len(o) == 0 {
		ps.addProblem(`%s: want "*", or {"AWS": [...]} with the ids of access keys`, m.name)
	}

	for _, by := range o {
		if by.name != "AWS" && by.name != "CanonicalUser" {
			ps.addProblem("%s: %.40q is not supported: list access keys under AWS", m.name, by.name)
			continue
		}
		for _, name := range ps.parseStrings(by) {
			switch id := principalKeyID(name); {
			case name == "*":
				p.everyone = true
			case !isPrincipalID(id):
				ps.addProblem("%s: %.80q is not an access key: give its id, user/NAME, group/NAME, role/NAME, or * "+
					"for everybody", m.name, name)
			default:
				p.keys = append(p.keys, id)
			}
		}
	}
	return p
}

// principalKeyID returns the ID of a principal, given either directly or as an IAM ARN. For the ARN of a user it
// returns only the name, which may also be the ID of an access key.
func principalKeyID(principal string) string {
	rest, ok := strings.CutPrefix(principal, iamPrefix)
	if !ok {
		return principal
	}
	_, resource, _ := strings.Cut(rest, ":")
	if strings.Count(resource, "/") != 1 {
		return ""
	}
	return strings.TrimPrefix(resource, userPrefix)
}

// isPrincipalID reports whether id has the form of the ID of an access key, user, group or role.
func isPrincipalID(id string) bool {
	if kind, name, ok := strings.Cut(id, "/"); ok && (kind == "user" || kind == "group" || kind == "role") {
		id = name
	}
	return id != "" && !strings.ContainsAny(id, "*?:/ ")
}

// parseActions parses an Action or NotAction element into lower-case wildcard patterns.
func (ps *parser) parseActions(m jsonMember, deny bool) (patterns []string) {
	for _, name := range ps.parseStrings(m) {
		ps.checkAction(m.name, name, deny)
		patterns = append(patterns, strings.ToLower(name))
	}
	return patterns
}

// parseResources parses a Resource or NotResource element. Each resource must be the bucket or objects in it.
func (ps *parser) parseResources(m jsonMember) (patterns []string) {
	for _, name := range ps.parseStrings(m) {
		of, _, _ := strings.Cut(name, "/")
		ps.checkVariables(m.name, name)
		if ps.identity && !isIdentityResource(name) {
			ps.addProblem("%s: %.80q: want *, %sBUCKET or %[3]sBUCKET/KEY", m.name, name, arnPrefix)
		} else if !ps.identity && !Match(of, arnPrefix+ps.bucket) {
			ps.addProblem("%s: %.80q is not in this bucket: want %s%[4]s, or %[3]s%[4]s/* for its objects",
				m.name, name,
				arnPrefix, ps.bucket)
		}
		patterns = append(patterns, withoutAccount(name))
	}
	return patterns
}
