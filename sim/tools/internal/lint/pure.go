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

func (p *mapOrderProver) allPure(list []ast.Expr) bool {
	return allOf(list, p.isPure)
}

// isPure reports whether evaluating e has no side effects, and records the variables that e reads.
func (p *mapOrderProver) isPure(e ast.Expr) bool {
	ok := true
	ast.Inspect(e, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit:
			ok = false
		case *ast.StarExpr:
			p.derefs = true
		case *ast.UnaryExpr:
			ok = ok && n.Op != token.ARROW
		case *ast.CallExpr:
			ok = ok && p.isPureCall(n)
		case *ast.IndexExpr:
			if isMap(p.c.pass.TypesInfo.TypeOf(n.X)) && !p.isLoopKey(n.Index) {
				p.readsMaps = true
			}
		case *ast.Ident:
			p.recordRead(n)
		}
		return ok
	})
	return ok
}

func (p *mapOrderProver) recordRead(id *ast.Ident) {
	x, ok := p.c.pass.TypesInfo.Uses[id].(*types.Var)
	if !ok {
		return
	}
	p.reads[x] = true
	if sel, ok := p.c.parents[id].(*ast.SelectorExpr); !ok || sel.X != id {
		p.whole[x] = true
	}
}

func (p *mapOrderProver) isPureCall(call *ast.CallExpr) bool {
	info := p.c.pass.TypesInfo
	if info.Types[call.Fun].IsType() {
		return true // a conversion
	}
	pkg, name := p.c.calleeName(call)
	if pkg == "" {
		if name == "len" && isMap(info.TypeOf(call.Args[0])) {
			p.readsMaps = true
		}
		return slices.Contains(pureBuiltins, name) && p.asBuiltinCall(call, name) != nil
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
func (p *mapOrderProver) asBuiltinCall(e ast.Expr, name string) *ast.CallExpr {
	call, ok := ast.Unparen(e).(*ast.CallExpr)
	if !ok {
		return nil
	}
	id, ok := ast.Unparen(call.Fun).(*ast.Ident)
	if !ok || id.Name != name {
		return nil
	}
	if _, ok := p.c.pass.TypesInfo.Uses[id].(*types.Builtin); !ok {
		return nil
	}
	return call
}

// isElementAtLoopKey reports whether e is m[k], where k is the loop's key and m a variable or a field.
func (p *mapOrderProver) isElementAtLoopKey(e ast.Expr) bool {
	ix, ok := ast.Unparen(e).(*ast.IndexExpr)
	return ok && isMap(p.c.pass.TypesInfo.TypeOf(ix.X)) && p.rootVariable(ix.X) != nil && p.isLoopKey(ix.Index)
}

func (p *mapOrderProver) isLoopKey(e ast.Expr) bool {
	x := p.asVariable(e)
	return x != nil && x == p.key
}

// asVariable returns the variable that e names, nil if e is anything else.
func (p *mapOrderProver) asVariable(e ast.Expr) *types.Var {
	id, ok := ast.Unparen(e).(*ast.Ident)
	if !ok {
		return nil
	}
	x, _ := p.c.pass.TypesInfo.Uses[id].(*types.Var)
	return x
}

// assignTarget returns the variable x, or the field f of x.y.f, nil for anything else.
func (p *mapOrderProver) assignTarget(e ast.Expr) *types.Var {
	if sel, ok := ast.Unparen(e).(*ast.SelectorExpr); ok {
		return p.asVariable(sel.Sel)
	}
	return p.asVariable(e)
}

// rootVariable returns x of x.y.f, nil if e is not such a chain.
func (p *mapOrderProver) rootVariable(e ast.Expr) *types.Var {
	for {
		sel, ok := ast.Unparen(e).(*ast.SelectorExpr)
		if !ok {
			return p.asVariable(e)
		}
		if p.c.pass.TypesInfo.Selections[sel] == nil {
			return p.asVariable(sel.Sel) // pkg.Var
		}
		e = sel.X
	}
}

// isLoopLocal reports whether x is declared inside the loop body.
func (p *mapOrderProver) isLoopLocal(x *types.Var) bool {
	return p.body.Pos() <= x.Pos() && x.Pos() < p.body.End()
}

// constantIdentity returns a string that identifies the value of e, or "" if e is not constant. Package-level
// variables count as constants, because functions return them only as sentinel errors.
func (p *mapOrderProver) constantIdentity(e ast.Expr) string {
	tv := p.c.pass.TypesInfo.Types[e]
	switch {
	case tv.Value != nil:
		return tv.Value.ExactString()
	case tv.IsNil():
		return "nil"
	}
	if x := p.assignTarget(e); x != nil && x.Pkg() != nil && x.Parent() == x.Pkg().Scope() {
		return x.Pkg().Path() + "." + x.Name()
	}
	return ""
}

func (p *mapOrderProver) isInteger(e ast.Expr) bool { return p.basicInfo(e)&types.IsInteger != 0 }

func (p *mapOrderProver) isFloat(e ast.Expr) bool { return p.basicInfo(e)&types.IsFloat != 0 }

func (p *mapOrderProver) basicInfo(e ast.Expr) types.BasicInfo {
	t := p.c.pass.TypesInfo.TypeOf(e)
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
