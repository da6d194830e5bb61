package plots

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"granary/prod/textfile"
)

// SpecFileName is the name of the file that describes a directory's figures.
const SpecFileName = "figures.toml"

// ErrSpec is wrapped by all errors about an invalid figure description.
var ErrSpec = errors.New("bad description of figures")

// Valid values of Figure.Kind, Series.Style and Series.Spread.
const (
	Lines = "lines"
	Bars  = "bars"

	Both   = "both"
	Points = "points"
	Line   = "line"
	Dashed = "dashed"
	Steps  = "steps" // a line that has the value of each point back to the previous one

	Band = "band"
)

// Spec describes the figures of one directory.
type Spec struct {
	Figures []Figure `toml:"figure"`
}

// Figure describes one chart.
type Figure struct {
	File   string   `toml:"file"`
	Data   string   `toml:"data"`
	Kind   string   `toml:"kind"`
	Title  string   `toml:"title"` // may be empty
	X      XAxis    `toml:"x"`
	Y      Axis     `toml:"y"`
	Width  float64  `toml:"width"`  // in points; 0: widthDefault
	Height float64  `toml:"height"` // in points; 0: heightDefault
	Series []Series `toml:"series"`
	Marks  []Mark   `toml:"mark"`
}

// Mark is a labeled interval of the x axis, which is shaded behind the data.
type Mark struct {
	From  float64 `toml:"from"`
	To    float64 `toml:"to"`
	Label string  `toml:"label"`
}

// Axis holds an axis's label and unit, and optional bounds that override the range of the data.
type Axis struct {
	Label string   `toml:"label"`
	Unit  string   `toml:"unit"`
	Min   *float64 `toml:"min"`
	Max   *float64 `toml:"max"`
	Log   bool     `toml:"log"` // a logarithmic scale, which needs positive values
}

// XAxis is an Axis with the source of its values: a numeric column, or a category template.
type XAxis struct {
	Axis
	Column   string `toml:"column"`
	Category string `toml:"category"` // a template with {column} placeholders
	// Only lists the categories to show, in this order. By default all are shown, in order of appearance.
	Only []string `toml:"only"`
	// Unsorted connects the points of a line in the order of their rows, so that it may turn back.
	Unsorted bool `toml:"unsorted"`
}

// Series describes one data series, drawn in one color.
type Series struct {
	Label string            `toml:"label"` // legend entry, with {column} placeholders; empty for none
	Where map[string]string `toml:"where"` // column values that select rows; empty selects all
	Y     string            `toml:"y"`     // column to plot
	// Low and High name the columns with the ends of the error bars. Set both or neither.
	Low    string `toml:"low"`
	High   string `toml:"high"`
	Spread string `toml:"spread"` // bars, band; empty: bars
	Style  string `toml:"style"`  // both, points, line, dashed, steps; empty: both
	Color  int    `toml:"color"`  // 1-based palette index; 0: the series' position in the list
	// Optional leaves a gap for the rows without a value, and leaves the series out if it has no data.
	Optional bool `toml:"optional"`
}

// ReadSpec reads and validates a figure description.
//
// Errors: ErrSpec, with the line and column of a syntax error or with all validation problems at once; file
// system errors.
func ReadSpec(name string) (*Spec, error) {
	text, err := textfile.Read(name, textfile.DocumentMax)
	if err != nil {
		return nil, err
	}
	s := &Spec{}
	err = toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(s)
	if strict := (*toml.StrictMissingError)(nil); errors.As(err, &strict) {
		var faults []string
		for _, fault := range strict.Errors {
			row, _ := fault.Position()
			faults = append(faults, fmt.Sprintf("%s:%d: unknown setting %s", name, row,
				strings.Join(fault.Key(), ".")))
		}
		return nil, fmt.Errorf("%w:\n%s", ErrSpec, strings.Join(faults, "\n"))
	}
	if fault := (*toml.DecodeError)(nil); errors.As(err, &fault) {
		row, column := fault.Position()
		return nil, fmt.Errorf("%s:%d:%d: %w: %s", name, row, column, ErrSpec, fault)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %w", name, ErrSpec, err)
	}
	if faults := s.ListProblems(); faults != nil {
		return nil, fmt.Errorf("%s: %w:\n%s", name, ErrSpec, strings.Join(faults, "\n"))
	}
	return s, nil
}

// ListProblems returns all validation problems of s, or nil if it is valid.
func (s *Spec) ListProblems() []string {
	var faults []string
	if len(s.Figures) == 0 {
		faults = append(faults, "no [[figure]]")
	}
	files := map[string]bool{}
	for i := range s.Figures {
		f := &s.Figures[i]
		if files[f.File] {
			faults = append(faults, fmt.Sprintf("figure %q: two figures have this file", f.File))
		}
		files[f.File] = true
		for _, fault := range f.listProblems() {
			faults = append(faults, fmt.Sprintf("figure %q: %s", f.File, fault))
		}
	}
	return faults
}

func (f *Figure) listProblems() []string {
	var faults []string
	check := func(ok bool, format string, args ...any) {
		if !ok {
			faults = append(faults, fmt.Sprintf(format, args...))
		}
	}
	local := func(name, ending string) bool {
		return filepath.Base(name) == name && strings.HasSuffix(name, ending) && name != ending
	}
	check(local(f.File, ".svg") || local(f.File, ".pdf"), "file: want NAME.svg or NAME.pdf, without a directory")
	check(local(f.Data, ".csv"), "data is %q, want NAME.csv, without a directory", f.Data)
	check(f.Kind == Lines || f.Kind == Bars, "kind is %q, want %q or %q", f.Kind, Lines, Bars)
	check(f.X.Label != "" && f.Y.Label != "", "an axis has no label")
	check(f.Kind != Lines || (f.X.Column != "" && f.X.Category == ""), "lines want x.column, and no x.category")
	check(f.Kind != Bars || (f.X.Category != "" && f.X.Column == ""), "bars want x.category, and no x.column")
	check(f.Kind != Lines || f.X.Only == nil, "x.only is for categories")
	check(f.Kind != Bars || !f.X.Unsorted, "x.unsorted is for lines")
	check(f.Kind != Bars || (f.X.Min == nil && f.X.Max == nil), "x has categories, so neither min nor max")
	check(f.Kind != Bars || !(f.X.Log || f.Y.Log || f.Marks != nil), "log and mark are for lines")
	for _, m := range f.Marks {
		check(m.From <= m.To, "mark %q: from %g is greater than to %g", m.Label, m.From, m.To)
	}
	for _, side := range []float64{f.Width, f.Height} {
		check(side == 0 || (side >= sideMin && side <= sideMax), "a side of %g points, want %d to %d", side,
			sideMin, sideMax)
	}
	check(len(f.Series) > 0, "no [[figure.series]]")
	check(len(f.Series) <= seriesMax, "%d series, want at most %d", len(f.Series), seriesMax)
	for i := range f.Series {
		for _, fault := range f.Series[i].listProblems(f.Kind) {
			check(false, "series %d, %q: %s", i+1, f.Series[i].Label, fault)
		}
	}
	return append(faults, f.listSharedColors()...)
}

// listSharedColors reports the series that a reader could not tell apart in the legend. A line without a label
// may share a color, so that one legend entry can describe several lines.
func (f *Figure) listSharedColors() (faults []string) {
	labels := map[int]string{}
	for i, s := range f.Series {
		if f.Kind == Lines && s.Label == "" {
			continue
		}
		color := s.colorAt(i)
		if other, taken := labels[color]; taken {
			faults = append(faults, fmt.Sprintf("series %q and %q both have color %d of %d", other, s.Label, color,
				len(palette)))
		}
		labels[color] = s.Label
	}
	return faults
}

// colorAt returns the 1-based palette index of the series, given its index in the figure.
func (s *Series) colorAt(i int) int { return cmp.Or(s.Color, i%len(palette)+1) }

func (s *Series) listProblems(kind string) []string {
	var faults []string
	check := func(ok bool, format string, args ...any) {
		if !ok {
			faults = append(faults, fmt.Sprintf(format, args...))
		}
	}
	check(s.Y != "", "no y")
	check((s.Low == "") == (s.High == ""), "one of low and high without the other")
	check(s.Color >= 0 && s.Color <= len(palette), "color %d, want 1 to %d", s.Color, len(palette))
	if kind == Bars {
		check(s.Style == "" && s.Spread == "", "style and spread are for lines")
		return faults
	}
	switch s.Style {
	case "", Both, Points, Line, Dashed, Steps:
	default:
		check(false, "style %q, want %q, %q, %q, %q or %q", s.Style, Both, Points, Line, Dashed, Steps)
	}
	check(s.Spread == "" || s.Spread == Bars || s.Spread == Band, "spread %q, want %q or %q", s.Spread, Bars, Band)
	check(s.Spread == "" || s.Low != "", "spread without low and high")
	return faults
}
