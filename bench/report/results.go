package report

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// System names a store that is measured.
type System string

// The systems that benchmarks compare.
const (
	Current System = "granary"
	Before  System = "before" // an earlier build of granary
	Garage  System = "Garage"
	MinIO   System = "MinIO"

	// MinIOWithTLS is the binary of MinIO in another configuration. Only comparisons of CPU time include it, because
	// granary's nodes always talk to each other over TLS.
	MinIOWithTLS System = "MinIO with TLS"
)

// AllSystems lists the systems that have a binary of their own, in the order of their columns.
var AllSystems = []System{Current, Before, Garage, MinIO}

// Trial identifies the run of one scenario on one system, and records its results.
type Trial struct {
	Results  *Results
	Scenario string // empty, like System, for notes about a whole run
	System   System
	// Size is the parameter against which the values are plotted, such as the number of objects, or 0. Tables and
	// targets use the values at the last size.
	Size int
}

// Row is a line of a data file: a measurement of a trial, or a note about it.
type Row struct {
	Trial
	Measurement      string  // includes the unit; empty for a note
	Median, Min, Max float64 // of the repetitions
	Note             string

	repetitions []float64 // not saved
}

// Results holds the measurements of a benchmark. Its zero value is empty. Trials may record concurrently, but must
// have ended before it is read.
type Results struct {
	Rows []Row // in the order in which they were first recorded
	// SizeName, if not empty, adds a row of this name with Trial.Size to the tables.
	SizeName string

	mu sync.Mutex
}

// Logf prints a line of progress.
func (t Trial) Logf(format string, args ...any) {
	text := fmt.Sprintf("%s, %s: %s", t.Scenario, t.System, fmt.Sprintf(format, args...))
	fmt.Println(time.Now().Format(time.TimeOnly), strings.TrimPrefix(text, ", : "))
}

// Record prints and adds one value.
func (t Trial) Record(measurement string, value float64) { t.RecordAll(Values{measurement: value}) }

// Values holds one value for each of several measurements.
type Values map[string]float64

// RecordAll prints and adds values.
func (t Trial) RecordAll(values Values) {
	var fields []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		t.Add(name, values[name])
		fields = append(fields, name+": "+FormatNumber(values[name]))
	}
	t.Logf("%s", strings.Join(fields, "; "))
}

// Add adds a value. If the trial already has the measurement at this size, it counts as a repetition.
func (t Trial) Add(measurement string, value float64) {
	r := t.Results
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.Rows, func(row Row) bool { return row.Trial == t && row.Measurement == measurement })
	if i < 0 {
		i, r.Rows = len(r.Rows), append(r.Rows, Row{Trial: t, Measurement: measurement})
	}
	row := &r.Rows[i]
	row.repetitions = append(row.repetitions, value)
	row.Median = Median(row.repetitions)
	row.Min = slices.Min(row.repetitions)
	row.Max = slices.Max(row.repetitions)
}

// Notef prints and adds a remark that a reader needs in order to interpret the values.
func (t Trial) Notef(format string, args ...any) {
	t.Logf(format, args...)
	t.Results.mu.Lock()
	defer t.Results.mu.Unlock()
	t.Results.Rows = append(t.Results.Rows, Row{Trial: t, Note: fmt.Sprintf(format, args...)})
}

// DiscardEarlier removes the rows of earlier trials of the same scenario and system.
func (t Trial) DiscardEarlier() {
	r := t.Results
	r.mu.Lock()
	defer r.mu.Unlock()
	isEarlier := func(row Row) bool { return row.Scenario == t.Scenario && row.System == t.System }
	r.Rows = slices.DeleteFunc(r.Rows, isEarlier)
}

// Median returns the upper median of at least one value.
func Median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// Find returns the last row of a measurement.
func (r *Results) Find(scenario string, system System, measurement string) (Row, bool) {
	for _, row := range slices.Backward(r.Rows) {
		if row.Scenario == scenario && row.System == system && row.Measurement == measurement {
			return row, true
		}
	}
	return Row{}, false
}

var columns = []string{"scenario", "system", "size", "measurement", "median", "min", "max", "note"}

// Save atomically writes the results to a CSV file, and creates its directory. Trials may still be recording.
func (r *Results) Save(path string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var lines [][]string
	for _, row := range r.Rows {
		format := func(x float64) string { return strconv.FormatFloat(x, 'g', 7, 64) }
		lines = append(lines, []string{row.Scenario, string(row.System), strconv.Itoa(row.Size), row.Measurement,
			format(row.Median), format(row.Min), format(row.Max), row.Note})
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), WriteCSV(path+".tmp", columns, lines)); err != nil {
		return err
	}
	return os.Rename(path+".tmp", path)
}

// Load reads a file that Save has written. A missing file has no results.
func Load(path string) (*Results, error) {
	r := &Results{}
	raw, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return r, nil
	}
	lines, parseErr := csv.NewReader(bytes.NewReader(raw)).ReadAll()
	if err != nil || len(lines) == 0 || !slices.Equal(lines[0], columns) {
		return nil, errors.Join(fmt.Errorf("%s: want a table with the columns %v", path, columns), err, parseErr)
	}
	for _, l := range lines[1:] {
		row := Row{Trial: Trial{Results: r, Scenario: l[0], System: System(l[1])}, Measurement: l[3], Note: l[7]}
		numbers := l[2] + " " + strings.Join(l[4:7], " ")
		if _, err := fmt.Sscanln(numbers, &row.Size, &row.Median, &row.Min, &row.Max); err != nil {
			return nil, fmt.Errorf("%s: %q: %w", path, l, err)
		}
		r.Rows = append(r.Rows, row)
	}
	return r, nil
}
