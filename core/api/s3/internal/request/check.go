package request

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3err"
	"granary/core/store/object"
)

// CheckHeadersAndParams validates all headers and query parameters against operation.HeaderRules and
// operation.ParamRules.
func (r *Request) CheckHeadersAndParams() error {
	if err := r.checkHeaders(); err != nil {
		return err
	}
	return r.checkParams()
}

// dropEmptyStorageClass makes an empty storage class count as none, as in Amazon S3. SDKs send one if the application
// sets the option to the empty string. An empty condition, expected owner or version ID is not dropped, because the
// request would then lose a safeguard.
func (r *Request) dropEmptyStorageClass() {
	if slices.Equal(r.Headers[object.HeaderClass], []string{""}) {
		r.Headers = maps.Clone(r.Headers) // the signature covers the headers as they were sent
		delete(r.Headers, object.HeaderClass)
	}
}

// checkHeaders validates the size of the headers and checks them against operation.HeaderRules. If several are
// rejected, it reports the first by name. It also removes an empty storage class from r.Headers.
func (r *Request) checkHeaders() error {
	r.dropEmptyStorageClass()

	total, firstRejected := 0, ""
	for name, values := range r.Headers { //det:ok a sum, and the least name in any order
		total += len(name)
		for _, v := range values {
			total += len(v)
		}
		if (firstRejected == "" || name < firstRejected) && r.rejectsHeader(name, values) {
			firstRejected = name
		}
	}

	if total > headerBytesMax {
		return s3err.New("RequestHeaderSectionTooLarge", "").AddDetail("MaxSizeAllowed", strconv.Itoa(headerBytesMax))
	}
	if firstRejected == "" {
		return nil
	}
	rule := r.Op.HeaderRule(firstRejected)
	return r.errRejectedByRule(rule, "header", "Header", strings.ToLower(firstRejected), r.Headers[firstRejected])
}

// rejectsHeader reports whether operation.HeaderRules rejects a header for the request's operation.
func (r *Request) rejectsHeader(name string, values []string) bool {
	rule := r.Op.HeaderRule(name)
	return rule != nil && rule.Rejects(values)
}

// checkParams checks the query parameters against operation.ParamRules, in request order.
func (r *Request) checkParams() error {
	for i, p := range r.Params {
		rule := r.Op.ParamRule(p.Name)
		switch {
		case rule == nil && p.Value == "" && r.Op.Writes() && !operation.IsSubresource(p.Name):
			return s3err.New("NotImplemented", "The sub-resource "+s3err.Sanitize(p.Name)+" is not supported for "+
				r.Op.Name+". If the parameter is not a sub-resource, give it a value.").
				AddDetail("ArgumentName", s3err.Sanitize(p.Name))
		case rule == nil:
			continue
		case rule.Rejects([]string{p.Value}):
			return r.errRejectedByRule(rule, "parameter", "ArgumentName", p.Name, []string{p.Value})
		case rule.Handling == operation.Used && slices.ContainsFunc(r.Params[i+1:],
			func(q Param) bool { return q.Name == p.Name }):
			return s3err.InvalidArgument(p.Name, s3err.Sanitize(p.Value), "The parameter must not be repeated.")
		}
	}
	return nil
}

// errRejectedByRule returns the error for a header or parameter that a rule rejects.
func (r *Request) errRejectedByRule(rule *operation.Rule, kind, element, name string, values []string) error {
	name = s3err.Sanitize(name)
	code := cmp.Or(rule.Code, "NotImplemented")
	var message string
	if rule.Handling == operation.Fixed {
		value := s3err.Sanitize(values[0]) // the rule has rejected one of them
		message = "The " + kind + " " + name + " has the value '" + value + "'; supported values: " +
			strings.Join(rule.Values, ", ") + "."
	} else {
		message = "The " + kind + " " + name + " is not supported for " + r.Op.Name + "."
	}
	if rule.Note != "" {
		message += " Reason: " + rule.Note + "."
	}
	return s3err.New(code, message).AddDetail(element, name)
}
