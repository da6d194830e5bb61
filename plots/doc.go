// Package plots renders SVG and PDF figures from CSV files. It imports no other package of the project. A figure
// depends only on its CSV file and a description next to it, so it can be redrawn without rerunning the
// experiment.
//
// Each experiment's directory has a file figures.toml with one table per figure:
//
//	[[figure]]
//	file = "latency.svg"              # output file, in the same directory; or NAME.pdf
//	data = "data.csv"                 # input file, in the same directory
//	kind = "lines"                    # or "bars"
//	title = "Latency by distance"     # optional
//	x = { column = "km", label = "distance", unit = "km" }
//	y = { label = "latency", unit = "ms" }
//
//	[[figure.series]]
//	label = "reads"                   # legend entry; optional
//	where = { operation = "read" }    # selects the rows with these column values
//	y = "mean"                        # the column to plot
//	low = "min"                       # optional columns with the ends of the error bars
//	high = "max"
//
// A line chart needs a numeric x column, without duplicates within a series. With x.unsorted = true, it connects
// the rows in their own order instead. A bar chart needs categories:
// x = { category = "{zone}, {disk}" } creates one category per distinct expansion, in order of
// appearance, and the series' bars are grouped side by side in each. Adding only = ["north", "south"]
// restricts the chart to the listed categories, in that order.
//
// A figure also accepts height and width, in points, and an axis accepts min and max. A line series accepts
// style ("both", "points", "line", "dashed" or "steps") and spread ("bars" or "band"). Any series accepts color
// (1 to 8, by default its position in the list) and optional = true, which leaves a gap where y is empty, and
// omits the series if no row remains. Unknown settings are errors. A label may contain {column} placeholders,
// which the series' first row fills; {{ is a brace.
//
// In a line chart, an axis accepts log = true for a logarithmic scale, and the values of the x column may end in
// the unit of the axis, as in "0.5%". Such a chart can also shade intervals of x:
//
//	[[figure.mark]]
//	from = 10
//	to = 20
//	label = "zone a is down"
//
// The colors are from Okabe and Ito's palette, which color-blind readers can distinguish. Each series also
// has its own marker. Two series of one color are an error, except for lines without a label.
//
// Determinism: the same input files produce the same SVG bytes, which depend on neither the clock nor map
// iteration order. A PDF file records its time of creation.
//
// Errors: every data error includes the file name and line number.
//
// This package is not public API, and may change at any time.
package plots
