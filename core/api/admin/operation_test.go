package admin

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Send implements Client.
func (w *world) Send(r *http.Request) (*http.Response, error) {
	rec := httptest.NewRecorder()
	w.api.WithoutAuth().ServeHTTP(rec, httptest.NewRequest(r.Method, r.URL.String(), r.Body))
	return rec.Result(), nil
}

func (w *world) String() string { return "the test node" }

// TestEveryHandlerHasOperation checks that no handler is left out of the table. The converse is a compile error.
func TestEveryHandlerHasOperation(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	var handlers []string
	used := map[string]bool{}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			switch n := node.(type) {
			case *ast.SelectorExpr:
				used[n.Sel.Name] = true
			case *ast.FuncDecl:
				if params := n.Type.Params.List; n.Recv != nil && len(params) > 0 {
					if first := types.ExprString(params[0].Type); first == "request" || first == "http.ResponseWriter" {
						handlers = append(handlers, n.Name.Name)
					}
				}
			}
		}
	}
	if len(handlers) < len(Operations())/2 {
		t.Fatalf("found only %d handlers", len(handlers))
	}
	for _, name := range handlers {
		if !used[name] {
			t.Errorf("%s is neither an operation's handler nor called by one: declare it in operations.go", name)
		}
	}
}

// TestUnknownQueryParameters checks that no operation ignores a query parameter.
func TestUnknownQueryParameters(t *testing.T) {
	w := newWorld()
	for _, d := range Operations() {
		if d.Unparsed {
			continue
		}
		path := strings.NewReplacer("{", "", "}", "").Replace(d.Path)
		status, text := w.do(t, d.Method, path+"?dry_rnu=true", "{}", nil)
		if status != http.StatusBadRequest || !strings.Contains(text, "dry_rnu") {
			t.Errorf("%s: %d %s, want an error that names the parameter", d.Pattern(), status, text)
		}
	}
}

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
		if err := d.decodeQuery(query, &input{}); err == nil || toError(err).Status != http.StatusBadRequest {
			t.Errorf("%q: %v, want a bad request", query, err)
		}
	}
}

// TestCall checks that a result replaces the whole output, and that no resource name selects another operation.
func TestCall(t *testing.T) {
	w := newWorld()
	key := Key{Secret: "from an earlier call"}
	if err := GetKey.For("GKA").Call(t.Context(), w, nil, &key); err != nil || key.ID != "GKA" || key.Secret != "" {
		t.Errorf("got %+v, %v", key, err)
	}
	for _, name := range []string{"GKA/secret", "GKA?x", "GKA#", ".", "..", "%"} {
		err := GetKey.For(name).Call(t.Context(), w, nil, nil)
		if e, ok := errors.AsType[*Error](err); !ok || e.Status != http.StatusNotFound || e.Code != "no_such_key" {
			t.Errorf("key %q: %v, want no_such_key", name, err)
		}
	}
}
