package route

import (
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"granary/core/lib/phrase"
	"granary/core/rt"
)

// QueryParam is a query parameter: a field of an operation's input with the tags `query:"NAME" json:"-"`. Its
// type is a string, a boolean, an integer, or a slice of strings for a parameter that can be repeated. An absent
// or empty parameter leaves the zero value, except that a boolean without a value is true.
type QueryParam struct {
	Name  string
	Owner reflect.Type // the input type
	Field reflect.StructField
}

// queryParamsOf returns the query parameters of an input type, and whether the type has any other content.
func queryParamsOf(t reflect.Type) (params []QueryParam, hasBody bool) {
	if t.Kind() != reflect.Struct {
		return nil, true
	}
	for f := range t.Fields() {
		name, ok := f.Tag.Lookup("query")
		if !ok {
			hasBody = true
			continue
		}
		v := reflect.Zero(f.Type)
		supported := v.CanInt() || v.CanUint() || v.Kind() == reflect.Bool || v.Kind() == reflect.String ||
			f.Type == reflect.TypeFor[[]string]()
		if !supported || f.Tag.Get("json") != "-" {
			rt.Break(`admin: query parameter %s.%s needs a supported type and the tag json:"-"`, t, f.Name)
		}
		params = append(params, QueryParam{name, t, f})
	}
	return params, hasBody
}

// decodeQuery stores the query parameters in the input that in points to. It rejects unknown, repeated and
// malformed parameters.
func (d *Description) decodeQuery(rawQuery string, in any) error {
	if d.Unparsed || rawQuery == "" {
		return nil
	}
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return BadRequest("invalid query: %.100v", err)
	}

	for _, name := range slices.Sorted(maps.Keys(query)) {
		i := slices.IndexFunc(d.Query, func(p QueryParam) bool { return p.Name == name })
		if i < 0 {
			return d.errUnknownParam(name)
		}
		field := reflect.ValueOf(in).Elem().FieldByIndex(d.Query[i].Field.Index)
		if err := parseParam(name, query[name], field); err != nil {
			return err
		}
	}
	return nil
}

func (d *Description) errUnknownParam(name string) error {
	e := BadRequest("unknown query parameter %.40q", name)
	e.Hint = d.Pattern() + " has no query parameters"
	known := phrase.FormatEach(d.Query, func(p QueryParam) string { return p.Name })
	if len(known) > 0 {
		e.Hint = d.Pattern() + " accepts " + strings.Join(known, ", ")
	}
	return e
}

// parseParam stores the values of one query parameter in a field.
func parseParam(name string, values []string, field reflect.Value) error {
	text := values[0]
	switch {
	case field.Kind() == reflect.Slice:
		field.Set(reflect.ValueOf(slices.DeleteFunc(values, func(v string) bool { return v == "" })))
	case len(values) > 1:
		return BadRequest("query parameter %s is given %d times", name, len(values))
	case field.Kind() == reflect.Bool:
		if text != "" && text != "true" && text != "false" {
			return BadRequest("%s=%.40q: want true or false", name, text)
		}
		field.SetBool(text != "false")
	case text == "":
	case field.CanInt():
		n, err := strconv.ParseInt(text, 10, field.Type().Bits())
		if err != nil {
			return BadRequest("%s=%.40q: want a %d-bit integer", name, text, field.Type().Bits())
		}
		field.SetInt(n)
	case field.CanUint():
		n, err := strconv.ParseUint(text, 10, field.Type().Bits())
		if err != nil {
			return BadRequest("%s=%.40q: want a non-negative %d-bit integer", name, text, field.Type().Bits())
		}
		field.SetUint(n)
	default:
		field.SetString(text)
	}
	return nil
}

// encodeQuery returns the query string for an input. It omits parameters that have the zero value.
func (d *Description) encodeQuery(in any) string {
	query := url.Values{}
	for _, p := range d.Query {
		switch field := reflect.ValueOf(in).FieldByIndex(p.Field.Index); {
		case field.IsZero():
		case field.Kind() == reflect.Slice:
			query[p.Name] = field.Interface().([]string)
		case field.Kind() == reflect.Bool:
			query.Set(p.Name, "true")
		case field.CanInt():
			query.Set(p.Name, strconv.FormatInt(field.Int(), 10))
		case field.CanUint():
			query.Set(p.Name, strconv.FormatUint(field.Uint(), 10))
		default:
			query.Set(p.Name, field.String())
		}
	}
	return query.Encode()
}
