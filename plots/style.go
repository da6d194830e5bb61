package plots

import (
	"image/color"
	"math"
	"slices"
	"strconv"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// Sizes, in points.
const (
	widthDefault  = 560
	heightDefault = 330
	sideMin       = 100
	sideMax       = 5000
	margin        = 10
	titleSize     = 14
	textSize      = 12
	lineWidth     = 1.6
	markRadius    = 3.2
	capWidth      = 6
)

// Colors is the number of series with a label that a figure can distinguish.
const Colors = 8

// seriesMax is the maximum number of series in a figure.
const seriesMax = 14

// palette is Okabe and Ito's palette with gray in place of its yellow, which is hard to see on white.
//
// Source: M. Okabe, K. Ito, "Color Universal Design", 2008.
var palette = [Colors]color.RGBA{
	{R: 0x00, G: 0x72, B: 0xb2, A: 0xff}, // blue
	{R: 0xd5, G: 0x5e, B: 0x00, A: 0xff}, // vermilion
	{R: 0x00, G: 0x9e, B: 0x73, A: 0xff}, // green
	{R: 0xcc, G: 0x79, B: 0xa7, A: 0xff}, // purple
	{R: 0xe6, G: 0x9f, B: 0x00, A: 0xff}, // orange
	{R: 0x56, G: 0xb4, B: 0xe9, A: 0xff}, // sky
	{R: 0x00, G: 0x00, B: 0x00, A: 0xff}, // black
	{R: 0x99, G: 0x99, B: 0x99, A: 0xff}, // gray
}

// marks holds the marker shape for each palette color.
var marks = []draw.GlyphDrawer{
	draw.CircleGlyph{}, draw.BoxGlyph{}, draw.PyramidGlyph{}, draw.RingGlyph{}, draw.TriangleGlyph{},
	draw.SquareGlyph{}, draw.CrossGlyph{}, draw.PlusGlyph{},
}

var (
	textColor = color.RGBA{R: 0x22, G: 0x22, B: 0x22, A: 0xff}
	gridColor = color.RGBA{R: 0xdd, G: 0xdd, B: 0xdd, A: 0xff}
	markColor = color.NRGBA{A: 0x14} // translucent, so that overlapping marks are darker
)

// seriesStyle is the color and marker of a series.
type seriesStyle struct {
	color color.RGBA
	mark  draw.GlyphDrawer
}

// styleOf returns the style of the series at index i.
func styleOf(s *Series, i int) seriesStyle {
	i = s.colorAt(i) - 1
	return seriesStyle{palette[i], marks[i]}
}

func (s seriesStyle) lineStyle() draw.LineStyle {
	return draw.LineStyle{Color: s.color, Width: vg.Points(lineWidth)}
}

func (s seriesStyle) glyphStyle() draw.GlyphStyle {
	return draw.GlyphStyle{Color: s.color, Radius: vg.Points(markRadius), Shape: s.mark}
}

// bandColor returns a translucent version of the series' color.
func (s seriesStyle) bandColor() color.Color {
	c := s.color
	return color.NRGBA{R: c.R, G: c.G, B: c.B, A: 0x40}
}

// sansFont returns the font for all text. Its metrics are embedded, and a viewer that lacks the font falls
// back to a metric-compatible one.
func sansFont(size vg.Length) font.Font {
	return font.Font{Typeface: "Liberation", Variant: "Sans", Size: size}
}

// fontFallbacks adds fallback fonts to the font-family declarations in an SVG.
var fontFallbacks = strings.NewReplacer("font-family:Liberation Sans;",
	"font-family:Liberation Sans,Arimo,Arial,Helvetica,sans-serif;")

// newPlot returns an empty plot in the style of all figures.
func newPlot(f *Figure) *plot.Plot {
	p := plot.New()
	p.Title.Text = f.Title
	p.Title.Padding = vg.Points(8)
	p.Title.TextStyle.Font = sansFont(titleSize)
	p.Title.TextStyle.Color = textColor
	p.X.Label.Text, p.Y.Label.Text = f.X.labelWithUnit(), f.Y.labelWithUnit()
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Color, axis.Tick.Color = textColor, textColor
		axis.Label.TextStyle.Font, axis.Label.TextStyle.Color = sansFont(textSize), textColor
		axis.Label.Padding = vg.Points(4)
		axis.Tick.Label.Font, axis.Tick.Label.Color = sansFont(textSize-1), textColor
		axis.Tick.Length = vg.Points(5)
		axis.Tick.Marker = roundTicker{}
	}
	return p
}

// labelWithUnit returns the axis label, followed by the unit in parentheses.
func (a Axis) labelWithUnit() string {
	if a.Unit == "" {
		return a.Label
	}
	return a.Label + " (" + a.Unit + ")"
}

// roundTicker is a plot.Ticker that labels up to ticksMax multiples of 1, 2 or 5 times a power of ten.
type roundTicker struct{}

const ticksMax = 7

// Ticks returns labeled tick marks at the multiples of a round step between low and high.
func (roundTicker) Ticks(low, high float64) []plot.Tick {
	var all []plot.Tick
	step := tickStep(low, high)
	for i := math.Ceil(low/step - tickEpsilon); i <= high/step+tickEpsilon; i++ {
		all = append(all, plot.Tick{Value: i * step, Label: formatWithCommas(i * step)})
	}
	return all
}

// useLogScale makes an axis logarithmic, and extends its range to powers of ten.
func useLogScale(axis *plot.Axis) {
	low := math.Floor(math.Log10(axis.Min) + tickEpsilon)
	high := max(math.Ceil(math.Log10(axis.Max)-tickEpsilon), low+1)
	axis.Min, axis.Max = math.Pow(10, low), math.Pow(10, high)
	axis.Scale, axis.Tick.Marker = plot.LogScale{}, logTicker{}
}

// logTicker is a plot.Ticker that labels the powers of ten, and marks their multiples.
type logTicker struct{}

// Ticks returns the tick marks between low and high, which must be positive.
func (logTicker) Ticks(low, high float64) []plot.Tick {
	var all []plot.Tick
	for exponent := math.Floor(math.Log10(low)); exponent <= math.Log10(high)+tickEpsilon; exponent++ {
		power := math.Pow(10, exponent)
		all = append(all, plot.Tick{Value: power, Label: formatWithCommas(power)})
		for factor := 2.0; factor < 10; factor++ {
			all = append(all, plot.Tick{Value: factor * power})
		}
	}
	return slices.DeleteFunc(all, func(t plot.Tick) bool { return t.Value < low || t.Value > high })
}

// tickEpsilon is the rounding error tolerated when testing for a multiple of the tick step.
const tickEpsilon = 1e-9

// tickStep returns the distance between the ticks of an axis.
func tickStep(low, high float64) float64 {
	if high <= low {
		return 1
	}
	step := math.Pow(10, math.Floor(math.Log10((high-low)/ticksMax)))
	for _, factor := range []float64{1, 2, 5} {
		if (high-low)/(step*factor) <= ticksMax-1 {
			return step * factor
		}
	}
	if (high-low)/(step*10) > ticksMax-2*tickEpsilon { // seven steps, up to rounding error
		return step * 20
	}
	return step * 10
}

// roundUpToTick rounds high up to a multiple of the axis's tick step.
func roundUpToTick(low, high float64) float64 {
	step := tickStep(low, high)
	return math.Ceil(high/step-tickEpsilon) * step
}

// formatWithCommas formats v with at most 9 significant digits and with commas as thousands separators.
func formatWithCommas(v float64) string {
	if v != 0 && (math.Abs(v) >= 1e15 || math.Abs(v) < 1e-6) {
		return strconv.FormatFloat(v, 'g', 6, 64)
	}
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(v, 'g', 9, 64), 64)
	whole, part, fraction := strings.Cut(strconv.FormatFloat(math.Abs(rounded), 'f', -1, 64), ".")
	for i := len(whole) - 3; i > 0; i -= 3 {
		whole = whole[:i] + "," + whole[i:]
	}
	if fraction {
		whole += "." + part
	}
	if rounded < 0 {
		whole = "-" + whole
	}
	return whole
}
