package policy

import (
	"cmp"
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/s3/tagging"
)

// condition is one test in a statement's Condition block: an operator, a condition key and the values to
// compare.
type condition struct {
	op       *operator // nil for Null, whose single value is "true" or "false"
	key      *conditionKey
	ifExists bool // also true if the request lacks the key
	forAll   bool // every value of a multivalued key must match
	values   []string
}

// The set-operator prefixes for multivalued condition keys.
const (
	forAllValuesPrefix = "ForAllValues:"
	forAnyValuePrefix  = "ForAnyValue:"
)

// evaluate reports whether a request satisfies the condition.
func (c *condition) evaluate(r *Request) bool {
	if c.key.values != nil {
		have, fits := c.key.values(r), func(v string) bool { return c.matchesValue(r, v) }
		switch {
		case c.op == nil:
			return len(have) > 0 != (c.values[0] == "true")
		case c.forAll:
			return !slices.ContainsFunc(have, func(v string) bool { return !fits(v) })
		case c.ifExists && len(have) == 0:
			return true
		}
		return slices.ContainsFunc(have, fits)
	}

	have, ok := c.key.value(r)
	ok = ok && (!c.key.listingOnly || r.Action.isListing())
	switch {
	case c.op == nil:
		return ok != (c.values[0] == "true")
	case !ok:
		return c.ifExists || c.op.negated
	}
	return c.matchesValue(r, have)
}

// matchesValue reports whether a request's value matches any of the condition's values or, for a negated
// operator, none of them.
func (c *condition) matchesValue(r *Request, have string) bool {
	return c.op.negated != slices.ContainsFunc(c.values, func(want string) bool {
		want, ok := expandVariables(want, r, c.op.compare == nil)
		if !ok {
			return false
		}
		if c.op.compare == nil {
			return r.matcher.match(want, have)
		}
		return c.op.compare(have, want)
	})
}

// epochTimeKey is the only condition key that accepts operators of two types, dates and numbers.
const epochTimeKey = "aws:EpochTime"

func (c *condition) isNumericTime() bool {
	return c.key.name == epochTimeKey && c.op != nil && c.op.typ == numberType
}

// valueType is the type of the values of a condition key.
type valueType uint8

const (
	stringType valueType = iota
	numberType
	boolType
	addressType
	dateType // seconds since the Unix epoch; policies may also use ISO 8601
)

// typeNames holds the descriptions of the value types for error messages.
var typeNames = [...]string{
	stringType:  "a string",
	numberType:  "a number",
	boolType:    "a Boolean",
	addressType: "an address",
	dateType:    "a time",
}

// conditionKey is a condition key: a property of a request that conditions can test.
type conditionKey struct {
	name        string
	typ         valueType
	actions     []Action // the actions whose requests can have the key; see Policy.CheckConditionKeys
	listingOnly bool     // present only in list requests, even if others send it
	ofUpload    bool     // read from Request.UploadHeaders, if present
	value       func(*Request) (string, bool)
	values      func(*Request) []string // used instead of value for a multivalued key
}

// tagKeys lists the prefixes of condition keys that end with a tag key.
var tagKeys = []struct {
	name     string
	actions  []Action
	ofUpload bool
	of       func(*Request) tagging.Set
}{
	{"s3:ExistingObjectTag/", objectActions, false, func(r *Request) tagging.Set {
		if r.Tags == nil || r.Object == "" {
			return nil
		}
		return r.Tags()
	}},
	{"s3:RequestObjectTag/", requestTagActions, true, requestTags},
}

// requestTags returns the tags in a request's x-amz-tagging header. A malformed header is rejected elsewhere.
func requestTags(r *Request) tagging.Set {
	tags, _ := tagging.Parse(strings.Join(r.objectHeaders()["X-Amz-Tagging"], "&"))
	return tags
}

// requestTagKeys returns the tag keys in a request's x-amz-tagging header.
func requestTagKeys(r *Request) (keys []string) {
	for _, t := range requestTags(r) {
		keys = append(keys, t.Key)
	}
	return keys
}

// findConditionKey returns the condition key with the given name, or nil if it is not supported.
func findConditionKey(name string) *conditionKey {
	for i := range conditionKeys {
		if strings.EqualFold(conditionKeys[i].name, name) {
			return &conditionKeys[i]
		}
	}
	for _, k := range tagKeys {
		if n := len(k.name); len(name) > n && strings.EqualFold(name[:n], k.name) {
			of := func(r *Request) (string, bool) { return k.of(r).Get(name[n:]) }
			return &conditionKey{name: name, actions: k.actions, ofUpload: k.ofUpload, value: of}
		}
	}
	return nil
}

// conditionKeys lists the condition keys with fixed names. Names are case-insensitive.
//
// Source: "Actions, resources, and condition keys for Amazon S3" in the AWS service authorization reference.
var conditionKeys = []conditionKey{
	{
		name:    "aws:SourceIp",
		typ:     addressType,
		actions: allActions,
		value: func(r *Request) (string, bool) {
			return r.Peer.String(), r.Peer.IsValid()
		},
	},
	{
		name:    "aws:SecureTransport",
		typ:     boolType,
		actions: allActions,
		value: func(r *Request) (string, bool) {
			return strconv.FormatBool(r.TLS), true
		},
	},
	optionalS3Key("s3:TlsVersion", numberType, func(r *Request) string { return r.TLSVersion }),
	{name: "aws:CurrentTime", typ: dateType, actions: allActions, value: currentTime},
	{name: epochTimeKey, typ: dateType, actions: allActions, value: currentTime},
	{name: "aws:Referer", actions: allActions, value: headerGetter("Referer")},
	{name: "aws:UserAgent", actions: allActions, value: headerGetter("User-Agent")},
	{name: "aws:userid", actions: allActions, value: principalID},
	{name: "aws:username", actions: allActions, value: userName},
	{
		name:    "aws:PrincipalIsAWSService",
		typ:     boolType,
		actions: allActions,
		value: func(r *Request) (string, bool) {
			return "false", r.Key != ""
		},
	},
	optionalS3Key("s3:authType", stringType, func(r *Request) string { return r.Signature.AuthType }),
	optionalS3Key("s3:signatureversion", stringType, func(r *Request) string { return r.Signature.Version }),
	{
		name:    "s3:signatureAge",
		typ:     numberType,
		actions: s3Actions,
		value: func(r *Request) (string, bool) {
			return strconv.FormatInt(r.Signature.Age.Milliseconds(), 10), r.Signature.HasAge
		},
	},
	optionalS3Key("s3:x-amz-content-sha256", stringType, func(r *Request) string { return r.Signature.Payload }),
	listingKey("s3:prefix", stringType, "prefix"),
	listingKey("s3:delimiter", stringType, "delimiter"),
	listingKey("s3:max-keys", numberType, "max-keys"),
	{name: "s3:if-match", actions: ifMatchActions, value: etagGetter("If-Match")},
	{name: "s3:if-none-match", actions: ifNoneMatchActions, value: etagGetter("If-None-Match")},
	{
		name:    "s3:ObjectCreationOperation",
		typ:     boolType,
		actions: []Action{"s3:PutObject"},
		value: func(r *Request) (string, bool) {
			return strconv.FormatBool(!r.PreparesUpload), r.Action == "s3:PutObject" || r.PreparesUpload
		},
	},
	{name: "s3:x-amz-copy-source", actions: uploadActions, value: copySource},
	{name: "s3:x-amz-metadata-directive", actions: uploadActions, value: headerGetter("X-Amz-Metadata-Directive")},
	objectHeaderKey("s3:x-amz-acl", aclActions, "X-Amz-Acl"),
	objectHeaderKey("s3:x-amz-server-side-encryption", uploadActions, "X-Amz-Server-Side-Encryption"),
	objectHeaderKey("s3:x-amz-server-side-encryption-customer-algorithm", ssecActions,
		"X-Amz-Server-Side-Encryption-Customer-Algorithm"),
	objectHeaderKey("s3:x-amz-storage-class", uploadActions, "X-Amz-Storage-Class"),
	objectHeaderKey("s3:x-amz-website-redirect-location", uploadActions, "X-Amz-Website-Redirect-Location"),
	objectHeaderKey("s3:object-lock-mode", uploadActions, "X-Amz-Object-Lock-Mode"),
	objectHeaderKey("s3:object-lock-legal-hold", uploadActions, "X-Amz-Object-Lock-Legal-Hold"),
	{
		name:     "s3:object-lock-retain-until-date",
		typ:      dateType,
		actions:  uploadActions,
		ofUpload: true,
		value:    retainUntilDate,
	},
	{
		name:     "s3:object-lock-remaining-retention-days",
		typ:      numberType,
		actions:  uploadActions,
		ofUpload: true,
		value:    remainingRetentionDays,
	},
	{name: "s3:RequestObjectTagKeys", actions: requestTagActions, ofUpload: true, values: requestTagKeys},
}

// currentTime returns the time of a request in seconds since the Unix epoch.
func currentTime(r *Request) (string, bool) {
	return strconv.FormatInt(r.Time.Unix(), 10), !r.Time.IsZero()
}

// firstValue returns the first value of a header. An empty value has no effect on a request, and counts as absent.
func firstValue(h http.Header, name string) (string, bool) {
	value := h.Get(name)
	return value, value != ""
}

// headerGetter returns a function that reads the named header from a request.
func headerGetter(name string) func(*Request) (string, bool) {
	return func(r *Request) (string, bool) { return firstValue(r.Header, name) }
}

// etagGetter is like headerGetter, but removes the quotes of an ETag.
func etagGetter(name string) func(*Request) (string, bool) {
	return func(r *Request) (string, bool) {
		value, ok := firstValue(r.Header, name)
		return strings.Trim(value, `" `), ok
	}
}

// optionalS3Key returns the condition key for a property of all S3 requests, which counts as absent if it is empty.
func optionalS3Key(name string, typ valueType, get func(*Request) string) conditionKey {
	value := func(r *Request) (string, bool) { return get(r), get(r) != "" }
	return conditionKey{name: name, typ: typ, actions: s3Actions, value: value}
}

// objectHeaderKey returns the condition key for one of UploadHeaderNames.
func objectHeaderKey(name string, actions []Action, header string) conditionKey {
	return conditionKey{
		name:     name,
		actions:  actions,
		ofUpload: true,
		value: func(r *Request) (string, bool) {
			return firstValue(r.objectHeaders(), header)
		},
	}
}

// copySource returns the source of a copy request as BUCKET/KEY, independent of the client's escaping.
func copySource(r *Request) (string, bool) {
	value, ok := headerGetter("X-Amz-Copy-Source")(r)
	value, _, _ = strings.Cut(value, "?")
	source, err := url.QueryUnescape(value)
	return strings.TrimPrefix(source, "/"), ok && err == nil
}

// listingKey returns the condition key for a query parameter of listings.
func listingKey(name string, typ valueType, param string) conditionKey {
	value := func(r *Request) (string, bool) {
		if r.Param == nil {
			return "", false
		}
		return r.Param(param)
	}
	return conditionKey{name: name, typ: typ, actions: listingActions, listingOnly: true, value: value}
}

// operator is a condition operator, such as StringEquals.
type operator struct {
	name    string
	typ     valueType
	negated bool
	compare func(have, want string) bool // if nil, want is a wildcard pattern
}

// operators lists the supported condition operators, except Null.
var operators = slices.Concat([]operator{
	{"StringEquals", stringType, false, func(a, b string) bool { return a == b }},
	{"StringNotEquals", stringType, true, func(a, b string) bool { return a == b }},
	{"StringEqualsIgnoreCase", stringType, false, strings.EqualFold},
	{"StringNotEqualsIgnoreCase", stringType, true, strings.EqualFold},
	{"StringLike", stringType, false, nil},
	{"StringNotLike", stringType, true, nil},
	{"Bool", boolType, false, func(a, b string) bool { return a == b }},
	{"IpAddress", addressType, false, isInNetwork},
	{"NotIpAddress", addressType, true, isInNetwork},
}, comparisonOperators("Numeric", numberType), comparisonOperators("Date", dateType))

// comparisonOperators returns the six Numeric or Date comparison operators.
func comparisonOperators(stem string, typ valueType) []operator {
	by := func(ok func(order int) bool) func(have, want string) bool {
		return func(have, want string) bool {
			a, okA := parseNumber(have)
			b, okB := parseNumber(want)
			return okA && okB && ok(cmp.Compare(a, b))
		}
	}
	return []operator{
		{stem + "Equals", typ, false, by(func(order int) bool { return order == 0 })},
		{stem + "NotEquals", typ, true, by(func(order int) bool { return order == 0 })},
		{stem + "LessThan", typ, false, by(func(order int) bool { return order < 0 })},
		{stem + "LessThanEquals", typ, false, by(func(order int) bool { return order <= 0 })},
		{stem + "GreaterThan", typ, false, by(func(order int) bool { return order > 0 })},
		{stem + "GreaterThanEquals", typ, false, by(func(order int) bool { return order >= 0 })},
	}
}

// parseNumber parses an integer or a decimal fraction, without an exponent.
func parseNumber(s string) (float64, bool) {
	n, err := strconv.ParseFloat(s, 64)
	return n, err == nil && strings.Trim(s, "+-.0123456789") == ""
}

// isInNetwork reports whether the address have is in the network want.
func isInNetwork(have, want string) bool {
	a, err := netip.ParseAddr(have)
	n, errN := parseNetwork(want)
	return err == nil && errN == nil && n.Contains(a.Unmap())
}

// parseNetwork parses a CIDR network such as "10.0.0.0/8", or a single address. It rejects IPv4-mapped IPv6
// addresses, which would never match.
func parseNetwork(s string) (netip.Prefix, error) {
	n, err := netip.ParsePrefix(s)
	if a, single := netip.ParseAddr(s); single == nil {
		n, err = netip.PrefixFrom(a, a.BitLen()), nil
	}
	if err == nil && n.Addr().Is4In6() {
		err = errors.New("want the address as IPv4")
	}
	return n, err
}

// parseValue validates a policy's condition value of this type and normalizes it for comparison.
func (t valueType) parseValue(value string) (string, error) {
	var err error
	switch t {
	case numberType:
		if _, ok := parseNumber(value); !ok {
			err = errors.New("want a number")
		}
	case boolType:
		if value != "true" && value != "false" {
			err = errors.New("want true or false")
		}
	case addressType:
		if _, err = parseNetwork(value); err != nil {
			err = errors.New("want an address or a network, such as 192.0.2.0/24 or 2001:db8::/32")
		}
	case dateType:
		return parseDate(value)
	}
	return value, err
}

// parseDate parses an ISO 8601 time or a number of seconds since the Unix epoch, and returns it as the
// latter.
func parseDate(value string) (string, error) {
	if _, err := strconv.ParseInt(value, 10, 64); err == nil {
		return value, nil
	}
	for _, layout := range [...]string{time.RFC3339, "2006-01-02T15:04Z07:00", time.DateOnly} {
		if t, err := time.Parse(layout, value); err == nil {
			return strconv.FormatInt(t.Unix(), 10), nil
		}
	}
	return "", errors.New("want a time such as 2027-01-31T23:59:59Z")
}
