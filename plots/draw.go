package plots

import (
	"bytes"
	"cmp"
	"fmt"
	"image/color"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/text/encoding/charmap"
	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgpdf"
	"gonum.org/v1/plot/vg/vgsvg"
)

// DrawAll renders the figures of every SpecFileName file under root, and returns the paths written, in order. It
// stops at the first error, and keeps the figures already written. A root without such a file is an error.
func DrawAll(root string) ([]string, error) {
	var drawn []string
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() != SpecFileName {
			return err
		}
		spec, err := ReadSpec(name)
		if err != nil {
			return err
		}
		for i := range spec.Figures {
			f := &spec.Figures[i]
			svg, err := f.Render(filepath.Dir(name))
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			file := filepath.Join(filepath.Dir(name), f.File)
			if err := os.WriteFile(file, svg, 0o644); err != nil {
				return err
			}
			drawn = append(drawn, file)
		}
		return nil
	})
	if err == nil && len(drawn) == 0 {
		return nil, fmt.Errorf("%s: nothing to draw: %s: %w", root, SpecFileName, fs.ErrNotExist)
	}
	return drawn, err
}

// Render renders the figure from its data file in dir, in the format that f.File names. f must be valid; see
// Spec.ListProblems.
//
// Errors: ErrData, or a file system error.
func (f *Figure) Render(dir string) ([]byte, error) {
	t, err := ReadCSV(filepath.Join(dir, f.Data))
	if err != nil {
		return nil, fmt.Errorf("figure %q: %w", f.File, err)
	}
	if f, err = f.resolveSeries(t); err != nil {
		return nil, fmt.Errorf("figure %q: %w", f.File, err)
	}
	p, legend := newPlot(f), newLegend()
	p.Add(markPlotter(f.Marks), newGrid())
	if f.Kind == Bars {
		err = f.drawBars(t, p, &legend)
	} else {
		err = f.drawLines(t, p, &legend)
	}
	if err != nil {
		return nil, fmt.Errorf("figure %q: %w", f.File, err)
	}
	if err := f.setAxisRanges(p); err != nil {
		return nil, fmt.Errorf("figure %q: %w", f.File, err)
	}
	return f.encode(p, &legend)
}

// resolveSeries returns a copy of the figure without the optional series that have no data. The
// remaining series keep their colors, and their labels are expanded from their first rows.
func (f *Figure) resolveSeries(t *CSVTable) (*Figure, error) {
	result := *f
	result.Series = nil
	for i, s := range f.Series {
		rows, err := s.selectRows(t)
		if err != nil {
			return f, err
		}
		s.Color = s.colorAt(i)
		if len(rows) > 0 {
			if s.Label, err = t.expandTemplate(s.Label, rows[0]); err != nil {
				return f, err
			}
		}
		if len(rows) > 0 || !s.Optional {
			result.Series = append(result.Series, s)
		}
	}
	return &result, nil
}

// setAxisRanges applies the axis ranges from the description. By default, x spans the data, and y runs from 0
// (or the tick below a negative minimum) to the tick above the maximum. A logarithmic axis spans whole powers of ten.
func (f *Figure) setAxisRanges(p *plot.Plot) error {
	if !f.Y.Log {
		p.Y.Min = min(p.Y.Min, 0)
		low, high := p.Y.Min, p.Y.Max
		p.Y.Min, p.Y.Max = -roundUpToTick(-high, -low), roundUpToTick(low, high)
	}
	for _, axis := range []struct {
		name string
		of   *plot.Axis
		spec Axis
	}{{"x", &p.X, f.X.Axis}, {"y", &p.Y, f.Y}} {
		hasNonPositiveData := axis.of.Min <= 0
		if axis.spec.Log {
			useLogScale(axis.of)
		}
		if axis.spec.Min != nil {
			axis.of.Min = *axis.spec.Min
		}
		if axis.spec.Max != nil {
			axis.of.Max = *axis.spec.Max
		}
		if axis.spec.Log && (hasNonPositiveData || axis.of.Min <= 0) {
			return fmt.Errorf("%w: the logarithmic axis %s needs positive values", ErrData, axis.name)
		}
		if axis.of.Min > axis.of.Max {
			return fmt.Errorf("%w: axis %s from %g to %g", ErrData, axis.name, axis.of.Min, axis.of.Max)
		}
	}
	return nil
}

// legend is drawn beside the plot, so that it does not cover any data.
type legend struct {
	plot.Legend
	entries int
}

func newLegend() legend {
	l := legend{Legend: plot.NewLegend()}
	l.TextStyle.Font, l.TextStyle.Color = sansFont(textSize), textColor
	l.Top, l.Left = true, true
	l.Padding = vg.Points(6)
	l.ThumbnailWidth = vg.Points(24)
	return l
}

func (l *legend) add(name string, icons ...plot.Thumbnailer) {
	if name != "" {
		l.Add(name, icons...)
		l.entries++
	}
}

// encode returns the content of the figure's file.
func (f *Figure) encode(p *plot.Plot, l *legend) ([]byte, error) {
	width, height := vg.Points(cmp.Or(f.Width, widthDefault)), vg.Points(cmp.Or(f.Height, heightDefault))
	var b bytes.Buffer
	if filepath.Ext(f.File) == ".pdf" {
		pdf := &pdfCanvas{Canvas: vgpdf.New(width, height)}
		drawWithLegend(draw.New(pdf), p, l)
		if pdf.unencodable != "" {
			return nil, fmt.Errorf("figure %q: %w: a PDF file has only Western European characters, but the text is %q",
				f.File, ErrData, pdf.unencodable)
		}
		_, err := pdf.WriteTo(&b)
		return b.Bytes(), err
	}
	svg := vgsvg.New(width, height)
	drawWithLegend(draw.New(svg), p, l)
	_, err := svg.WriteTo(&b)
	return []byte(fontFallbacks.Replace(b.String())), err
}

// pdfCanvas converts text to the encoding of vgpdf's fonts, which would otherwise show the bytes of UTF-8.
type pdfCanvas struct {
	*vgpdf.Canvas
	unencodable string
}

// SetColor implements vg.Canvas. vgpdf expects components that are not multiplied by their alpha, and would otherwise
// turn translucent colors gray.
func (c *pdfCanvas) SetColor(value color.Color) {
	if value != nil {
		value = color.RGBA(color.NRGBAModel.Convert(value).(color.NRGBA))
	}
	c.Canvas.SetColor(value)
}

// FillString implements vg.Canvas.
func (c *pdfCanvas) FillString(face font.Face, at vg.Point, text string) {
	encoded, err := charmap.Windows1252.NewEncoder().String(text)
	if err != nil {
		c.unencodable = text
	}
	c.Canvas.FillString(face, at, encoded)
}

// drawWithLegend draws the plot, with the legend on its right.
func drawWithLegend(all draw.Canvas, p *plot.Plot, l *legend) {
	all.SetColor(p.BackgroundColor)
	all.Fill(all.Rectangle.Path())
	area := draw.Crop(all, margin, -margin, margin, -margin)
	if l.entries > 0 {
		box := l.Rectangle(area).Size()
		top := p.Title.TextStyle.Height(p.Title.Text) + p.Title.Padding
		l.Draw(draw.Crop(area, area.Size().X-box.X-margin/2, 0, 0, -top))
		area = draw.Crop(area, 0, -box.X-2*margin, 0, 0)
	}
	p.Draw(area)
}
