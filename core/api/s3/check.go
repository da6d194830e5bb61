package s3

import (
	"cmp"
	"slices"
	"strings"
)

// checkHeadersAndParams validates all headers and query parameters against headerRules and paramRules.
func (c *request) checkHeadersAndParams() error {
	if err := c.checkHeaders(); err != nil {
		return err
	}
	return c.checkParams()
}

// checkHeaders validates the size of the headers and checks them against headerRules. If several are
// rejected, it reports the first by name.
func (c *request) checkHeaders() error {
	total, firstRejected := 0, ""
	for name, values := range c.headers { //det:ok a sum, and the least name in any order
		total += len(name)
		for _, v := range values {
			total += len(v)
		}
		if (firstRejected == "" || name < firstRejected) && c.rejectsHeader(name, values) {
			firstRejected = name
		}
	}
	if total > headerBytesMax {
		return newError("RequestHeaderSectionTooLarge", "").addDetail("MaxSizeAllowed", itoa(headerBytesMax))
	}
	if firstRejected == "" {
		return nil
	}
	rule := headerIndex.find(firstRejected, c.opID)
	return c.errRejectedByRule(rule, "header", "Header", strings.ToLower(firstRejected), c.headers[firstRejected])
}

// rejectsHeader reports whether headerRules rejects a header for the request's operation.
func (c *request) rejectsHeader(name string, values []string) bool {
	rule := headerIndex.find(name, c.opID)
	return rule != nil && rule.rejectsValues(values)
}

// checkParams checks the query parameters against paramRules, in request order.
func (c *request) checkParams() error {
	for i, p := range c.params {
		rule := paramIndex.find(p.name, c.opID)
		switch {
		case rule == nil && p.value == "" && c.op.writes && len(routesByParam[p.name]) == 0:
			return newError("NotImplemented", "The sub-resource "+sanitizeForMessage(p.name)+" is not supported for "+
				c.op.name+". If the parameter is not a sub-resource, give it a value.").
				addDetail("ArgumentName", sanitizeForMessage(p.name))
		case rule == nil:
			continue
		case rule.rejectsValues([]string{p.value}):
			return c.errRejectedByRule(rule, "parameter", "ArgumentName", p.name, []string{p.value})
		case rule.handling == used && slices.ContainsFunc(c.params[i+1:],
			func(q queryParam) bool { return q.name == p.name }):
			return invalidArgument(p.name, sanitizeForMessage(p.value), "The parameter must not be repeated.")
		}
	}
	return nil
}

// rejectsValues reports whether the rule rejects a header or parameter with these values.
func (r *supportRule) rejectsValues(values []string) bool {
	switch r.handling {
	case rejected:
		return true
	case fixed:
		for _, v := range values {
			if !slices.Contains(r.values, v) {
				return true
			}
		}
	}
	return false
}

// errRejectedByRule returns the error for a header or parameter that a rule rejects.
func (c *request) errRejectedByRule(r *supportRule, kind, element, name string, values []string) error {
	name = sanitizeForMessage(name)
	code := cmp.Or(r.code, "NotImplemented")
	var message string
	if r.handling == fixed {
		value := ""
		if len(values) > 0 {
			value = sanitizeForMessage(values[0])
		}
		message = "The " + kind + " " + name + " has the value '" + value + "'; supported values: " +
			strings.Join(r.values, ", ") + "."
	} else {
		message = "The " + kind + " " + name + " is not supported for " + c.op.name + "."
	}
	if r.note != "" {
		message += " Reason: " + r.note + "."
	}
	return newError(code, message).addDetail(element, name)
}

// sanitizeForMessage truncates client-supplied text and replaces its control characters, for use in error
// messages and logs.
func sanitizeForMessage(s string) string {
	const maxLen = 128
	if len(s) > maxLen {
		s = s[:maxLen] + "…"
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r == 0xfffd {
			return '?'
		}
		return r
	}, s)
}
