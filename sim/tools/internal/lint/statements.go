package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"slices"
	"strings"
)

// CheckIfHeaders reports the if statements of core and prod, outside tests, whose header hides a step of its own.
//
// A reader skips an if statement whose condition does not apply, and so misses an effect in its header. A header may
// therefore only declare a variable that the condition tests, or assign the error or ok result that it tests.
func CheckIfHeaders(files []*File) []string {
	var problems []string
	for _, f := range files {
		if f.Test || f.Syntax == nil || (!isUnder(f.Path, "core") && !isUnder(f.Path, "prod")) {
			continue
		}
		for node := range ast.Preorder(f.Syntax) {
			if s, ok := node.(*ast.IfStmt); ok && s.Init != nil && !headerServesCondition(s) {
				problems = append(problems, fmt.Sprintf("%s:%d: move the statement out of the if header",
					f.Path, f.Set.Position(s.Pos()).Line))
			}
		}
	}
	return problems
}

func headerServesCondition(s *ast.IfStmt) bool {
	assignment, ok := s.Init.(*ast.AssignStmt)
	if !ok {
		return false
	}
	isTested := func(e ast.Expr) bool {
		variable, ok := e.(*ast.Ident)
		return ok && mentionsName(s.Cond, variable.Name)
	}
	last := assignment.Lhs[len(assignment.Lhs)-1]
	switch assignment.Tok {
	case token.DEFINE:
		return slices.ContainsFunc(assignment.Lhs, isTested)
	case token.ASSIGN:
		return isTested(last) && isStatusName(last.(*ast.Ident).Name)
	}
	return false
}

func isStatusName(name string) bool {
	return name == "err" || name == "ok" || strings.HasSuffix(name, "Err")
}

func mentionsName(e ast.Expr, name string) bool {
	for node := range ast.Preorder(e) {
		if ident, ok := node.(*ast.Ident); ok && ident.Name == name {
			return true
		}
	}
	return false
}

// CheckMixedConditions reports each && expression that is an operand of || without parentheses, in tests too. A reader
// could not tell whether the precedence is what the author has intended.
func CheckMixedConditions(files []*File) []string {
	var problems []string
	for _, f := range files {
		if f.Syntax == nil {
			continue
		}
		for node := range ast.Preorder(f.Syntax) {
			or, ok := node.(*ast.BinaryExpr)
			if !ok || or.Op != token.LOR {
				continue
			}
			for _, operand := range []ast.Expr{or.X, or.Y} {
				if and, ok := operand.(*ast.BinaryExpr); ok && and.Op == token.LAND {
					problems = append(problems, fmt.Sprintf("%s:%d: && inside || needs parentheses or a name",
						f.Path, f.Set.Position(and.Pos()).Line))
				}
			}
		}
	}
	return problems
}
