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
	line            int // line number in the data file
}

// points holds the values of a series. It implements plotter.XYer and plotter.YErrorer.
type points []point

// Len returns the number of points in the series.
func (p points) Len() int { return len(p) }

// XY returns the coordinates of point i.
func (p points) XY(i int) (x, y float64) { return p[i].x, p[i].y }

// YError returns how far the error bar of point i extends below and above its value.
func (p points) YError(i int) (low, high float64) { return p[i].y - p[i].low, p[i].high - p[i].y }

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

// readPoints reads the series' points from t, sorted by x. xOf returns the x coordinate of a row.
func (s *Series) readPoints(t *CSVTable, xOf func(Row) (float64, error)) (points, error) {
	rows, err := s.selectRows(t)
	if err != nil {
		return nil, err
	}
	var all points
	for _, row := range rows {
		d := point{line: row.Line}
		if d.x, err = xOf(row); errors.Is(err, errNotShown) {
			continue
		} else if err != nil {
			return nil, err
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

// drawLines draws a line chart.
func (f *Figure) drawLines(t *CSVTable, p *plot.Plot, l *legend) error {
	var strokes, spreads, markers []plot.Plotter // drawn above all bands, in this order
	xOf := func(row Row) (float64, error) { return t.parseQuantity(row, f.X.Column, f.X.Unit) }
	for i := range f.Series {
		s := &f.Series[i]
		all, err := s.readPoints(t, xOf)
		if err != nil {
			return err
		}
		look := styleOf(s, i)
		var icons []plot.Thumbnailer
		if s.Spread == Band {
			band, err := newErrorBand(all, look)
			if err != nil {
				return err
			}
			p.Add(band)
			icons = append(icons, band)
		} else if s.Low != "" {
			bars, err := newErrorBars(all, look.lineStyle())
			if err != nil {
				return err
			}
			spreads = append(spreads, bars)
		}
		line, scatter, err := plotter.NewLinePoints(all)
		if err != nil {
			return err
		}
		line.LineStyle, scatter.GlyphStyle = look.lineStyle(), look.glyphStyle()
		if s.Style == Dashed {
			line.Dashes = []vg.Length{vg.Points(5), vg.Points(3)}
		}
		if s.Style == Steps {
			line.StepStyle = plotter.PreStep
		}
		if s.Style != Points {
			strokes, icons = append(strokes, line), append(icons, line)
		}
		if s.Style != Line && s.Style != Dashed && s.Style != Steps {
			markers, icons = append(markers, scatter), append(icons, scatter)
		}
		l.add(s.Label, icons...)
	}
	p.Add(strokes...)
	p.Add(spreads...)
	p.Add(markers...)
	return nil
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
		all, err := s.readPoints(t, xOf)
		if err != nil {
			return err
		}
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
