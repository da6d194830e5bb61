package lint

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"
)

//go:embed lattice.txt
var latticeText string

// ImportRules holds the parsed import rules: which package may import which, and why.
type ImportRules struct {
	layers     []importRule // indexed by layer; cols[0] is the directory under core
	ranks      []importRule // indexed by rank; cols[0] lists the packages
	prod       []importRule // indexed by rank; cols[0] lists the packages under prod/internal
	children   []importRule // columns: parent, subpackage
	parts      []importRule // columns: importer, allowed imports, additional imports for tests
	only       []importRule // columns: package, allowed importers
	thirdParty []importRule // columns: import path, allowed importers, additional importers in tests
	std        []importRule // columns: import path
	stdSuites  []importRule // columns: import path
}

// importRule is one rule of lattice.txt: its columns split into words, and the reason from the last column.
type importRule struct {
	cols   [][]string
	reason string
}

func (r importRule) key() string { return r.cols[0][0] }

// ModuleImportRules returns this module's import rules, parsed from the embedded lattice.txt.
func ModuleImportRules() (*ImportRules, error) { return ParseImportRules(latticeText) }

// ParseImportRules reads the text form: sections in brackets, columns separated by |, # comments.
//
// Errors: an unknown section, a row with the wrong number of columns, a row without a name or a reason.
func ParseImportRules(text string) (*ImportRules, error) {
	l := new(ImportRules)
	sections := map[string]struct {
		rows  *[]importRule
		width int
	}{
		"layers":      {&l.layers, 2},
		"ranks":       {&l.ranks, 2},
		"prod":        {&l.prod, 2},
		"children":    {&l.children, 3},
		"parts":       {&l.parts, 4},
		"only":        {&l.only, 3},
		"third-party": {&l.thirdParty, 4},
		"std":         {&l.std, 2},
		"std-suites":  {&l.stdSuites, 2},
	}
	into, name := sections[""], ""
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		if line[0] == '[' {
			name = strings.Trim(line, "[]")
			if into = sections[name]; into.rows == nil {
				return nil, fmt.Errorf("lattice line %d: unknown section %q", i+1, name)
			}
			continue
		}
		cols := strings.Split(line, "|")
		if len(cols) != into.width {
			return nil, fmt.Errorf("lattice line %d: %d columns, section %q has %d",
				i+1, len(cols), name, into.width)
		}
		r := importRule{reason: strings.TrimSpace(cols[len(cols)-1])}
		for _, c := range cols[:len(cols)-1] {
			r.cols = append(r.cols, strings.Fields(c))
		}
		if len(r.cols[0]) == 0 || r.reason == "" {
			return nil, fmt.Errorf("lattice line %d: a row needs a name and a reason", i+1)
		}
		*into.rows = append(*into.rows, r)
	}
	return l, nil
}

// CheckPackage returns one message, including the reason, for each forbidden import of p, or nil.
func (ir *ImportRules) CheckPackage(p Package) []string {
	var problems []string
	check := func(imports []string, test bool) {
		for _, imp := range imports {
			if why := ir.checkImport(p.Path, imp, test); why != "" {
				problems = append(problems,
					fmt.Sprintf("%s%s imports %s: %s", p.Path, testLabel(test), relativePath(imp), why))
			}
		}
	}
	if ir.partRuleFor(p.Path) == nil {
		return []string{p.Path + ": no row in [parts] covers it; say there what it may import, and why"}
	}
	if isUnder(p.Path, "core") && ir.layerOf(p.Path) < 0 {
		return []string{p.Path + ": is outside the layers of core; move it into a folder listed in [layers]"}
	}
	if isUnder(p.Path, "core") && ir.rankOf(p.Path) < 0 {
		return []string{p.Path + ": has no rank; give it one in [ranks], with the reason"}
	}
	if isUnder(p.Path, prodTree) && ir.prodRankOf(p.Path) < 0 {
		return []string{p.Path + ": has no rank; give it one in [prod], with the reason"}
	}
	check(p.Imports, false)
	check(p.TestImports, true)
	return problems
}

func testLabel(test bool) string {
	if test {
		return " (test)"
	}
	return ""
}

// checkImport returns the reason why package from must not import imp, or "" if it may.
func (ir *ImportRules) checkImport(from, imp string, test bool) string {
	switch {
	case imp == "C":
		return "cgo is not portable and starts threads of its own"
	case inStd(imp):
		return ir.checkStdlibImport(from, imp, test)
	case !inModule(imp):
		return ir.checkThirdPartyImport(from, imp, test)
	}
	to := relativePath(imp)
	if test && to == from {
		return "" // package x_test
	}
	part := ir.partRuleFor(from)
	if !isUnderAny(to+"/.", part.cols[1]) && !(test && isUnderAny(to, part.cols[2])) {
		return part.reason
	}
	for _, r := range ir.only {
		if isUnder(to, r.key()) && !isUnder(from, r.key()) && !isUnderAny(from+"/.", r.cols[1]) {
			return "only " + strings.Join(r.cols[1], ", ") + " may: " + r.reason
		}
	}
	if isTestSupport(to) && !test && !isTestSupport(from) {
		return "a conformance suite is for tests; here it would pull package testing into a binary"
	}
	if isUnder(from, "core") && isUnder(to, "core") {
		return ir.checkCoreImportOrder(from, to, test)
	}
	if isUnder(from, prodTree) && isUnder(to, prodTree) && !test {
		return ir.checkProdImportOrder(from, to)
	}
	return ""
}

// prodTree is the directory whose packages the section [prod] of lattice.txt orders.
const prodTree = "prod/internal"

// checkProdImportOrder returns the reason why one package under prodTree must not import another, or "" if it may.
func (ir *ImportRules) checkProdImportOrder(from, to string) string {
	rankFrom, rankTo := ir.prodRankOf(from), ir.prodRankOf(to)
	switch {
	case rankTo < 0:
		return "it has no rank in [prod]"
	case rankTo < rankFrom, ir.prodAncestor(from) == ir.prodAncestor(to):
		return ""
	}
	return fmt.Sprintf("a package imports lower rows of [prod] only, and %s stands in row %d (%s), %s in row %d (%s)",
		from, rankFrom+1, ir.prod[rankFrom].reason, to, rankTo+1, ir.prod[rankTo].reason)
}

// prodRankOf returns a package's position in the section [prod], lowest first, or -1 if no row covers it.
func (ir *ImportRules) prodRankOf(p string) int {
	ancestor := ir.prodAncestor(p)
	return slices.IndexFunc(ir.prod, func(r importRule) bool { return slices.Contains(r.cols[0], ancestor) })
}

// prodAncestor returns the longest name in [prod] that covers p, or "" if none does.
func (ir *ImportRules) prodAncestor(p string) string {
	longest := ""
	for _, r := range ir.prod {
		for _, name := range r.cols[0] {
			if isUnder(p, prodTree+"/"+name) && len(name) > len(longest) {
				longest = name
			}
		}
	}
	return longest
}

// checkCoreImportOrder returns the reason why one core package must not import another, or "" if it may. A
// package may import lower layers and, within its layer, packages of a lower rank in lattice.txt.
func (ir *ImportRules) checkCoreImportOrder(from, to string, test bool) string {
	rf, rt := ir.rankOf(from), ir.rankOf(to)
	lf, lt := ir.layerOf(from), ir.layerOf(to)
	switch {
	case rt < 0 || lt < 0:
		return "it has no rank in [ranks]"
	case lt > lf:
		return fmt.Sprintf("a package never imports a higher layer, and %s (%s) is below %s (%s)",
			ir.layers[lf].key(), ir.layers[lf].reason, ir.layers[lt].key(), ir.layers[lt].reason)
	case lt < lf, rt < rf:
		return ""
	case ir.rankedAncestor(from) == ir.rankedAncestor(to):
		if isUnder(withoutInternal(from), withoutInternal(to)) || test || ir.allowsChildImport(from, to) {
			return ""
		}
		return "a package imports its parent; others of its family only where [children] lists it"
	}
	return fmt.Sprintf("a package imports lower ranks only, and %s stands at rank %d (%s), "+
		"%s at rank %d (%s); an interface in the lower package, implemented above, reverses the import",
		from, rf, ir.ranks[rf].reason, to, rt, ir.ranks[rt].reason)
}

// checkStdlibImport checks an import from the standard library. Only non-test code in core is restricted to an
// allow-list.
func (ir *ImportRules) checkStdlibImport(from, imp string, test bool) string {
	is := func(r importRule) bool { return r.key() == imp }
	switch {
	case test, !isUnder(from, "core"), slices.ContainsFunc(ir.std, is):
		return ""
	case isTestSupport(from) && slices.ContainsFunc(ir.stdSuites, is):
		return ""
	}
	return "not in the list [std] of sim/tools/internal/lint/lattice.txt; add it to the allow-list with a " +
		"reason if it neither starts goroutines nor reads clocks, draws randomness, or touches files " +
		"and sockets; else go through core/rt"
}

// checkThirdPartyImport checks an import from another module. Conformance suites count as tests.
func (ir *ImportRules) checkThirdPartyImport(from, imp string, test bool) string {
	for _, r := range ir.thirdParty {
		if !isUnder(imp, r.key()) {
			continue
		}
		if isUnderAny(from, r.cols[1]) || ((test || isTestSupport(from)) && isUnderAny(from, r.cols[2])) {
			return ""
		}
		return fmt.Sprintf("allowed in [%s], in tests also in [%s]: %s",
			strings.Join(r.cols[1], " "), strings.Join(r.cols[2], " "), r.reason)
	}
	return "not in the list [third-party] of sim/tools/internal/lint/lattice.txt; a dependency needs a row there, " +
		"with its reason"
}

// partRuleFor returns the rule in the [parts] section of lattice.txt, which lists a directory's allowed
// imports, whose directory is the longest prefix of package p. It returns nil if there is none.
func (ir *ImportRules) partRuleFor(p string) *importRule {
	var best *importRule
	for i, r := range ir.parts {
		if isUnder(p, r.key()) && (best == nil || len(r.key()) > len(best.key())) {
			best = &ir.parts[i]
		}
	}
	return best
}

// layerOf returns the index of a core package's layer, or -1 if it is in none.
func (ir *ImportRules) layerOf(p string) int {
	p = withoutInternal(p)
	return slices.IndexFunc(ir.layers, func(r importRule) bool { return isUnder(p, "core/"+r.key()) })
}

// rankOf returns a core package's position in the import order given by the [ranks] section of lattice.txt,
// lowest first, or -1 if it is not listed.
func (ir *ImportRules) rankOf(p string) int {
	family := ir.rankedAncestor(p)
	return slices.IndexFunc(ir.ranks, func(r importRule) bool { return slices.Contains(r.cols[0], family) })
}

func (ir *ImportRules) allowsChildImport(from, to string) bool {
	return slices.ContainsFunc(ir.children, func(r importRule) bool {
		return r.key() == from && slices.Contains(r.cols[1], to)
	})
}

// rankedAncestor returns the name in [ranks] that covers p, such as lib/kv for core/lib/kv/memkv, or "" if none does.
func (ir *ImportRules) rankedAncestor(p string) string {
	for _, r := range ir.ranks {
		for _, name := range r.cols[0] {
			if isUnder(withoutInternal(p), "core/"+name) {
				return name
			}
		}
	}
	return ""
}

// withoutInternal returns the path by which a package of core is layered and ranked, which does not depend on its
// visibility: core/store/global for core/store/internal/global.
func withoutInternal(p string) string { return strings.ReplaceAll(p, "/internal/", "/") }

// isTestSupport reports whether p is test support in core: a conformance suite, whose name ends in "test", or the
// package for golden files.
func isTestSupport(p string) bool {
	return (isUnder(p, "core") && strings.HasSuffix(p, "test")) || p == "core/lib/golden"
}
