package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// mapOrderProver tries to prove that the iteration order of a loop over a map has no observable effect. It
// accepts the following statements and gives up on any other:
//
//	x = append(x, e)                   if x is sorted before any other use (see sort.go)
//	x += e, x++, x |= e …              on integers, where these commute
//	x = max(x, e), x = min(x, e)       except on floats
//	x = constant                       always the same constant; also return constant, as the only effect
//	delete(m, k), m[k] = e, m[k] += e  if k is the loop's key, so each element is touched once
//
// They may be nested in if, switch and loops over slices, and combined with continue. Each e must be free of
// calls and must not read any variable that the loop modifies.
type mapOrderProver struct {
	c    *determinismChecker
	body *ast.BlockStmt
	key  types.Object // the loop's key, distinct in every iteration; nil if there is none

	appended []*types.Var
	changed  []loopAssignment
	returns  []string            // returned constants
	reads    map[*types.Var]bool // variables and fields mentioned in expressions
	whole    map[*types.Var]bool // the subset of reads used as a whole value, not just to select a field

	writesMaps bool
	readsMaps  bool // the loop reads a map at a key other than its own
	derefs     bool
	breaks     bool
	effects    int
	depth      int // nesting of inner loops and switches, where break is harmless
}

// loopAssignment is an assignment to a variable or field that outlives the iteration.
type loopAssignment struct {
	of   *types.Var // the variable, or the field of any struct
	root *types.Var // the base variable, such as s in s.total
	how  string     // "+", "max" …, or "=" and the constant
}

func newMapOrderProver(c *determinismChecker, body *ast.BlockStmt) *mapOrderProver {
	return &mapOrderProver{c: c, body: body, reads: map[*types.Var]bool{}, whole: map[*types.Var]bool{}}
}

// loopIgnoresMapOrder reports whether the order in which loop runs over its map has no visible effect.
func (c *determinismChecker) loopIgnoresMapOrder(loop *ast.RangeStmt) bool {
	if isBlank(loop.Key) && isBlank(loop.Value) {
		return true // all iterations are identical
	}
	if loop.Tok != token.DEFINE {
		return false // the last key stays visible
	}
	l := newMapOrderProver(c, loop.Body)
	if id, ok := loop.Key.(*ast.Ident); ok && !c.rangesOverMapValues(loop) {
		l.key = c.pass.TypesInfo.Defs[id]
	}
	return l.checkBlock(loop.Body) && l.iterationsIndependent() && !slices.ContainsFunc(l.appended,
		func(x *types.Var) bool {
			return !c.isSortedBeforeUse(loop, x)
		})
}

func isBlank(e ast.Expr) bool {
	id, ok := e.(*ast.Ident)
	return e == nil || (ok && id.Name == "_")
}

// rangesOverMapValues reports whether loop ranges over maps.Values, whose loop variable may repeat.
func (c *determinismChecker) rangesOverMapValues(loop *ast.RangeStmt) bool {
	call, ok := loop.X.(*ast.CallExpr)
	if !ok {
		return false
	}
	_, name := c.calleeName(call)
	return name == "Values"
}

// iterationsIndependent reports whether no iteration reads state that another iteration modifies.
func (p *mapOrderProver) iterationsIndependent() bool {
	if p.writesMaps && p.readsMaps {
		return false
	}
	for _, x := range p.appended {
		if p.reads[x] {
			return false
		}
	}
	for _, t := range p.changed {
		if p.reads[t.of] || p.whole[t.root] || p.derefs {
			return false
		}
		for _, u := range p.changed {
			if t.of == u.of && t.how != u.how {
				return false
			}
		}
	}
	same := func(r string) bool { return r == p.returns[0] }
	if len(p.returns) > 0 && (p.effects > 0 || p.breaks || !allOf(p.returns, same)) {
		return false
	}
	if p.breaks { // any iteration may be the last, so all must have the same effect
		first := func(t loopAssignment) bool { return t.how[0] == '=' && t.of == p.changed[0].of }
		return p.effects == len(p.changed) && allOf(p.changed, first)
	}
	return true
}

func allOf[T any](list []T, is func(T) bool) bool {
	return !slices.ContainsFunc(list, func(t T) bool { return !is(t) })
}

func (p *mapOrderProver) checkBlock(b *ast.BlockStmt) bool { return p.checkStmts(b.List) }

func (p *mapOrderProver) checkStmts(list []ast.Stmt) bool {
	for _, s := range list {
		if !p.checkStmt(s) {
			return false
		}
	}
	return true
}

func (p *mapOrderProver) checkStmt(s ast.Stmt) bool {
	switch s := s.(type) {
	case nil, *ast.EmptyStmt:
		return true
	case *ast.BlockStmt:
		return p.checkBlock(s)
	case *ast.AssignStmt:
		return p.checkAssign(s)
	case *ast.IncDecStmt:
		return p.checkIncDec(s.X)
	case *ast.ExprStmt:
		return p.checkDelete(s.X)
	case *ast.DeclStmt:
		return p.checkDecl(s)
	case *ast.IfStmt:
		return p.checkStmt(s.Init) && p.isPure(s.Cond) && p.checkBlock(s.Body) && p.checkStmt(s.Else)
	case *ast.SwitchStmt:
		return p.checkSwitch(s)
	case *ast.RangeStmt:
		inner := s.Tok == token.DEFINE || (isBlank(s.Key) && isBlank(s.Value))
		_, iterates := p.c.pass.TypesInfo.TypeOf(s.X).Underlying().(*types.Signature)
		return inner && !iterates && p.isPure(s.X) && p.checkInnerLoopOrCase(s.Body.List)
	case *ast.BranchStmt:
		if s.Label != nil || (s.Tok != token.BREAK && s.Tok != token.CONTINUE) {
			return false
		}
		p.breaks = p.breaks || (s.Tok == token.BREAK && p.depth == 0)
		return true
	case *ast.ReturnStmt:
		return p.checkReturn(s)
	}
	return false
}

func (p *mapOrderProver) checkInnerLoopOrCase(list []ast.Stmt) bool {
	p.depth++
	defer func() { p.depth-- }()
	return p.checkStmts(list)
}

func (p *mapOrderProver) checkSwitch(s *ast.SwitchStmt) bool {
	if !p.checkStmt(s.Init) || (s.Tag != nil && !p.isPure(s.Tag)) {
		return false
	}
	for _, clause := range s.Body.List {
		c := clause.(*ast.CaseClause)
		if !p.allPure(c.List) || !p.checkInnerLoopOrCase(c.Body) {
			return false
		}
	}
	return true
}

func (p *mapOrderProver) checkDecl(s *ast.DeclStmt) bool {
	d := s.Decl.(*ast.GenDecl)
	for _, spec := range d.Specs {
		if v, ok := spec.(*ast.ValueSpec); ok && !p.allPure(v.Values) {
			return false
		}
	}
	return true
}

func (p *mapOrderProver) checkReturn(s *ast.ReturnStmt) bool {
	var what []string
	for _, r := range s.Results {
		k := p.constantIdentity(r)
		if k == "" {
			return false
		}
		what = append(what, k)
	}
	p.returns = append(p.returns, strings.Join(what, ", "))
	return true
}

func (p *mapOrderProver) checkAssign(s *ast.AssignStmt) bool {
	if s.Tok == token.DEFINE {
		return p.allPure(s.Rhs)
	}
	if len(s.Lhs) != 1 || len(s.Rhs) != 1 {
		return false
	}
	lhs, rhs := s.Lhs[0], s.Rhs[0]
	if p.isElementAtLoopKey(lhs) {
		p.effects++
		p.writesMaps = true
		if call := p.asBuiltinCall(rhs, "append"); call != nil && sameExpr(call.Args[0], lhs) {
			return p.allPure(call.Args[1:])
		}
		return p.isPure(rhs)
	}
	switch s.Tok {
	case token.ADD_ASSIGN, token.SUB_ASSIGN:
		return p.isPure(rhs) && p.isInteger(lhs) && p.recordChange(lhs, "+")
	case token.OR_ASSIGN, token.AND_ASSIGN, token.XOR_ASSIGN, token.MUL_ASSIGN, token.AND_NOT_ASSIGN:
		return p.isPure(rhs) && p.isInteger(lhs) && p.recordChange(lhs, s.Tok.String())
	case token.ASSIGN:
		return p.checkPlainAssign(lhs, rhs)
	}
	return false
}

// checkPlainAssign reports whether lhs = rhs is independent of the iteration order.
func (p *mapOrderProver) checkPlainAssign(lhs, rhs ast.Expr) bool {
	if x := p.asVariable(lhs); x != nil {
		if call := p.asBuiltinCall(rhs, "append"); call != nil && sameExpr(call.Args[0], lhs) {
			if !p.isLoopLocal(x) {
				p.effects++
				p.appended = append(p.appended, x)
			}
			return p.allPure(call.Args[1:])
		}
		if p.isLoopLocal(x) {
			return p.isPure(rhs)
		}
	}
	for _, fold := range []string{"max", "min"} {
		if call := p.asBuiltinCall(rhs, fold); call != nil && sameExpr(call.Args[0], lhs) {
			return p.allPure(call.Args[1:]) && !p.isFloat(lhs) && p.recordChange(lhs, fold)
		}
	}
	k := p.constantIdentity(rhs)
	return k != "" && p.recordChange(lhs, "="+k)
}

// checkIncDec reports whether x++ or x-- is independent of the iteration order.
func (p *mapOrderProver) checkIncDec(x ast.Expr) bool {
	if p.isElementAtLoopKey(x) {
		p.effects++
		p.writesMaps = true
		return true
	}
	return p.isInteger(x) && p.recordChange(x, "+")
}

// checkDelete reports whether e is delete(m, k) with the loop's own key.
func (p *mapOrderProver) checkDelete(e ast.Expr) bool {
	call := p.asBuiltinCall(e, "delete")
	if call == nil || !p.isLoopKey(call.Args[1]) || p.rootVariable(call.Args[0]) == nil {
		return false
	}
	p.effects++
	p.writesMaps = true
	return true
}

// recordChange records that the loop assigns to lhs. It returns false if lhs is not a variable or field.
func (p *mapOrderProver) recordChange(lhs ast.Expr, how string) bool {
	of, root := p.assignTarget(lhs), p.rootVariable(lhs)
	if of == nil || root == nil {
		return false
	}
	if of == root && p.isLoopLocal(root) {
		return true
	}
	p.effects++
	p.changed = append(p.changed, loopAssignment{of, root, how})
	return true
}
