package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
)

// sorters sort the slice that is their first argument, or that their first argument wraps.
var sorters = []string{
	"sort.Sort", "sort.Stable", "sort.Slice", "sort.SliceStable", "sort.Strings", "sort.Ints",
	"sort.Float64s",
	"slices.Sort", "slices.SortFunc", "slices.SortStableFunc",
}

// assignedThenSorted reports whether call is the right side of an assignment to a local variable that is then
// sorted before any other use.
func (c *determinismChecker) assignedThenSorted(call *ast.CallExpr) bool {
	s, ok := c.parents[call].(*ast.AssignStmt)
	if !ok || len(s.Lhs) != 1 || len(s.Rhs) != 1 {
		return false
	}
	id, ok := s.Lhs[0].(*ast.Ident)
	if !ok {
		return false
	}
	x, ok := c.pass.TypesInfo.ObjectOf(id).(*types.Var)
	return ok && c.isSortedBeforeUse(s, x)
}

// isSortedBeforeUse reports whether the slice x, filled in an unknown order by the statement at, is sorted before
// any use but len. The sort must be in the same function, and on every path.
func (c *determinismChecker) isSortedBeforeUse(at ast.Stmt, x *types.Var) bool {
	fn := c.enclosingFunc(at)
	if fn == nil || x.Pos() < fn.Pos() || x.Pos() >= fn.End() {
		return false
	}
	if r, ok := at.(*ast.RangeStmt); ok && r.Body.Pos() <= x.Pos() && x.Pos() < r.Body.End() {
		return true // x is local to one iteration
	}
	sorting := c.firstSort(fn, at, x)
	if sorting == nil {
		return false
	}
	// A loop around both statements is harmless. A loop around at alone would run at again before the sort.
	from := at.Pos()
	for n := c.parents[at]; n != fn; n = c.parents[n] {
		switch n.(type) {
		case *ast.ForStmt, *ast.RangeStmt:
			if sorting.Pos() >= n.End() {
				from = n.Pos()
			}
		}
	}
	seen := false
	ast.Inspect(fn, func(n ast.Node) bool {
		if n == nil || n == at || n.Pos() >= sorting.Pos() || n.End() <= from {
			return false
		}
		if n.Pos() >= from {
			seen = seen || c.exposesOrder(n, fn, x)
		}
		return true
	})
	return !seen
}

// firstSort returns the first statement after at that sorts x and that is on every path, nil if there is
// none.
func (c *determinismChecker) firstSort(fn ast.Node, at ast.Stmt, x *types.Var) ast.Stmt {
	var first ast.Stmt
	ast.Inspect(fn, func(n ast.Node) bool {
		s, ok := n.(*ast.ExprStmt)
		if !ok || first != nil || s.Pos() < at.End() || !c.isSortOf(s, x) {
			return first == nil
		}
		block := c.parents[s]
		if c.enclosingFunc(s) == fn && block.Pos() <= at.Pos() && at.End() <= block.End() {
			first = s
		}
		return first == nil
	})
	return first
}

// isSortOf reports whether s is a call that sorts x.
func (c *determinismChecker) isSortOf(s *ast.ExprStmt, x *types.Var) bool {
	call, ok := s.X.(*ast.CallExpr)
	if !ok || len(call.Args) == 0 {
		return false
	}
	pkg, name := c.calleeName(call)
	if !slices.Contains(sorters, pkg+"."+name) {
		return false
	}
	arg := ast.Unparen(call.Args[0])
	for {
		wrap, ok := arg.(*ast.CallExpr) // sort.Sort(byName(x))
		if !ok || len(wrap.Args) != 1 || !c.pass.TypesInfo.Types[wrap.Fun].IsType() {
			break
		}
		arg = ast.Unparen(wrap.Args[0])
	}
	id, ok := arg.(*ast.Ident)
	return ok && c.pass.TypesInfo.Uses[id] == x
}

// exposesOrder reports whether n may observe the order of x. Any use of x does, except len, a comparison with
// nil and further appends. So does a jump, and a bare return if x is a named result.
func (c *determinismChecker) exposesOrder(n ast.Node, fn ast.Node, x *types.Var) bool {
	switch n := n.(type) {
	case *ast.ReturnStmt:
		return len(n.Results) == 0 && c.isNamedResult(fn, x)
	case *ast.BranchStmt:
		return n.Tok == token.GOTO || n.Label != nil
	case *ast.Ident:
		return c.pass.TypesInfo.Uses[n] == x && !c.ignoresOrder(n)
	}
	return false
}

// ignoresOrder reports whether the use id of a slice does not depend on the order of its elements.
func (c *determinismChecker) ignoresOrder(id *ast.Ident) bool {
	switch p := c.parents[id].(type) {
	case *ast.BinaryExpr:
		other := p.X
		if other == id {
			other = p.Y
		}
		return c.pass.TypesInfo.Types[other].IsNil()
	case *ast.AssignStmt:
		return len(p.Lhs) == 1 && p.Lhs[0] == id && p.Tok == token.ASSIGN // the right-hand side is checked separately
	case *ast.SliceExpr:
		s, ok := c.parents[p].(*ast.AssignStmt)
		high, zero := p.High.(*ast.BasicLit)
		return ok && zero && high.Value == "0" && sameExpr(s.Lhs[0], id)
	case *ast.CallExpr:
		_, name := c.calleeName(p)
		s, assigned := c.parents[p].(*ast.AssignStmt)
		appends := name == "append" && p.Args[0] == id && assigned && sameExpr(s.Lhs[0], id)
		return name == "len" || name == "cap" || appends
	}
	return false
}

// isNamedResult reports whether x is a named result of fn.
func (c *determinismChecker) isNamedResult(fn ast.Node, x *types.Var) bool {
	var t *ast.FuncType
	switch fn := fn.(type) {
	case *ast.FuncDecl:
		t = fn.Type
	case *ast.FuncLit:
		t = fn.Type
	}
	return t != nil && t.Results != nil && t.Results.Pos() <= x.Pos() && x.Pos() < t.Results.End()
}
