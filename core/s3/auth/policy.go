package auth

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"strconv"
	"strings"
	"time"
)

// PostPolicy is the parsed policy of a browser-based POST upload: its expiration, and its conditions on the
// form fields and the file size.
type PostPolicy struct {
	Expiration time.Time
	// SizeMin and SizeMax are the inclusive limits on the file size, in bytes. A SizeMax of -1 means no
	// limit.
	SizeMin, SizeMax int64

	conditions []postCondition
}

// postCondition is a POST policy's requirement on the value of one form field.
type postCondition struct {
	prefix bool   // starts-with instead of eq
	field  string // lower-case, without '$'
	value  string
}

// ParsePostPolicy parses a base64-encoded POST policy document.
//
// Errors: ErrMalformedPolicy, naming the invalid part.
func ParsePostPolicy(document string) (PostPolicy, error) {
	p := PostPolicy{SizeMax: -1}
	raw, err := base64.StdEncoding.DecodeString(document)
	if err != nil || len(document) > PolicyMax {
		return p, policyError("policy", "encode the document in base64, at most 20 KiB")
	}

	var doc struct {
		Expiration string            `json:"expiration"`
		Conditions []json.RawMessage `json:"conditions"`
	}

	if err := decodeJSON(raw, &doc); err != nil {
		e := policyError("policy", "")
		e.Cause = err
		return p, e
	}
	if p.Expiration, err = time.Parse(time.RFC3339, doc.Expiration); err != nil {
		return p, policyError("expiration", "must have the form YYYY-MM-DDTHH:MM:SSZ")
	}
	if len(doc.Conditions) > policyConditionsMax {
		return p, policyError("conditions", "at most 256")
	}

	for i, raw := range doc.Conditions {
		if err := p.addCondition(raw); err != nil {
			err.Subject = "condition " + strconv.Itoa(i+1)
			return p, err
		}
	}
	return p, nil
}

// policyError returns an ErrMalformedPolicy for the named part of a policy.
func policyError(subject, hint string) *Error { return verifyError(ErrMalformedPolicy, subject, hint) }

// decodeJSON decodes exactly one JSON value, keeping numbers as json.Number.
func decodeJSON(raw []byte, to any) error {
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	if err := d.Decode(to); err != nil {
		return err
	}
	if _, err := d.Token(); err != io.EOF {
		return policyError("policy", "must be a single JSON object")
	}
	return nil
}

// addCondition parses one condition: {"field": "value"} or [op, a, b].
func (p *PostPolicy) addCondition(raw json.RawMessage) *Error {
	if len(raw) > 0 && raw[0] == '{' {
		return p.addExactMatch(raw)
	}
	var list []any
	if err := decodeJSON(raw, &list); err != nil || len(list) != 3 {
		return policyError("", "a condition must be an object with one field or a list of three elements")
	}

	op, _ := list[0].(string)
	switch strings.ToLower(op) {
	case "eq", "starts-with":
		field, ok := list[1].(string)
		value, ok2 := jsonScalar(list[2])
		if !ok || !ok2 || len(field) < 2 || field[0] != '$' {
			return policyError("", `write ["`+strings.ToLower(op)+`", "$field", "value"]`)
		}
		prefix := strings.EqualFold(op, "starts-with")
		p.conditions = append(p.conditions, postCondition{prefix, strings.ToLower(field[1:]), value})
		return nil
	case "content-length-range":
		return p.addSizeRange(list[1], list[2])
	}
	return policyError("", "known operators: eq, starts-with, content-length-range")
}

// addExactMatch parses an exact-match condition of the form {"field": "value"}.
func (p *PostPolicy) addExactMatch(raw json.RawMessage) *Error {
	var object map[string]any
	if err := decodeJSON(raw, &object); err != nil || len(object) != 1 {
		return policyError("", "the object must have exactly one field")
	}
	for field, v := range object { //det:ok exactly one entry
		value, ok := jsonScalar(v)
		if !ok || field == "" {
			return policyError("", "the value must be a string")
		}
		p.conditions = append(p.conditions, postCondition{false, strings.ToLower(field), value})
	}
	return nil
}

// addSizeRange applies a content-length-range condition to the limits on the file size.
func (p *PostPolicy) addSizeRange(low, high any) *Error {
	l, ok1 := jsonScalar(low)
	h, ok2 := jsonScalar(high)
	lo, err1 := strconv.ParseInt(l, 10, 64)
	hi, err2 := strconv.ParseInt(h, 10, 64)
	if !ok1 || !ok2 || err1 != nil || err2 != nil || lo < 0 || hi < lo {
		return policyError("", `write ["content-length-range", least, most]`)
	}
	p.SizeMin = max(p.SizeMin, lo)
	if p.SizeMax < 0 || hi < p.SizeMax {
		p.SizeMax = hi
	}
	return nil
}

// jsonScalar returns the value of a JSON string or the literal text of a JSON number.
func jsonScalar(v any) (string, bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case json.Number:
		return v.String(), true
	}
	return "", false
}

// Check verifies that a form satisfies the policy: the policy has not expired, every condition holds, and
// every field that is not exempt is covered by a condition.
//
// Errors: ErrExpired; ErrPolicyViolated, naming the condition or field.
func (p *PostPolicy) Check(f Form, bucket, key string, now time.Time) error {
	if !now.Before(p.Expiration) {
		return verifyError(ErrExpired, "policy", "expired at "+p.Expiration.UTC().Format(time.RFC3339))
	}
	named := make(map[string]bool, len(p.conditions))
	for _, c := range p.conditions {
		named[c.field] = true
		value := key
		switch c.field {
		case "bucket":
			value = bucket
		case "key":
		default:
			value, _ = f.Get(c.field)
		}
		if !c.matches(value) {
			return verifyError(ErrPolicyViolated, c.String(), "")
		}
	}

	for _, field := range f {
		if name := strings.ToLower(field.Name); !isExemptField(name) && !named[name] {
			return verifyError(ErrPolicyViolated, field.Name, "add a condition for this field to the policy")
		}
	}

	if !named["bucket"] || !named["key"] {
		return verifyError(ErrPolicyViolated, "bucket and key", "the policy must have conditions for both")
	}
	return nil
}

// CheckSize verifies that a file of the given size in bytes satisfies the policy.
//
// Errors: ErrPolicyTooSmall, ErrPolicyTooLarge.
func (p *PostPolicy) CheckSize(size int64) error {
	if size < p.SizeMin {
		return verifyError(ErrPolicyTooSmall, strconv.FormatInt(size, 10)+" bytes",
			"at least "+strconv.FormatInt(p.SizeMin, 10))
	}
	if p.SizeMax >= 0 && size > p.SizeMax {
		return verifyError(ErrPolicyTooLarge, strconv.FormatInt(size, 10)+" bytes",
			"at most "+strconv.FormatInt(p.SizeMax, 10))
	}
	return nil
}

// isExemptField reports whether a form field needs no policy condition, because it is part of the signature
// or S3 ignores it.
func isExemptField(lower string) bool {
	switch lower {
	case "policy", "x-amz-signature", "signature", "awsaccesskeyid", "file", "bucket":
		return true
	}
	return strings.HasPrefix(lower, "x-ignore-")
}

// matches reports whether a field's value satisfies the condition. For Content-Type, a prefix must match
// every element of a comma-separated list.
func (c postCondition) matches(value string) bool {
	if !c.prefix {
		return value == c.value
	}
	if c.field != "content-type" {
		return strings.HasPrefix(value, c.value)
	}
	for piece := range strings.SplitSeq(value, ",") {
		if !strings.HasPrefix(strings.TrimSpace(piece), c.value) {
			return false
		}
	}
	return true
}

// String formats the condition in the syntax of a policy document.
func (c postCondition) String() string {
	op := "eq"
	if c.prefix {
		op = "starts-with"
	}
	return `["` + op + `", "$` + c.field + `", "` + c.value + `"]`
}
