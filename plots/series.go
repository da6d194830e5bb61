package plots

import (
	"errors"
	"fmt"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// point is one value of a series, with the ends of its error bar.
type point struct {
	x, y, low, high float64
	line            int  // line number in the data file
	isGap           bool // the row has no value
}

// points holds the values of a series. It implements plotter.XYer and plotter.YErrorer.
type points []point

// Len returns the number of points in the series.
func (p points) Len() int { return len(p) }

// XY returns the coordinates of point i.
func (p points) XY(i int) (x, y float64) { return p[i].x, p[i].y }

// YError returns how far the error bar of point i extends below and above its value.
func (p points) YError(i int) (low, high float64) { return p[i].y - p[i].low, p[i].high - p[i].y }

// splitAtGaps returns the runs of points that have values.
func (p points) splitAtGaps() (runs []points) {
	for i, d := range p {
		if d.isGap {
			continue
		}
		if i == 0 || p[i-1].isGap {
			runs = append(runs, nil)
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], d)
	}
	return runs
}

// errNotShown is returned for a row in a category that the figure omits.
var errNotShown = errors.New("not shown")

// selectRows returns the rows of the series. An optional series skips those without a value.
func (s *Series) selectRows(t *CSVTable) ([]Row, error) {
	if !s.Optional {
		return t.requireMatchingRows(s.Where)
	}
	rows, err := t.matchingRows(s.Where)
	return slices.DeleteFunc(rows, func(row Row) bool { return t.isEmpty(row, s.Y) }), err
}

// readPoints reads the series' points from t, including its gaps. xOf returns the x coordinate of a row. Unless the
// axis is unsorted, they are sorted by x, which must be unique.
func (s *Series) readPoints(t *CSVTable, xOf func(Row) (float64, error), isUnsorted bool) (points, error) {
	rows, err := t.matchingRows(s.Where) // resolveSeries has checked that there are some
	if err != nil {
		return nil, err
	}
	var all points
	for _, row := range rows {
		d := point{line: row.Line}
		d.isGap = s.Optional && t.isEmpty(row, s.Y)
		if d.x, err = xOf(row); errors.Is(err, errNotShown) || (d.isGap && err != nil) {
			continue
		} else if err != nil {
			return nil, err
		}
		if d.isGap {
			all = append(all, d)
			continue
		}
		if d.y, err = t.parseNumber(row, s.Y); err != nil {
			return nil, err
		}
		d.low, d.high = d.y, d.y
		if s.Low != "" && !(s.Optional && t.isEmpty(row, s.Low)) {
			if d.low, err = t.parseNumber(row, s.Low); err != nil {
				return nil, err
			}
			if d.high, err = t.parseNumber(row, s.High); err != nil {
				return nil, err
			}
		}
		if d.low > d.y || d.y > d.high {
			return nil, fmt.Errorf("%s:%d: %w: %s, %s, %s are %g, %g, %g: want them ascending", t.Name,
				row.Line, ErrData, s.Low, s.Y, s.High, d.low, d.y, d.high)
		}
		all = append(all, d)
	}
	if isUnsorted {
		return all, nil
	}
	slices.SortStableFunc(all, func(a, b point) int {
		switch {
		case a.x < b.x:
			return -1
		case a.x > b.x:
			return 1
		}
		return 0
	})
	for i := 1; i < len(all); i++ {
		if all[i].x == all[i-1].x {
			return nil, fmt.Errorf("%s:%d: %w: at the same x as line %d; does series %q want another where?",
				t.Name, all[i].line, ErrData, all[i-1].line, s.Label)
		}
	}
	return all, nil
}

// lineLayers holds the parts of a line chart, in the order in which they are drawn.
type lineLayers struct{ bands, strokes, spreads, markers []plot.Plotter }

// drawLines draws a line chart.
func (f *Figure) drawLines(t *CSVTable, p *plot.Plot, l *legend) error {
	var layers lineLayers
	xOf := func(row Row) (float64, error) { return t.parseQuantity(row, f.X.Column, f.X.Unit) }
	for i := range f.Series {
		s := &f.Series[i]
		all, err := s.readPoints(t, xOf, f.X.Unsorted)
		if err != nil {
			return err
		}
		for _, d := range all { // a gap at either end is visible only if the axis includes it
			p.X.Min, p.X.Max = min(p.X.Min, d.x), max(p.X.Max, d.x)
		}
		var icons []plot.Thumbnailer
		for _, run := range all.splitAtGaps() {
			if icons, err = layers.add(s, run, styleOf(s, i)); err != nil {
				return err
			}
		}
		l.add(s.Label, icons...)
	}
	p.Add(slices.Concat(layers.bands, layers.strokes, layers.spreads, layers.markers)...)
	return nil
}

// add adds consecutive points of a series, and returns its icons for the legend.
func (l *lineLayers) add(s *Series, run points, look seriesStyle) (icons []plot.Thumbnailer, err error) {
	if s.Spread == Band {
		band, err := newErrorBand(run, look)
		if err != nil {
			return nil, err
		}
		l.bands, icons = append(l.bands, band), append(icons, band)
	} else if s.Low != "" {
		bars, err := newErrorBars(run, look.lineStyle())
		if err != nil {
			return nil, err
		}
		l.spreads = append(l.spreads, bars)
	}
	line, scatter, err := plotter.NewLinePoints(run)
	if err != nil {
		return nil, err
	}
	line.LineStyle, scatter.GlyphStyle = look.lineStyle(), look.glyphStyle()
	if s.Style == Dashed {
		line.Dashes = []vg.Length{vg.Points(5), vg.Points(3)}
	}
	if s.Style == Steps {
		line.StepStyle = plotter.PreStep
	}
	if s.Style != Points {
		l.strokes, icons = append(l.strokes, line), append(icons, line)
	}
	if s.Style != Line && s.Style != Dashed && s.Style != Steps {
		l.markers, icons = append(l.markers, scatter), append(icons, scatter)
	} else if len(run) == 1 { // a line of one point is invisible
		l.markers = append(l.markers, scatter)
	}
	return icons, nil
}

func newErrorBars(all points, style draw.LineStyle) (*plotter.YErrorBars, error) {
	bars, err := plotter.NewYErrorBars(all)
	if err != nil {
		return nil, err
	}
	style.Width = vg.Points(lineWidth / 2)
	bars.LineStyle, bars.CapWidth = style, vg.Points(capWidth)
	return bars, nil
}

// newErrorBand returns the polygon between the low and high values of a series.
func newErrorBand(all points, look seriesStyle) (*plotter.Polygon, error) {
	var edge plotter.XYs
	for _, d := range all {
		edge = append(edge, plotter.XY{X: d.x, Y: d.high})
	}
	for _, d := range slices.Backward(all) {
		edge = append(edge, plotter.XY{X: d.x, Y: d.low})
	}
	band, err := plotter.NewPolygon(edge)
	if err != nil {
		return nil, err
	}
	band.Color = look.bandColor()
	band.LineStyle.Width = 0
	return band, nil
}

// barFraction is the fraction of a category's width that its bars occupy.
const barFraction = 0.8

// drawBars draws a bar chart.
func (f *Figure) drawBars(t *CSVTable, p *plot.Plot, l *legend) error {
	categories := slices.Clone(f.X.Only)
	xOf := func(row Row) (float64, error) {
		text, err := t.expandTemplate(f.X.Category, row)
		if err != nil {
			return 0, err
		}
		i := slices.Index(categories, text)
		if i < 0 && f.X.Only != nil {
			return 0, errNotShown
		}
		if i < 0 {
			i = len(categories)
			categories = append(categories, text)
		}
		return float64(i), nil
	}
	width := barFraction / float64(len(f.Series))
	for i := range f.Series {
		s := &f.Series[i]
		all, err := s.readPoints(t, xOf, false)
		if err != nil {
			return err
		}
		all = slices.Concat(all.splitAtGaps()...)
		look := styleOf(s, i)
		for k := range all {
			all[k].x += (float64(i)+0.5)*width - barFraction/2
			bar, err := newBar(all[k], width, look)
			if err != nil {
				return err
			}
			p.Add(bar)
			if k == 0 {
				l.add(s.Label, bar)
			}
		}
		if s.Low != "" {
			bars, err := newErrorBars(all, draw.LineStyle{Color: textColor})
			if err != nil {
				return err
			}
			p.Add(bars)
		}
	}
	p.NominalX(categories...)
	p.X.Min, p.X.Max = -0.5, float64(len(categories))-0.5
	return nil
}

func newBar(d point, width float64, look seriesStyle) (*plotter.Polygon, error) {
	left, right := d.x-width/2, d.x+width/2
	bar, err := plotter.NewPolygon(plotter.XYs{{X: left}, {X: left, Y: d.y}, {X: right, Y: d.y}, {X: right}})
	if err != nil {
		return nil, err
	}
	bar.Color = look.color
	bar.LineStyle.Width = 0
	return bar, nil
}

// newGrid returns a grid with only horizontal lines.
func newGrid() *plotter.Grid {
	g := plotter.NewGrid()
	g.Horizontal = draw.LineStyle{Color: gridColor, Width: vg.Points(0.6)}
	g.Vertical.Color = nil
	return g
}

// markPlotter is a plot.Plotter that shades intervals of the x axis.
type markPlotter []Mark

// Plot draws each mark with its label on a line of its own. A mark is at least one point wide, so that an instant is
// visible too.
func (marks markPlotter) Plot(c draw.Canvas, p *plot.Plot) {
	toX, _ := p.Transforms(&c)
	for i, m := range marks {
		left, right := toX(max(m.From, p.X.Min)), toX(min(m.To, p.X.Max))
		if right < left {
			continue // outside the axis
		}
		right = max(right, left+1)
		c.FillPolygon(markColor, []vg.Point{
			{X: left, Y: c.Min.Y}, {X: left, Y: c.Max.Y}, {X: right, Y: c.Max.Y}, {X: right, Y: c.Min.Y},
		})

		style := p.X.Tick.Label
		style.XAlign, style.YAlign = draw.XLeft, draw.YTop
		x := min(left+3, c.Max.X-style.Width(m.Label))
		c.FillText(style, vg.Point{X: x, Y: c.Max.Y - vg.Length(i)*textSize}, m.Label)
	}
}
