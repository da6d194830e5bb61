package checker

import (
	"fmt"
	"reflect"
	"strings"
)

// describe formats a request or a response without its zero fields, and with shortened hashes.
func describe(v any) string {
	if text := describeValue(reflect.ValueOf(v)); text != "" {
		return text
	}
	return "ok"
}

func describeValue(v reflect.Value) string {
	var parts []string
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			field, value := v.Type().Field(i), v.Field(i)
			switch {
			case value.IsZero() || field.Name == "Bucket":
			case value.Kind() == reflect.Struct || field.Name == "Kind" || field.Name == "Error":
				parts = append(parts, describeValue(value))
			default:
				parts = append(parts, field.Name+"="+describeValue(value))
			}
		}
		return strings.Join(parts, " ")
	case reflect.Slice:
		for i := range v.Len() {
			parts = append(parts, describeValue(v.Index(i)))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case reflect.String:
		if s := v.String(); len(s) >= 32 && !strings.Contains(s, " ") {
			return s[:3] + "~" + s[len(s)-6:]
		}
	}
	return fmt.Sprint(v)
}
