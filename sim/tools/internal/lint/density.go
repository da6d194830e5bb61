package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"slices"
)

// CheckLiteralLayout reports the composite literals that span several lines without giving each keyed element its own,
// in tests too. A field in the middle of a line is easy to miss, and a change to it disturbs its neighbors in a diff.
//
// The rule covers maps as well as structs. It does not apply to a literal that fits on one line, has no keys, or has
// only one element.
func CheckLiteralLayout(files []*File) []string {
	var problems []string
	for _, f := range files {
		if f.Syntax == nil {
			continue
		}
		for node := range ast.Preorder(f.Syntax) {
			if literal, ok := node.(*ast.CompositeLit); ok && isPackedLiteral(f, literal) {
				problems = append(problems, fmt.Sprintf("%s:%d: the literal spans several lines: "+
					"start a new line for each field and for the closing brace", f.Path, f.lineOf(literal.Lbrace)))
			}
		}
	}
	return problems
}

func isPackedLiteral(f *File, literal *ast.CompositeLit) bool {
	if len(literal.Elts) < 2 || f.lineOf(literal.Lbrace) == f.lineOf(literal.Rbrace) {
		return false
	}
	if _, isKeyed := literal.Elts[0].(*ast.KeyValueExpr); !isKeyed {
		return false
	}

	previousLine := f.lineOf(literal.Lbrace)
	for _, element := range literal.Elts {
		if f.lineOf(element.Pos()) == previousLine {
			return true
		}
		previousLine = f.lineOf(element.End())
	}
	return f.lineOf(literal.Rbrace) == previousLine
}

// CheckAssignments reports the assignments and the declarations of variables and constants that list three or more
// values, in tests too. A reader would have to count to match a name with its value. A rotation such as
// a, b, c = b, c, a is allowed, because it cannot be split without another variable.
func CheckAssignments(files []*File) []string {
	const valuesMax = 2
	var problems []string
	for _, f := range files {
		if f.Syntax == nil {
			continue
		}
		for node := range ast.Preorder(f.Syntax) {
			var values []ast.Expr
			switch node := node.(type) {
			case *ast.AssignStmt:
				if len(node.Rhs) > valuesMax && !isRotation(node) {
					values = node.Rhs
				}
			case *ast.ValueSpec:
				values = node.Values
			}
			if len(values) > valuesMax {
				problems = append(problems, fmt.Sprintf("%s:%d: %d values in one assignment: give each its own line, "+
					"and read a variable before overwriting it", f.Path, f.lineOf(node.Pos()), len(values)))
			}
		}
	}
	return problems
}

// isRotation reports whether an assignment only exchanges the values of its targets.
func isRotation(s *ast.AssignStmt) bool {
	return s.Tok == token.ASSIGN && slices.Equal(sortedTexts(s.Lhs), sortedTexts(s.Rhs))
}

func sortedTexts(expressions []ast.Expr) []string {
	var texts []string
	for _, e := range expressions {
		texts = append(texts, types.ExprString(e))
	}
	slices.Sort(texts)
	return texts
}

func (f *File) lineOf(pos token.Pos) int { return f.Set.Position(pos).Line }
