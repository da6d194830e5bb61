package lint

import (
	"cmp"
	"fmt"
	"go/ast"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// shownParts are the folders whose packages docs/internals/architecture.md lists, in order.
var shownParts = []string{"core", "prod", "sim"}

// Rooms returns the packages of the tree as a Markdown table, without subpackages, each with the first clause
// of its doc comment. Packages of core come in the order of their ranks, lowest first.
func (l *Lattice) Rooms(files []*File) string {
	docs := map[string]string{} // by folder
	for _, f := range files {
		if f.Test || f.Syntax == nil || partIndex(f.Path) < 0 {
			continue
		}
		if docs[f.Folder()] += ""; f.Syntax.Doc != nil {
			docs[f.Folder()] = clause(f.Syntax.Doc.Text())
		}
	}
	var rooms []string
	for dir := range docs {
		if _, inside := docs[path.Dir(dir)]; !inside {
			rooms = append(rooms, dir)
		}
	}
	slices.SortFunc(rooms, func(a, b string) int {
		return cmp.Or(cmp.Compare(partIndex(a), partIndex(b)), cmp.Compare(l.rank(a), l.rank(b)),
			cmp.Compare(a, b))
	})
	text := "| package | what it does |\n|---|---|\n"
	for _, dir := range rooms {
		text += fmt.Sprintf("| [%s](../../%s) | %s |\n", dir, dir, docs[dir])
	}
	return text
}

func partIndex(path string) int { return slices.Index(shownParts, strings.Split(path, "/")[0]) }

// clause returns the first clause of a doc comment, without the name: up to a full stop, colon or semicolon.
func clause(doc string) string {
	words := strings.Fields(doc)
	text := strings.Join(words[min(2, len(words)):], " ") + " "
	return strings.NewReplacer("[", "", "]", "").Replace(text[:clauseEnd.FindStringIndex(text + ". ")[0]])
}

var clauseEnd = regexp.MustCompile(`[.:;] `)

// Calls returns the RPC methods as a Markdown table, sorted by name. The description of a method is the first
// sentence of its doc comment, without the variable's name. Methods without a doc comment are reported as faults.
func Calls(files []*File) (table string, faults []string) {
	var rows []string
	for _, f := range files {
		if f.Test || f.Syntax == nil || !under(f.Path, "core") || isSuite(f.Folder()) {
			continue
		}
		ast.Inspect(f.Syntax, func(n ast.Node) bool {
			d, ok := n.(*ast.GenDecl)
			if !ok {
				return true
			}
			for _, s := range d.Specs {
				name, doc := callIn(d, s)
				switch {
				case name == "":
				case doc == "":
					faults = append(faults, fmt.Sprintf("%s: the RPC method %q has no doc comment", f.Path, name))
				default:
					_, description, _ := strings.Cut(doc, " ")
					description, _, _ = strings.Cut(description+" ", ". ")
					rows = append(rows, fmt.Sprintf("| `%s` | %s |\n", name, description))
				}
			}
			return true
		})
	}
	slices.Sort(rows)
	return "| method | description |\n|---|---|\n" + strings.Join(rows, ""), faults
}

// callIn returns the name of the call that a declaration defines, and its comment on one line; "" if it
// defines none.
func callIn(d *ast.GenDecl, s ast.Spec) (name, doc string) {
	v, ok := s.(*ast.ValueSpec)
	if !ok || len(v.Values) != 1 {
		return "", ""
	}
	made, ok := v.Values[0].(*ast.CallExpr)
	if !ok || len(made.Args) != 2 {
		return "", ""
	}
	generic, ok := made.Fun.(*ast.IndexListExpr)
	if !ok {
		return "", ""
	}
	from, ok := generic.X.(*ast.SelectorExpr)
	if !ok || from.Sel.Name != "NewMethod" {
		return "", ""
	}
	if lit, ok := made.Args[0].(*ast.BasicLit); ok {
		name, _ = strconv.Unquote(lit.Value)
	}
	comment := v.Doc
	if comment == nil {
		comment = d.Doc
	}
	return name, strings.Join(strings.Fields(comment.Text()), " ")
}
