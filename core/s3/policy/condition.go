package policy

import (
	"cmp"
	"errors"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/s3/tagging"
)

// condition is one key of one operator of a statement.
type condition struct {
	op       *operator // nil: whether the request has the key, values is "true" or "false"
	key      *contextKey
	ifExists bool // it holds for requests without the key
	forAll   bool // of a key with several values each must fit, not just one
	values   []string
}

// Qualifiers of operators, for keys with several values.
const (
	forAll = "ForAllValues:"
	forAny = "ForAnyValue:"
)

// holds reports whether the condition holds for a request.
func (c *condition) holds(r *Request) bool {
	if c.key.all != nil {
		have, fits := c.key.all(r), func(v string) bool { return c.fits(r, v) }
		switch {
		case c.op == nil:
			return len(have) > 0 != (c.values[0] == "true")
		case c.forAll:
			return !slices.ContainsFunc(have, func(v string) bool { return !fits(v) })
		}
		return c.ifExists && len(have) == 0 || slices.ContainsFunc(have, fits)
	}
	have, ok := c.key.of(r)
	ok = ok && (!c.key.listing || r.Action.lists())
	switch {
	case c.op == nil:
		return ok != (c.values[0] == "true")
	case !ok:
		return c.ifExists || c.op.not
	}
	return c.fits(r, have)
}

// fits reports whether one of the condition's values fits, or with a negating operator none.
func (c *condition) fits(r *Request, have string) bool {
	return c.op.not != slices.ContainsFunc(c.values, func(want string) bool {
		if c.op.fits == nil {
			return r.matcher.match(want, have)
		}
		return c.op.fits(have, want)
	})
}

// valueType is the type of the values of a condition key.
type valueType uint8

const (
	text valueType = iota
	number
	boolean
	address
	date // seconds since the Unix epoch; in policies also as ISO 8601
)

// typeNames name the types in a sentence.
var typeNames = [...]string{text: "a text", number: "a number", boolean: "true and false",
	address: "an address", date: "a time"}

// contextKey is a property of a request that conditions may test.
type contextKey struct {
	name    string
	typ     valueType
	listing bool // only requests that list have it, whatever others bring
	of      func(*Request) (string, bool)
	all     func(*Request) []string // in place of of, for a key with several values
}

// tagKeys are the keys that end with the key of a tag.
var tagKeys = []struct {
	name string
	of   func(*Request) tagging.Set
}{
	{"s3:ExistingObjectTag/", func(r *Request) tagging.Set {
		if r.Tags == nil || r.Object == "" {
			return nil
		}
		return r.Tags()
	}},
	{"s3:RequestObjectTag/", requestTags},
}

// requestTags returns the tags that a request gives an object. Malformed ones are refused elsewhere.
func requestTags(r *Request) tagging.Set {
	tags, _ := tagging.Parse(strings.Join(r.Header["X-Amz-Tagging"], "&"))
	return tags
}

// requestTagKeys returns the keys of requestTags.
func requestTagKeys(r *Request) (keys []string) {
	for _, t := range requestTags(r) {
		keys = append(keys, t.Key)
	}
	return keys
}

// findKey returns the key of a name, nil if there is none.
func findKey(name string) *contextKey {
	for i := range contextKeys {
		if strings.EqualFold(contextKeys[i].name, name) {
			return &contextKeys[i]
		}
	}
	for _, k := range tagKeys {
		if n := len(k.name); len(name) > n && strings.EqualFold(name[:n], k.name) {
			of := func(r *Request) (string, bool) { return k.of(r).Get(name[n:]) }
			return &contextKey{name: name, of: of}
		}
	}
	return nil
}

// contextKeys lists those of fixed names. The case of names does not count.
var contextKeys = []contextKey{
	{"aws:SourceIp", address, false, func(r *Request) (string, bool) {
		return r.Peer.String(), r.Peer.IsValid()
	}, nil},
	{"aws:SecureTransport", boolean, false, func(r *Request) (string, bool) {
		return strconv.FormatBool(r.TLS), true
	}, nil},
	{"aws:CurrentTime", date, false, func(r *Request) (string, bool) {
		return strconv.FormatInt(r.Time.Unix(), 10), !r.Time.IsZero()
	}, nil},
	{"aws:Referer", text, false, header("Referer"), nil},
	{"aws:UserAgent", text, false, header("User-Agent"), nil},
	{"s3:prefix", text, true, param("prefix"), nil},
	{"s3:delimiter", text, true, param("delimiter"), nil},
	{"s3:max-keys", number, true, param("max-keys"), nil},
	{"s3:x-amz-acl", text, false, header("X-Amz-Acl"), nil},
	{"s3:x-amz-copy-source", text, false, copySource, nil},
	{"s3:x-amz-metadata-directive", text, false, header("X-Amz-Metadata-Directive"), nil},
	{"s3:x-amz-server-side-encryption", text, false, header("X-Amz-Server-Side-Encryption"), nil},
	{"s3:x-amz-server-side-encryption-customer-algorithm", text, false,
		header("X-Amz-Server-Side-Encryption-Customer-Algorithm"), nil},
	{"s3:x-amz-storage-class", text, false, header("X-Amz-Storage-Class"), nil},
	{"s3:object-lock-remaining-retention-days", number, false, remainingRetentionDays, nil},
	{"s3:RequestObjectTagKeys", text, false, nil, requestTagKeys},
}

// header returns what finds a header.
func header(name string) func(*Request) (string, bool) {
	return func(r *Request) (string, bool) {
		values := r.Header[name]
		if len(values) == 0 {
			return "", false
		}
		return values[0], true
	}
}

// copySource finds the source of a copy as BUCKET/KEY, however the client has escaped it.
func copySource(r *Request) (string, bool) {
	value, ok := header("X-Amz-Copy-Source")(r)
	value, _, _ = strings.Cut(value, "?")
	source, err := url.QueryUnescape(value)
	return strings.TrimPrefix(source, "/"), ok && err == nil
}

// param returns what finds a query parameter.
func param(name string) func(*Request) (string, bool) {
	return func(r *Request) (string, bool) {
		if r.Param == nil {
			return "", false
		}
		return r.Param(name)
	}
}

// operator is the comparison of a condition.
type operator struct {
	name string
	typ  valueType
	not  bool
	fits func(have, want string) bool // nil: want is a pattern
}

// operators lists them, but for Null.
var operators = slices.Concat([]operator{
	{"StringEquals", text, false, func(a, b string) bool { return a == b }},
	{"StringNotEquals", text, true, func(a, b string) bool { return a == b }},
	{"StringEqualsIgnoreCase", text, false, strings.EqualFold},
	{"StringNotEqualsIgnoreCase", text, true, strings.EqualFold},
	{"StringLike", text, false, nil},
	{"StringNotLike", text, true, nil},
	{"Bool", boolean, false, func(a, b string) bool { return a == b }},
	{"IpAddress", address, false, within},
	{"NotIpAddress", address, true, within},
}, ordered("Numeric", number), ordered("Date", date))

// ordered returns the operators of numbers or dates.
func ordered(stem string, typ valueType) []operator {
	by := func(ok func(order int) bool) func(have, want string) bool {
		return func(have, want string) bool {
			a, errA := strconv.ParseInt(have, 10, 64)
			b, errB := strconv.ParseInt(want, 10, 64)
			return errA == nil && errB == nil && ok(cmp.Compare(a, b))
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

// within reports whether an address is in a network.
func within(have, want string) bool {
	a, err := netip.ParseAddr(have)
	n, errN := parseNetwork(want)
	return err == nil && errN == nil && n.Contains(a.Unmap())
}

// parseNetwork parses "10.0.0.0/8", or a single address. One of IPv4 written as IPv6 would fit nobody.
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

// parse validates a value of this type in a policy and returns it in the form for comparison.
func (t valueType) parse(value string) (string, error) {
	var err error
	switch t {
	case number:
		if _, err = strconv.ParseInt(value, 10, 64); err != nil {
			err = errors.New("want a whole number")
		}
	case boolean:
		if value != "true" && value != "false" {
			err = errors.New("want true or false")
		}
	case address:
		if _, err = parseNetwork(value); err != nil {
			err = errors.New("want an address or a network, such as 192.0.2.0/24 or 2001:db8::/32")
		}
	case date:
		return parseDate(value)
	}
	return value, err
}

// parseDate parses ISO 8601, or seconds since the Unix epoch, which it returns.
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
