package admin_test

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
)

// Send implements Client.
func (w *cluster) Send(r *http.Request) (*http.Response, error) {
	return w.serve(w.api().WithoutAuth(), httptest.NewRequest(r.Method, r.URL.String(), r.Body)).Result(), nil
}

func (w *cluster) String() string { return "the test node" }

// TestEveryHandlerHasOperation checks that no handler is left out of the table. The converse is a compile error.
func TestEveryHandlerHasOperation(t *testing.T) {
	files, err := filepath.Glob("*api/*.go")
	if err != nil {
		t.Fatal(err)
	}
	var handlers []string
	used := map[string]bool{}
	for _, name := range append(files, "operations.go") {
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
					if first := types.ExprString(params[0].Type); first == "route.Request" ||
						first == "http.ResponseWriter" {
						handlers = append(handlers, n.Name.Name)
					}
				}
			}
		}
	}
	if len(handlers) < len(admin.Operations())/2 {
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
	w := newCluster(t)
	for _, d := range admin.Operations() {
		if d.Unparsed {
			continue
		}
		path := placeholders.Replace(d.Path)
		status, text := w.do(d.Method, path+"?dry_rnu=true", "{}", nil)
		if status != http.StatusBadRequest || !strings.Contains(text, "dry_rnu") {
			t.Errorf("%s: %d %s, want an error that names the parameter", d.Pattern(), status, text)
		}
	}
}

// TestCall checks that a result replaces the whole output, and that no resource name selects another operation.
func TestCall(t *testing.T) {
	w := newCluster(t)
	key := accessapi.Key{Secret: "from an earlier call"}
	err := admin.GetKey.For("GKA").Call(t.Context(), w, nil, &key)
	if err != nil || key.ID != "GKA" || key.Secret != "" {
		t.Errorf("got %+v, %v", key, err)
	}
	for _, name := range []string{"GKA/secret", "GKA?x", "GKA#", ".", "..", "%"} {
		err := admin.GetKey.For(name).Call(t.Context(), w, nil, nil)
		if e, ok := errors.AsType[*route.Error](err); !ok || e.Status != http.StatusNotFound ||
			e.Code != "no_such_key" {
			t.Errorf("key %q: %v, want no_such_key", name, err)
		}
	}
}
