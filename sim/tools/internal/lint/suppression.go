package lint

import (
	"go/ast"
	"go/token"
	"strings"

	"golang.org/x/tools/go/analysis"
)

// Suppression is a //det:ok comment, which marks a line that looks nondeterministic but is not.
type Suppression struct {
	Pos    token.Position // position of the comment
	Reason string
	Used   int // number of suppressed findings; 0 means that the comment should be removed

	at      token.Pos
	ownLine bool // on its own line, so it applies to the next line
}

const suppressionMark = "//det:ok"

// suppressionsIn returns the suppressions in a file, in source order.
func suppressionsIn(fset *token.FileSet, f *ast.File) []Suppression {
	code := linesWithCode(fset, f)
	var all []Suppression
	for _, group := range f.Comments {
		for _, comment := range group.List {
			reason, ok := strings.CutPrefix(comment.Text, suppressionMark)
			if !ok || (reason != "" && reason[0] != ' ' && reason[0] != '\t') {
				continue
			}
			pos := fset.Position(comment.Pos())
			all = append(all, Suppression{
				Pos:     pos,
				Reason:  strings.TrimSpace(reason),
				at:      comment.Pos(),
				ownLine: !code[pos.Line],
			})
		}
	}
	return all
}

// linesWithCode returns the lines on which a token of f begins or ends.
func linesWithCode(fset *token.FileSet, f *ast.File) map[int]bool {
	lines := map[int]bool{}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n.(type) {
		case nil:
			return false
		case *ast.Comment, *ast.CommentGroup:
			return false
		case *ast.File:
			return true
		}
		lines[fset.Position(n.Pos()).Line] = true
		lines[fset.Position(n.End()-1).Line] = true
		return true
	})
	return lines
}

// applySuppressions returns the findings that no suppression covers, plus a finding for each suppression that
// is unused or lacks a reason. It updates the Used counts in es.
func applySuppressions(fset *token.FileSet, found []analysis.Diagnostic, es []Suppression) []analysis.Diagnostic {
	var left []analysis.Diagnostic
	for _, d := range found {
		line, excused := fset.Position(d.Pos).Line, false
		for i := range es {
			if es[i].coversLine(line) {
				es[i].Used++
				excused = true
			}
		}
		if !excused {
			left = append(left, d)
		}
	}
	for _, e := range es {
		if e.Reason == "" {
			left = append(left, analysis.Diagnostic{Pos: e.at, Message: suppressionMark + " needs a reason"})
		}
		if e.Used == 0 {
			idle := suppressionMark + " excuses nothing: remove it"
			left = append(left, analysis.Diagnostic{Pos: e.at, Message: idle})
		}
	}
	return left
}

func (s Suppression) coversLine(line int) bool {
	return line == s.Pos.Line || (s.ownLine && line == s.Pos.Line+1)
}
