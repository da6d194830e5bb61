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

// shownParts are the top-level directories whose packages docs/internals/packages.md lists, in order.
var shownParts = []string{"core", "prod", "sim"}

// PackageTable returns a Markdown table of the packages, excluding subpackages without a rank of their own, with the
// first clause of each package comment. Packages in core and prod/internal are ordered by rank, lowest first.
func (ir *ImportRules) PackageTable(files []*File) string {
	docs := map[string]string{} // by directory
	for _, f := range files {
		if f.Test || f.Syntax == nil || topLevelDirIndex(f.Path) < 0 {
			continue
		}
		if docs[f.Dir()] += ""; f.Syntax.Doc != nil {
			docs[f.Dir()] = firstClause(f.Syntax.Doc.Text())
		}
	}
	var packages []string
	for dir := range docs {
		_, inside := docs[path.Dir(dir)]
		_, private := docs[strings.TrimSuffix(path.Dir(dir), "/internal")]
		hasOwnRank := dir == prodTree+"/"+ir.prodAncestor(dir)
		if (!inside && !private) || hasOwnRank || path.Dir(dir) == "prod" { // package prod is not their parent
			packages = append(packages, dir)
		}
	}
	slices.SortFunc(packages, func(a, b string) int {
		return cmp.Or(cmp.Compare(topLevelDirIndex(a), topLevelDirIndex(b)), cmp.Compare(ir.rankOf(a), ir.rankOf(b)),
			cmp.Compare(ir.prodRankOf(a), ir.prodRankOf(b)), cmp.Compare(a, b))
	})
	text := "| package | what it does |\n|---|---|\n"
	for _, dir := range packages {
		text += fmt.Sprintf("| [%s](../../%s) | %s |\n", dir, dir, docs[dir])
	}
	return text
}

func topLevelDirIndex(path string) int { return slices.Index(shownParts, strings.Split(path, "/")[0]) }

// firstClause returns a package comment's text after the name, up to the first period, colon or semicolon.
func firstClause(doc string) string {
	words := strings.Fields(doc)
	text := strings.Join(words[min(2, len(words)):], " ") + " "
	return strings.NewReplacer("[", "", "]", "").Replace(text[:clauseEnd.FindStringIndex(text + ". ")[0]])
}

var clauseEnd = regexp.MustCompile(`[.:;] `)

// RPCTable returns a Markdown table of the RPC methods, sorted by name. Each description is the first
// sentence of the method's doc comment, without the variable name. Methods without a doc comment are returned
// as problems.
func RPCTable(files []*File) (table string, problems []string) {
	var rows []string
	for _, f := range files {
		if f.Test || f.Syntax == nil || !isUnder(f.Path, "core") || isTestSupport(f.Dir()) {
			continue
		}
		ast.Inspect(f.Syntax, func(n ast.Node) bool {
			d, ok := n.(*ast.GenDecl)
			if !ok {
				return true
			}
			for _, s := range d.Specs {
				name, doc := rpcMethodIn(d, s)
				switch {
				case name == "":
				case doc == "":
					problems = append(problems, fmt.Sprintf("%s: the RPC method %q has no doc comment", f.Path, name))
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
	return "| method | description |\n|---|---|\n" + strings.Join(rows, ""), problems
}

// rpcMethodIn returns the name and the single-line doc comment of the RPC method that a declaration defines,
// or "" if it defines none.
func rpcMethodIn(d *ast.GenDecl, s ast.Spec) (name, doc string) {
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
