//go:build linux

package scale

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	"granary/bench/report"
)

// row is one line of a scenario's data file.
type row struct {
	system      system
	objects     int
	measurement string
	value       string // a number, unless measurement is noteRow
}

// noteRow is the measurement of the rows that describe the circumstances of a trial.
const noteRow = "note"

var columns = []string{"system", "objects", "measurement", "value"}

// number returns the value of a row that is not a note.
func (r row) number() float64 {
	x, _ := strconv.ParseFloat(r.value, 64) // checked by readRows
	return x
}

// resultsDir is the directory with the data files and the results page.
type resultsDir struct {
	path string
	mu   sync.Mutex // serializes replaceRows
}

func (d *resultsDir) dataFile(scenario string) string { return filepath.Join(d.path, scenario+".csv") }

// readRows returns the saved rows of a scenario, or none if it has never run.
func (d *resultsDir) readRows(scenario string) (rows []row, err error) {
	file := d.dataFile(scenario)
	raw, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	records, err := csv.NewReader(bytes.NewReader(raw)).ReadAll()
	if err != nil || len(records) == 0 || !slices.Equal(records[0], columns) {
		return nil, errors.Join(fmt.Errorf("%s: want a table with the columns %v", file, columns), err)
	}
	for _, record := range records[1:] {
		r := row{system: system(record[0]), measurement: record[2], value: record[3]}
		if r.objects, err = strconv.Atoi(record[1]); err == nil && r.measurement != noteRow {
			_, err = strconv.ParseFloat(r.value, 64)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		rows = append(rows, r)
	}
	return rows, nil
}

// replaceRows atomically replaces the rows of one system in a scenario's data file.
func (d *resultsDir) replaceRows(scenario string, sys system, rows []row) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	saved, err := d.readRows(scenario)
	if err != nil {
		return err
	}
	var records [][]string
	for _, r := range append(slices.DeleteFunc(saved, func(r row) bool { return r.system == sys }), rows...) {
		records = append(records, []string{string(r.system), strconv.Itoa(r.objects), r.measurement, r.value})
	}
	file := d.dataFile(scenario)
	if err := report.WriteCSV(file+".tmp", columns, records); err != nil {
		return err
	}
	return os.Rename(file+".tmp", file)
}

// selectRows returns the rows of one measurement of a system, in the order in which they were recorded.
func selectRows(rows []row, sys system, measurement string) []row {
	isOther := func(r row) bool { return r.system != sys || r.measurement != measurement }
	return slices.DeleteFunc(slices.Clone(rows), isOther)
}

// The verdicts on a target.
const (
	verdictMet     = "met"
	verdictMissed  = "**missed**"
	verdictUnknown = "not measured"
)

// evaluate returns the formatted value or ratio that the target bounds, and the verdict.
func (t target) evaluate(rows []row) (result, verdict string) {
	own := selectRows(rows, current, t.measurement)
	if len(own) == 0 {
		return "", verdictUnknown
	}
	last := own[len(own)-1]
	value, remark := last.number(), ""
	if t.relativeTo != "" {
		others := selectRows(rows, t.relativeTo, t.measurement)
		if len(others) == 0 {
			return "", verdictUnknown
		}
		other := others[len(others)-1]
		value /= other.number()
		if other.objects != last.objects {
			remark = fmt.Sprintf(" (%d objects against %d)", last.objects, other.objects)
		}
	}
	verdict = verdictMissed
	if t.relation == atLeast && value >= t.bound || t.relation == atMost && value <= t.bound {
		verdict = verdictMet
	}
	return report.FormatNumber(value) + remark, verdict
}
