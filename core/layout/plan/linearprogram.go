package plan

import (
	"errors"
	"fmt"
	"math"

	"gonum.org/v1/gonum/mat"
	"gonum.org/v1/gonum/optimize/convex/lp"
)

// RowsMax is the maximum number of rows in a linear program, which then takes about a tenth of a second to
// solve. The limit is checked in advance because the solver cannot be interrupted.
const RowsMax = 120

// ErrTooLarge indicates that a linear program would have more than RowsMax rows.
var ErrTooLarge = errors.New("too large for a linear program")

const (
	// simplexTolerance is the reduced cost below which the solver treats it as zero. Programs are scaled to
	// values near one.
	simplexTolerance = 1e-11
	// rowTolerance is the amount by which a solution may violate a constraint, relative to the constraint's
	// largest term.
	rowTolerance = 1e-8
)

// linearProgram minimizes cost·x subject to x ≥ 0 and the constraints in rows.
type linearProgram struct {
	cost []float64
	rows []constraintRow
}

// constraintRow requires the sum of its terms to be at most right, or exactly right if equal is set.
type constraintRow struct {
	terms []linearTerm
	equal bool
	right float64
}

type linearTerm struct {
	column int
	factor float64
}

// addColumn adds a variable with the given cost and returns its index.
func (p *linearProgram) addColumn(cost float64) int {
	p.cost = append(p.cost, cost)
	return len(p.cost) - 1
}

func (p *linearProgram) atMost(right float64, terms ...linearTerm) {
	p.rows = append(p.rows, constraintRow{terms: terms, right: right})
}

func (p *linearProgram) equalTo(right float64, terms ...linearTerm) {
	p.rows = append(p.rows, constraintRow{terms: terms, equal: true, right: right})
}

// dual returns the dual of a program that has only inequalities. It has one variable per row of p and one row
// per variable of p, and its minimum is the negative of the minimum of p.
func (p *linearProgram) dual() *linearProgram {
	d := &linearProgram{rows: make([]constraintRow, len(p.cost))}
	for column, cost := range p.cost {
		d.rows[column].right = cost
	}
	for _, r := range p.rows {
		y := d.addColumn(r.right)
		for _, t := range r.terms {
			d.rows[t.column].terms = append(d.rows[t.column].terms, linearTerm{y, -t.factor})
		}
	}
	return d
}

// slackCount returns the number of slack variables that the standard form needs.
func (p *linearProgram) slackCount() int {
	n := 0
	for _, r := range p.rows {
		if !r.equal {
			n++
		}
	}
	return n
}

// solve returns the minimum cost and a solution that attains it, verified against the constraints.
//
// Errors: ErrTooLarge, before any work is done; errors from lp.Simplex; a solution that violates a
// constraint.
func (p *linearProgram) solve() (float64, []float64, error) {
	if len(p.rows) > RowsMax {
		return 0, nil, fmt.Errorf("plan: %d rows, at most %d: %w", len(p.rows), RowsMax, ErrTooLarge)
	}
	return p.runSimplex()
}

// runSimplex implements solve without the size limit.
func (p *linearProgram) runSimplex() (float64, []float64, error) {
	columns := len(p.cost) + p.slackCount()
	a := mat.NewDense(len(p.rows), columns, nil)
	right := make([]float64, len(p.rows))
	cost := make([]float64, columns)
	copy(cost, p.cost)
	var basis []int // initial basis: the slack variables, if every row has a usable one
	slack := len(p.cost)
	for i, r := range p.rows {
		sign := 1.0
		if r.right < 0 { // the solver requires non-negative right-hand sides
			sign = -1
		}

		for _, t := range r.terms {
			a.Set(i, t.column, a.At(i, t.column)+sign*t.factor)
		}
		right[i] = sign * r.right
		if r.equal {
			continue
		}

		a.Set(i, slack, sign)
		if sign > 0 {
			basis = append(basis, slack)
		}
		slack++
	}

	if len(basis) < len(p.rows) {
		basis = nil
	}
	value, x, err := safeSimplex(cost, a, right, basis)
	if err != nil {
		return 0, nil, fmt.Errorf("plan: linear program of %d rows and %d columns: %w", len(p.rows), columns, err)
	}
	x = x[:len(p.cost)]
	return value, x, p.verifySolution(x)
}

// safeSimplex calls lp.Simplex and converts a panic, caused by bad input or numerical trouble, into an error.
// A report without this result is better than no report.
func safeSimplex(cost []float64, a mat.Matrix, right []float64, basis []int) (
	value float64, x []float64, err error,
) {
	defer func() {
		if fault := recover(); fault != nil {
			err = fmt.Errorf("simplex: %v", fault)
		}
	}()
	return lp.Simplex(cost, a, right, simplexTolerance, basis)
}

func (p *linearProgram) verifySolution(x []float64) error {
	for i, r := range p.rows {
		sum, scale := 0.0, math.Max(1, math.Abs(r.right))
		for _, t := range r.terms {
			sum += t.factor * x[t.column]
			scale = math.Max(scale, math.Abs(t.factor*x[t.column]))
		}
		if over := sum - r.right; over > rowTolerance*scale || (r.equal && -over > rowTolerance*scale) {
			return fmt.Errorf("plan: linear program: row %d is off by %g", i, over)
		}
	}
	return nil
}
