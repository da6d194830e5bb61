package route

import (
	"errors"
	"net/http"
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestQueryEncoding checks how each type of query parameter is parsed, and that the client's encoding parses to the
// same value.
func TestQueryEncoding(t *testing.T) {
	type input struct {
		Text  string   `query:"text" json:"-"`
		Flag  bool     `query:"flag" json:"-"`
		Int   int8     `query:"int" json:"-"`
		Uint  uint8    `query:"uint" json:"-"`
		Texts []string `query:"texts" json:"-"`
	}
	var d Description
	d.Query, _ = queryParamsOf(reflect.TypeFor[input]())
	for query, want := range map[string]input{
		"":                        {},
		"text=&int=&uint=":        {},
		"flag=false":              {},
		"flag":                    {Flag: true},
		"flag=true&text=a+%26%3B": {Flag: true, Text: "a &;"},
		"int=-128&uint=255":       {Int: -128, Uint: 255},
		"texts=b&texts=&texts=a":  {Texts: []string{"b", "a"}},
	} {
		var got, again input
		err := errors.Join(d.decodeQuery(query, &got), d.decodeQuery(d.encodeQuery(want), &again))
		if err != nil || !cmp.Equal(got, want) || !cmp.Equal(again, want) {
			t.Errorf("%q: %+v, and %+v after encoding, want %+v: %v", query, got, again, want, err)
		}
	}
	for _, query := range []string{"Text=a", "text=a&text=b", "flag=no", "int=128", "uint=-1", "uint=1.5", "text=%",
		"text=a;flag"} {
		if err := d.decodeQuery(query, &input{}); err == nil || ToError(err).Status != http.StatusBadRequest {
			t.Errorf("%q: %v, want a bad request", query, err)
		}
	}
}
