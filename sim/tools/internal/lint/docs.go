package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"slices"
	"strings"
)

// CheckDocComments returns the names without a doc comment in the files outside tests, in order: packages,
// exported names
// at top level, and exported methods of exported types. A comment must begin with the name. A group of
// constants or variables may share the comment of the group. Fields, interface methods and methods called
// Error need no comment.
func CheckDocComments(files []*File) []string {
	var problems []string
	packages := map[string][]*File{} // by directory
	var folders []string
	for _, f := range files {
		if f.Test || f.Syntax == nil {
			continue
		}
		if packages[f.Dir()] == nil {
			folders = append(folders, f.Dir())
		}
		packages[f.Dir()] = append(packages[f.Dir()], f)
		problems = append(problems, checkFileDocComments(f)...)
	}
	slices.Sort(folders)
	for _, dir := range folders {
		if fault := checkPackageComment(dir, packages[dir]); fault != "" {
			problems = append(problems, fault)
		}
	}
	return problems
}

// checkPackageComment returns the problem with the package comment in a directory's files, or "" if there is none.
func checkPackageComment(dir string, files []*File) string {
	name := files[0].Syntax.Name.Name
	var text string
	for _, f := range files {
		if f.Syntax.Doc != nil {
			text += f.Syntax.Doc.Text()
		}
	}
	want := "Package " + name + " "
	if name == "main" {
		want = "Command "
	}
	if strings.HasPrefix(text, want) {
		return ""
	}
	return fmt.Sprintf("%s: the package comment must begin with %q", dir, want)
}

// checkFileDocComments returns the undocumented names of one file.
func checkFileDocComments(f *File) []string {
	var problems []string
	fault := func(n ast.Node, what string) {
		line := f.Set.Position(n.Pos()).Line
		problems = append(problems,
			fmt.Sprintf("%s:%d: %s: the doc comment must begin with the name", f.Path, line, what))
	}
	for _, d := range f.Syntax.Decls {
		switch d := d.(type) {
		case *ast.FuncDecl:
			if name := exportedFuncName(d); name != "" && !docBeginsWithName(d.Doc, d.Name.Name) {
				fault(d.Name, name)
			}
		case *ast.GenDecl:
			for _, s := range d.Specs {
				if id := firstUndocumented(d, s); id != nil {
					fault(id, id.Name)
				}
			}
		}
	}
	return problems
}

// exportedFuncName returns the name of a function or method that needs a comment, or "".
func exportedFuncName(d *ast.FuncDecl) string {
	if !d.Name.IsExported() {
		return ""
	}
	if d.Recv == nil {
		return d.Name.Name
	}
	t := d.Recv.List[0].Type
	for {
		switch x := t.(type) {
		case *ast.StarExpr:
			t = x.X
		case *ast.IndexExpr:
			t = x.X
		case *ast.IndexListExpr:
			t = x.X
		case *ast.Ident:
			if x.IsExported() && d.Name.Name != "Error" {
				return x.Name + "." + d.Name.Name
			}
			return ""
		default:
			return ""
		}
	}
}

// firstUndocumented returns the first exported name of one type, constant or variable declaration that lacks a
// comment.
func firstUndocumented(d *ast.GenDecl, s ast.Spec) *ast.Ident {
	switch s := s.(type) {
	case *ast.TypeSpec:
		doc := s.Doc
		if doc == nil && !d.Lparen.IsValid() {
			doc = d.Doc
		}
		if s.Name.IsExported() && !docBeginsWithName(doc, s.Name.Name) {
			return s.Name
		}
	case *ast.ValueSpec:
		if d.Lparen.IsValid() && d.Doc != nil {
			return nil
		}
		doc := s.Doc
		if doc == nil {
			doc = d.Doc
		}
		for _, id := range s.Names {
			named := slices.ContainsFunc(s.Names, func(n *ast.Ident) bool { return docBeginsWithName(doc, n.Name) })
			if id.IsExported() && !named {
				return id
			}
		}
	}
	return nil
}

func docBeginsWithName(doc *ast.CommentGroup, name string) bool {
	if doc == nil {
		return false
	}
	rest, ok := strings.CutPrefix(doc.Text(), name)
	return ok && rest != "" && !token.IsIdentifier("x"+rest[:1])
}
