package openapi_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

const module = "granary"

// sourceComments reads the doc comments of types and operations from the source tree.
type sourceComments struct {
	t     *testing.T
	types map[string]map[string]*ast.TypeSpec // by package path and type name
}

func (c *sourceComments) parseFile(name string) *ast.File {
	file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		c.t.Fatal(err)
	}
	return file
}

// declaration returns the declaration of a named type, or nil for any other type.
func (c *sourceComments) declaration(t reflect.Type) *ast.TypeSpec {
	dir, ok := strings.CutPrefix(t.PkgPath(), module+"/")
	if !ok {
		return nil
	}
	if c.types[dir] == nil {
		c.types[dir] = map[string]*ast.TypeSpec{}
		names, _ := filepath.Glob(filepath.Join("../../../..", dir, "*.go"))
		for _, name := range names {
			if !strings.HasSuffix(name, "_test.go") {
				collectTypes(c.parseFile(name), c.types[dir])
			}
		}
	}
	return c.types[dir][t.Name()]
}

func collectTypes(file *ast.File, types map[string]*ast.TypeSpec) {
	for _, decl := range file.Decls {
		if group, ok := decl.(*ast.GenDecl); ok && group.Tok == token.TYPE {
			for _, s := range group.Specs {
				spec := s.(*ast.TypeSpec)
				if spec.Doc == nil {
					spec.Doc = group.Doc
				}
				types[spec.Name.Name] = spec
			}
		}
	}
}

// ofType returns the doc comment of a struct type.
func (c *sourceComments) ofType(t reflect.Type) string {
	spec := c.declaration(t)
	if spec == nil {
		return ""
	}
	text, ok := strings.CutPrefix(joinLines(spec.Doc), t.Name()+" ")
	if ok {
		text = strings.TrimPrefix(strings.TrimPrefix(text, "is "), "are ")
	}
	return asSentence(useJSONNames(text, t))
}

// ofField returns the comment of a field that the struct type owner declares. A field without a comment shares
// that of an earlier field which mentions it.
func (c *sourceComments) ofField(owner reflect.Type, name string) string {
	spec := c.declaration(owner)
	if spec == nil {
		return ""
	}
	declared, ok := spec.Type.(*ast.StructType)
	if !ok {
		return ""
	}
	var shared string
	for _, f := range declared.Fields.List {
		text := strings.TrimSpace(joinLines(f.Doc) + " " + joinLines(f.Comment))
		for _, n := range f.Names {
			if n.Name == name {
				if text == "" {
					text = shared
				}
				return asSentence(useJSONNames(text, owner))
			}
		}
		for _, word := range identifier.FindAllString(joinLines(f.Doc), -1) {
			if word == name && hasLowerCase(word) {
				shared = text
			}
		}
	}
	return ""
}

var identifier = regexp.MustCompile(`\b[A-Z]\w*\b`)

func hasLowerCase(word string) bool { return word != strings.ToUpper(word) }

// useJSONNames replaces the Go names of a struct's fields with their names in the API. It leaves abbreviations
// such as S3 and ID, which are usually meant as words.
func useJSONNames(text string, t reflect.Type) string {
	return identifier.ReplaceAllStringFunc(text, func(word string) string {
		f, ok := t.FieldByName(word)
		if !ok || f.Anonymous || !hasLowerCase(word) {
			return word
		}
		if name, ok := f.Tag.Lookup("query"); ok {
			return "`" + name + "`"
		}
		return "`" + jsonName(f) + "`"
	})
}

func joinLines(comment *ast.CommentGroup) string {
	return strings.Join(strings.Fields(comment.Text()), " ")
}

// asSentence gives a comment a capital letter and a final period. Lists of values, such as "get, put or delete",
// keep their case.
func asSentence(text string) string {
	if text == "" {
		return ""
	}
	if first, _, _ := strings.Cut(text, " "); !strings.ContainsAny(first, ",:_") {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return strings.TrimSuffix(text, ".") + "."
}

// operationComment is the documentation of an operation in the source code.
type operationComment struct {
	name    string // of the variable
	pattern string
	summary string // the first sentence
	details string // any further sentences
}

// operationGroup is one group of variables in operations.go.
type operationGroup struct {
	name, description string
	operations        []operationComment
}

// operationGroups returns the operations in the order of their declaration.
func (c *sourceComments) operationGroups() (groups []operationGroup) {
	for _, decl := range c.parseFile("../../../../core/api/admin/operations.go").Decls {
		vars, ok := decl.(*ast.GenDecl)
		if !ok || vars.Tok != token.VAR {
			continue
		}
		name, description, ok := strings.Cut(joinLines(vars.Doc), ": ")
		if !ok {
			c.t.Fatalf(`a group of operations has the comment %q, want "Tag: description."`, name)
		}
		g := operationGroup{name: name, description: strings.ToUpper(description[:1]) + description[1:]}
		for _, s := range vars.Specs {
			spec := s.(*ast.ValueSpec)
			op := operationComment{name: spec.Names[0].Name}
			call := spec.Values[0].(*ast.CallExpr)
			if len(call.Args) == 0 { // the declaration is followed by .ForMembers()
				call = call.Fun.(*ast.SelectorExpr).X.(*ast.CallExpr)
			}
			pattern, ok := call.Args[1].(*ast.BasicLit)
			if !ok {
				c.t.Fatalf("the pattern of %s must be a string literal", op.name)
			}
			op.pattern, _ = strconv.Unquote(pattern.Value)
			text, ok := strings.CutPrefix(joinLines(spec.Doc), op.name+" ")
			if !ok {
				c.t.Fatalf("the comment of %s must start with its name", op.name)
			}
			op.summary, op.details, _ = strings.Cut(strings.ToUpper(text[:1])+text[1:], ". ")
			op.summary = strings.TrimSuffix(op.summary, ".")
			g.operations = append(g.operations, op)
		}
		groups = append(groups, g)
	}
	return groups
}
