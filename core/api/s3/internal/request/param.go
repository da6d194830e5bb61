package request

import (
	"encoding/hex"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// ParsePageLimit parses a page size parameter. It returns object.PageMax if the parameter is absent or
// larger.
func (r *Request) ParsePageLimit(name string) (int, error) {
	n, err := r.ParseNumberParam(name, object.PageMax, MaxOffset)
	return int(min(n, object.PageMax)), err
}

// ParseNumberParam parses a query parameter between 0 and maxValue. It returns fallback if the parameter is
// absent.
func (r *Request) ParseNumberParam(name string, fallback, maxValue int64) (int64, error) {
	return ParseNumber(name, r.Params.Get(name), fallback, maxValue)
}

// ParseNumber parses a header or parameter value between 0 and maxValue. It returns fallback if the value is
// empty.
func ParseNumber(name, value string, fallback, maxValue int64) (int64, error) {
	if value == "" {
		return fallback, nil
	}
	n, ok := ParseNonNegativeInt(value)
	if !ok || n > maxValue {
		return 0, s3err.InvalidArgument(name, s3err.Sanitize(value),
			"The value must be a non-negative integer within the allowed range.")
	}
	return n, nil
}

// ParseEncodingType reports whether the encoding-type parameter requests URL-encoded keys.
func (r *Request) ParseEncodingType() (bool, error) {
	switch value := r.Params.Get("encoding-type"); value {
	case "":
		return false, nil
	case "url":
		return true, nil
	default:
		return false, s3err.InvalidArgument("encoding-type", s3err.Sanitize(value),
			"The only supported encoding type is url.")
	}
}

// UploadID parses the uploadId query parameter. It returns NoSuchUpload for any text but that of UploadID.String.
func (r *Request) UploadID() (id object.UploadID, err error) {
	value := r.Params.Get("uploadId")
	raw, err := hex.DecodeString(value)
	if err != nil || len(raw) != len(id) {
		return id, s3err.New("NoSuchUpload", "").AddDetail("UploadId", s3err.Sanitize(value))
	}
	return object.UploadID(raw), nil
}

// Param is a decoded query parameter.
type Param struct{ Name, Value string }

// Params holds a request's query parameters in their original order.
type Params []Param

// ParseParams splits and decodes a raw query; see auth.SplitQuery.
func ParseParams(raw string) (params Params, err error) {
	if strings.Count(raw, "&") >= paramsMax {
		return nil, s3err.New("InvalidURI", "The request has more than 256 parameters.")
	}
	add := func(name, value string) { params = append(params, Param{name, value}) }
	if !auth.SplitQuery(raw, add) {
		return nil, s3err.New("InvalidURI", "The query contains a malformed percent escape.")
	}
	return params, nil
}

// Get returns the value of a parameter, or "" if it is absent.
func (p Params) Get(name string) string {
	value, _ := p.Lookup(name)
	return value
}

// Lookup returns the value of a parameter and reports whether it is present.
func (p Params) Lookup(name string) (string, bool) {
	for i := range p {
		if p[i].Name == name {
			return p[i].Value, true
		}
	}
	return "", false
}

// ParseNonNegativeInt parses a non-negative decimal number. Values that overflow int64 become MaxOffset.
func ParseNonNegativeInt(s string) (int64, bool) {
	if s == "" || strings.Trim(s, "0123456789") != "" {
		return 0, false
	}
	n, _ := strconv.ParseInt(s, 10, 64) // the greatest value if it is out of range
	return n, true
}

// ParsePartNumber parses a part number between 1 and object.PartMax.
func ParsePartNumber(value string) (int, error) {
	n, ok := ParseNonNegativeInt(value)
	if !ok || n < 1 || n > object.PartMax {
		return 0, s3err.InvalidArgument("partNumber", s3err.Sanitize(value),
			"The part number must be between 1 and 10000.")
	}
	return int(n), nil
}
