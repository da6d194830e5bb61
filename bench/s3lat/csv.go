package s3lat

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"granary/bench/report"
)

var columns = []string{"world", "system", "topology", "operation", "size_bytes", "idle_s", "count",
	"mean_ms", "min_ms", "max_ms", "p50_ms", "p99_ms", "rtts", "bound_ms", "over_bound", "version"}

// ErrCSV is wrapped by every error caused by a malformed results file.
var ErrCSV = errors.New("malformed latency file")

// WriteCSV writes rows with their header, in the order given.
func WriteCSV(w io.Writer, rows []Row) error {
	out := csv.NewWriter(w)
	out.Write(columns)
	for _, r := range rows {
		over := ""
		if r.Bound > 0 {
			over = fmt.Sprintf("%.3f", r.RatioToBound())
		}
		idle := strconv.FormatFloat(r.Idle.Seconds(), 'f', -1, 64)
		out.Write([]string{r.Source, r.System, r.Topology, string(r.Operation), fmt.Sprint(r.Size), idle,
			fmt.Sprint(r.Count), formatMillis(r.Mean), formatMillis(r.Min), formatMillis(r.Max),
			formatMillis(r.P50), formatMillis(r.P99),
			fmt.Sprintf("%.3f", r.RoundTrips()), formatMillis(r.Bound), over, r.Version})
	}
	out.Flush()
	return out.Error()
}

func formatMillis(d time.Duration) string {
	return fmt.Sprintf("%.3f", float64(d)/float64(time.Millisecond))
}

// ReadCSV parses the output of WriteCSV. Times have microsecond precision.
//
// Errors: ErrCSV, with the line number; the errors of r.
func ReadCSV(r io.Reader) ([]Row, error) {
	in := csv.NewReader(r)
	head, err := in.Read()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCSV, err)
	}
	if !slices.Equal(head, columns) {
		return nil, fmt.Errorf("%w: its columns are %s, want %s", ErrCSV, strings.Join(head, ","),
			strings.Join(columns, ","))
	}
	var rows []Row
	for {
		texts, err := in.Read()
		if err == io.EOF {
			return rows, nil
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrCSV, err)
		}
		row, err := parseRow(texts)
		if err != nil {
			line, _ := in.FieldPos(0)
			return nil, fmt.Errorf("%w: line %d: %w", ErrCSV, line, err)
		}
		rows = append(rows, row)
	}
}

func parseRow(texts []string) (Row, error) {
	var errs []error
	number := func(column int) float64 {
		v, err := strconv.ParseFloat(texts[column], 64)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", columns[column], err))
		}
		return v
	}
	span := func(column int) time.Duration {
		return time.Duration(number(column) * float64(time.Millisecond)).Round(time.Microsecond)
	}
	r := Row{
		RowKey: RowKey{
			Source:    texts[0],
			System:    texts[1],
			Topology:  texts[2],
			Operation: Operation(texts[3]),
			Size:      int64(number(4)),
			Idle:      time.Duration(number(5) * float64(time.Second)),
		},
		Count:   int(number(6)),
		Mean:    span(7),
		Min:     span(8),
		Max:     span(9),
		P50:     span(10),
		P99:     span(11),
		Bound:   span(13),
		Version: texts[15],
	}
	if !slices.Contains(Operations, r.Operation) {
		errs = append(errs, fmt.Errorf("operation %q: there are %q", r.Operation, Operations))
	}
	if rounds := number(12); rounds > 0 {
		r.RTT = time.Duration(float64(r.Mean) / rounds).Round(time.Microsecond)
	}
	return r, errors.Join(errs...)
}

// UpdateCSV merges rows into a file, creating it if necessary. If drop is not nil, the existing rows that it
// selects are removed first.
//
// Errors: ErrCSV; file system errors.
func UpdateCSV(name string, fresh []Row, drop func(RowKey) bool) error {
	var old []Row
	f, err := os.Open(name)
	if err == nil {
		old, err = ReadCSV(f)
		f.Close()
	} else if errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if drop != nil {
		old = slices.DeleteFunc(old, func(r Row) bool { return drop(r.RowKey) })
	}
	var text strings.Builder
	if err := WriteCSV(&text, MergeRows(old, fresh)); err != nil {
		return err
	}
	return os.WriteFile(name, []byte(text.String()), 0o644)
}

// FormatTable returns rows as an aligned table.
func FormatTable(rows []Row) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "world\tsystem\toperation\tsize\tidle\tcount\tmean\tmin\tmax\tp50\tp99\trounds\tbound\t"+
		"mean/bound\t")
	for _, r := range rows {
		over := "-"
		if r.Bound > 0 {
			over = fmt.Sprintf("%.3f", r.RatioToBound())
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%v\t%d\t%.1f\t%.1f\t%.1f\t%.1f\t%.1f\t%.2f\t%.1f\t%s\t\n",
			r.Source, r.System, r.Operation, FormatSize(r.Size), r.Idle, r.Count, report.Millis(r.Mean),
			report.Millis(r.Min), report.Millis(r.Max), report.Millis(r.P50), report.Millis(r.P99), r.RoundTrips(),
			report.Millis(r.Bound), over)
	}
	w.Flush()
	return text.String()
}

// FormatSize formats an object size in the largest unit that divides it.
func FormatSize(n int64) string {
	switch {
	case n == 0:
		return "-"
	case n%(1<<20) == 0:
		return fmt.Sprintf("%d MiB", n>>20)
	case n%(1<<10) == 0:
		return fmt.Sprintf("%d KiB", n>>10)
	}
	return fmt.Sprintf("%d B", n)
}
