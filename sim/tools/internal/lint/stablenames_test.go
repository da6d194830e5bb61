package lint

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"granary/core/lib/golden"
)

const stableNamesFile = "testdata/stable-names.txt"

// TestStableNames pins the names on which operators' scripts, configuration files and dashboards depend. Unlike
// other golden files, the list can only grow: -update adds new names, but keeps failing for one that is gone.
func TestStableNames(t *testing.T) {
	root, names := rootOf(t), nameSet{}
	names.addAdminAPI(t, readText(t, root+"/prod/internal/daemon/openapi/openapi.json"))
	metrics := documentedMetrics(readText(t, root+"/docs/reference/metrics.md"))
	for name, labels := range metrics {
		names.add("metric", name)
		for _, label := range labels {
			names.add("metric", name, "label", label)
		}
	}
	inspectProduct(t, names.addDeclared)

	for line := range strings.Lines(readText(t, stableNamesFile)) {
		if name := strings.TrimSpace(line); !names[name] {
			t.Errorf("%q was removed or changed, which breaks its users: keep it, and add a new name beside it", name)
		}
	}
	if !t.Failed() {
		golden.Check(t, stableNamesFile, strings.Join(slices.Sorted(maps.Keys(names)), "\n")+"\n")
	}
}

// TestMetricLabels checks that the code records metrics with their documented labels. It also rejects the labels
// that Prometheus attaches to every scrape target, because Prometheus would rename ours.
func TestMetricLabels(t *testing.T) {
	metrics := documentedMetrics(readText(t, rootOf(t)+"/docs/reference/metrics.md"))
	for name, labels := range metrics {
		if slices.Contains(labels, "job") || slices.Contains(labels, "instance") {
			t.Errorf("the metric %s has a reserved label: %q", name, labels)
		}
	}
	inspectProduct(t, func(f *File, n ast.Node) {
		call, ok := n.(*ast.CallExpr)
		if !ok || !slices.Contains([]string{"Count", "Gauge", "Observe"}, calledMethod(call)) ||
			len(call.Args) < 2 || call.Ellipsis.IsValid() {
			return
		}
		var labels []string
		for i := 2; i < len(call.Args); i += 2 {
			labels = append(labels, stringValue(call.Args[i]))
		}
		if name := stringValue(call.Args[0]); name != "" && !slices.Equal(labels, metrics[name]) {
			t.Errorf("%s: the metric %s has the labels %q, but %q are documented", f.Path, name, labels, metrics[name])
		}
	})
}

// documentedMetrics returns the labels of each metric on the reference page. A test in
// prod/internal/telemetry compares the page's metric names with the code.
func documentedMetrics(page string) map[string][]string {
	metric, labels := regexp.MustCompile("`(\\w+)(?:{([\\w,]+)})?`"), map[string][]string{}
	for _, firstCell := range regexp.MustCompile(`(?m)^\|[^|]*`).FindAllString(page, -1) {
		for _, m := range metric.FindAllStringSubmatch(firstCell, -1) {
			labels[m[1]] = strings.Fields(strings.ReplaceAll(m[2], ",", " "))
		}
	}
	return labels
}

// nameSet holds the lines of stableNamesFile.
type nameSet map[string]bool

// add adds a line that consists of the words, unless one of them is empty.
func (s nameSet) add(words ...string) {
	if !slices.Contains(words, "") {
		s[strings.Join(words, " ")] = true
	}
}

// jsonSchema is the part of a JSON schema that clients depend on.
type jsonSchema struct {
	Ref        string `json:"$ref"`
	Type       any    // a name, or a list of a name and "null"
	Items      *jsonSchema
	AnyOf      []jsonSchema
	Properties map[string]jsonSchema
}

// typeName describes the schema's type, regardless of whether it may be null.
func (s jsonSchema) typeName() string {
	switch {
	case s.Ref != "":
		return path.Base(s.Ref)
	case s.Items != nil:
		return "[]" + s.Items.typeName()
	case len(s.AnyOf) > 0:
		return s.AnyOf[0].typeName()
	case s.Type == nil:
		return "any"
	}
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(s.Type), "null", ""), "[ ]")
}

// addAdminAPI adds the routes, parameters and fields of the OpenAPI document. The names of operations and
// schemas count too, because generated clients use them.
func (s nameSet) addAdminAPI(t *testing.T, document string) {
	type body struct {
		Content map[string]struct{ Schema jsonSchema }
	}
	var api struct {
		Components struct{ Schemas map[string]jsonSchema }
		Paths      map[string]map[string]struct {
			OperationID string
			Parameters  []struct{ Name, In string }
			RequestBody body
			Responses   map[string]body
		}
	}
	if err := json.Unmarshal([]byte(document), &api); err != nil {
		t.Fatal(err)
	}
	for route, methods := range api.Paths {
		for method, op := range methods {
			s.add("operation", op.OperationID, strings.ToUpper(method), route)
			for _, p := range op.Parameters {
				if p.In != "path" {
					s.add("operation", op.OperationID, p.In, p.Name)
				}
			}
			for role, b := range map[string]body{"request": op.RequestBody, "response": op.Responses["200"]} {
				for _, content := range b.Content {
					s.add("operation", op.OperationID, role, content.Schema.typeName())
				}
			}
		}
	}
	for name, schema := range api.Components.Schemas {
		for field, value := range schema.Properties {
			s.add("field", name+"."+field, value.typeName())
		}
	}
}

// addDeclared adds the setting, job, error code or warning kind that a syntax node declares, if any.
func (s nameSet) addDeclared(f *File, n ast.Node) {
	admin := isUnder(f.Path, "core/api/admin")
	switch n := n.(type) {
	case *ast.ValueSpec:
		if len(n.Values) != 1 {
			return
		}
		switch name, value := n.Names[0].Name, stringValue(n.Values[0]); {
		case (!admin && strings.HasSuffix(name, "Job")) || name == "JobName":
			s.add("job", value)
		case n.Type != nil && types.ExprString(n.Type) == "NoticeCode":
			s.add("layout-notice", value)
		case admin && strings.HasPrefix(name, "Code"):
			s.add("error", value)
		}
	case *ast.CallExpr:
		if types.ExprString(n.Fun) == "job.Declare" {
			s.addJobName(n.Args[0])
		}
		if isUnder(f.Path, "core/service/warning") && types.ExprString(n.Fun) == "declare" {
			s.add("warning", stringValue(n.Args[0]))
		}
	case *ast.KeyValueExpr:
		if key, ok := n.Key.(*ast.Ident); ok && admin && key.Name == "Code" {
			s.add("error", stringValue(n.Value))
		}
	case *ast.CompositeLit: // a row in the table of errors or of settings
		switch {
		case len(n.Elts) == 4 && admin && strings.HasPrefix(types.ExprString(n.Elts[1]), "http.Status"):
			s.add("error", stringValue(n.Elts[2]))
		case len(n.Elts) == 3 && isUnder(f.Path, "prod/internal/config") &&
			strings.HasPrefix(types.ExprString(n.Elts[1]), "&"):
			s.add("setting", stringValue(n.Elts[0]))
		}
	}
}

// addJobName adds the name in a job.Spec, unless that is a constant, which addDeclared finds by itself.
func (s nameSet) addJobName(spec ast.Expr) {
	ast.Inspect(spec, func(n ast.Node) bool {
		if field, ok := n.(*ast.KeyValueExpr); ok && types.ExprString(field.Key) == "Name" {
			s.add("job", stringValue(field.Value))
		}
		return true
	})
}

// TestWarningsAreDeclared checks that the kind of every warning comes from package warning, and that each is raised.
func TestWarningsAreDeclared(t *testing.T) {
	declared, used := []string{}, map[string]bool{}
	inspectProduct(t, func(f *File, n ast.Node) {
		switch n := n.(type) {
		case *ast.ValueSpec:
			if f.Path == "core/service/warning/kinds.go" {
				declared = append(declared, "warning."+n.Names[0].Name)
			}
		case *ast.SelectorExpr:
			used[types.ExprString(n)] = true
		case *ast.CompositeLit:
			if n.Type == nil || types.ExprString(n.Type) != "health.Warning" {
				return
			}
			for _, element := range n.Elts {
				field, ok := element.(*ast.KeyValueExpr)
				if ok && types.ExprString(field.Key) == "Kind" && stringValue(field.Value) != "" {
					t.Errorf("%s: declare the warning %s in core/service/warning", f.Path, stringValue(field.Value))
				}
			}
		}
	})
	for _, name := range declared {
		if !used[name] {
			t.Errorf("%s is declared, but never raised", name)
		}
	}
}

// inspectProduct visits every syntax node of core and prod, except for tests.
func inspectProduct(t *testing.T, visit func(*File, ast.Node)) {
	for _, f := range filesOf(t) {
		if f.Test || f.Syntax == nil || isTestSupport(f.Dir()) ||
			(!isUnder(f.Path, "core") && !isUnder(f.Path, "prod")) {
			continue
		}
		for n := range ast.Preorder(f.Syntax) {
			visit(f, n)
		}
	}
}

// calledMethod returns M for a call of the form x.M(), and "" for other calls.
func calledMethod(call *ast.CallExpr) string {
	if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
		return selector.Sel.Name
	}
	return ""
}

// stringValue returns the value of a string literal, and "" for other expressions.
func stringValue(e ast.Expr) (value string) {
	if literal, ok := e.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		value, _ = strconv.Unquote(literal.Value) // the parser has validated it
	}
	return value
}

func readText(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
