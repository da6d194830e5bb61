package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// purePackages lists packages whose functions have no side effects, unless they are passed a function.
var purePackages = []string{
	"bytes", "cmp", "math/bits", "path", "strconv", "strings", "unicode", "unicode/utf8",
}

// pureBuiltins have no side effects.
var pureBuiltins = []string{"cap", "len", "max", "min", "make", "new"}

func (l *mapOrderProver) allPure(list []ast.Expr) bool {
	return allOf(list, l.isPure)
}

// isPure reports whether evaluating e has no side effects, and records the variables that e reads.
func (l *mapOrderProver) isPure(e ast.Expr) bool {
	ok := true
	ast.Inspect(e, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit:
			ok = false
		case *ast.StarExpr:
			l.derefs = true
		case *ast.UnaryExpr:
			ok = ok && n.Op != token.ARROW
		case *ast.CallExpr:
			ok = ok && l.isPureCall(n)
		case *ast.IndexExpr:
			if isMap(l.c.pass.TypesInfo.TypeOf(n.X)) && !l.isLoopKey(n.Index) {
				l.readsMaps = true
			}
		case *ast.Ident:
			l.recordRead(n)
		}
		return ok
	})
	return ok
}

func (l *mapOrderProver) recordRead(id *ast.Ident) {
	x, ok := l.c.pass.TypesInfo.Uses[id].(*types.Var)
	if !ok {
		return
	}
	l.reads[x] = true
	if sel, ok := l.c.parents[id].(*ast.SelectorExpr); !ok || sel.X != id {
		l.whole[x] = true
	}
}

func (l *mapOrderProver) isPureCall(call *ast.CallExpr) bool {
	info := l.c.pass.TypesInfo
	if info.Types[call.Fun].IsType() {
		return true // a conversion
	}
	pkg, name := l.c.calleeName(call)
	if pkg == "" {
		if name == "len" && isMap(info.TypeOf(call.Args[0])) {
			l.readsMaps = true
		}
		return slices.Contains(pureBuiltins, name) && l.asBuiltinCall(call, name) != nil
	}
	// methods and Append functions may modify their operands
	writes := strings.Contains(name, ".") || strings.HasPrefix(name, "Append")
	if writes || !slices.Contains(purePackages, pkg) {
		return false
	}
	return allOf(call.Args, func(a ast.Expr) bool {
		_, isFunc := info.TypeOf(a).Underlying().(*types.Signature)
		return !isFunc
	})
}

// asBuiltinCall returns e as a call of the named builtin, nil if it is not one.
func (l *mapOrderProver) asBuiltinCall(e ast.Expr, name string) *ast.CallExpr {
	call, ok := ast.Unparen(e).(*ast.CallExpr)
	if !ok {
		return nil
	}
	id, ok := ast.Unparen(call.Fun).(*ast.Ident)
	if !ok || id.Name != name {
		return nil
	}
	if _, ok := l.c.pass.TypesInfo.Uses[id].(*types.Builtin); !ok {
		return nil
	}
	return call
}

// isElementAtLoopKey reports whether e is m[k], where k is the loop's key and m a variable or a field.
func (l *mapOrderProver) isElementAtLoopKey(e ast.Expr) bool {
	ix, ok := ast.Unparen(e).(*ast.IndexExpr)
	return ok && isMap(l.c.pass.TypesInfo.TypeOf(ix.X)) && l.rootVariable(ix.X) != nil && l.isLoopKey(ix.Index)
}

func (l *mapOrderProver) isLoopKey(e ast.Expr) bool {
	x := l.asVariable(e)
	return x != nil && x == l.key
}

// asVariable returns the variable that e names, nil if e is anything else.
func (l *mapOrderProver) asVariable(e ast.Expr) *types.Var {
	id, ok := ast.Unparen(e).(*ast.Ident)
	if !ok {
		return nil
	}
	x, _ := l.c.pass.TypesInfo.Uses[id].(*types.Var)
	return x
}

// assignTarget returns the variable x, or the field f of x.y.f, nil for anything else.
func (l *mapOrderProver) assignTarget(e ast.Expr) *types.Var {
	if sel, ok := ast.Unparen(e).(*ast.SelectorExpr); ok {
		return l.asVariable(sel.Sel)
	}
	return l.asVariable(e)
}

// rootVariable returns x of x.y.f, nil if e is not such a chain.
func (l *mapOrderProver) rootVariable(e ast.Expr) *types.Var {
	for {
		sel, ok := ast.Unparen(e).(*ast.SelectorExpr)
		if !ok {
			return l.asVariable(e)
		}
		if l.c.pass.TypesInfo.Selections[sel] == nil {
			return l.asVariable(sel.Sel) // pkg.Var
		}
		e = sel.X
	}
}

// isLoopLocal reports whether x is declared inside the loop body.
func (l *mapOrderProver) isLoopLocal(x *types.Var) bool {
	return l.body.Pos() <= x.Pos() && x.Pos() < l.body.End()
}

// constantIdentity returns a string that identifies the value of e, or "" if e is not constant. Package-level
// variables count as constants, because functions return them only as sentinel errors.
func (l *mapOrderProver) constantIdentity(e ast.Expr) string {
	tv := l.c.pass.TypesInfo.Types[e]
	switch {
	case tv.Value != nil:
		return tv.Value.ExactString()
	case tv.IsNil():
		return "nil"
	}
	if x := l.assignTarget(e); x != nil && x.Pkg() != nil && x.Parent() == x.Pkg().Scope() {
		return x.Pkg().Path() + "." + x.Name()
	}
	return ""
}

func (l *mapOrderProver) isInteger(e ast.Expr) bool { return l.basicInfo(e)&types.IsInteger != 0 }

func (l *mapOrderProver) isFloat(e ast.Expr) bool { return l.basicInfo(e)&types.IsFloat != 0 }

func (l *mapOrderProver) basicInfo(e ast.Expr) types.BasicInfo {
	t := l.c.pass.TypesInfo.TypeOf(e)
	if t == nil {
		return 0
	}
	b, ok := t.Underlying().(*types.Basic)
	if !ok {
		return 0
	}
	return b.Info()
}

func sameExpr(a, b ast.Expr) bool {
	return types.ExprString(ast.Unparen(a)) == types.ExprString(ast.Unparen(b))
}
