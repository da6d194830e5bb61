package study

import (
	"math"
	"os"
	"slices"
	"strconv"

	"granary/plots"
)

// Row is a line of a result file, by column name. A value that is missing is the empty string.
type Row map[string]string

// Number returns the value of a numeric column, or NaN if it is missing.
func (r Row) Number(column string) float64 {
	value, err := strconv.ParseFloat(r[column], 64)
	if err != nil {
		return math.NaN()
	}
	return value
}

// Table holds the lines of a result file, such as summary.csv. docs/reference/studies.md describes the columns.
type Table []Row

// ReadTable reads a result file.
func ReadTable(path string) (Table, error) {
	file, err := plots.ReadCSV(path)
	if err != nil {
		return nil, err
	}
	lines := [][]string{file.Columns}
	for _, row := range file.Rows {
		lines = append(lines, row.Texts)
	}
	return newTable(lines), nil
}

// newTable returns the table whose columns are named by the first line.
func newTable(lines [][]string) (t Table) {
	for _, line := range lines[1:] {
		row := Row{}
		for i, column := range lines[0] {
			row[column] = line[i]
		}
		t = append(t, row)
	}
	return t
}

// Where returns the rows that have all the values of want.
func (t Table) Where(want Row) Table {
	return slices.DeleteFunc(slices.Clone(t), func(row Row) bool {
		for column, value := range want {
			if row[column] != value {
				return true
			}
		}
		return false
	})
}

// Numbers returns the values of a numeric column, without those that are missing.
func (t Table) Numbers(column string) (values []float64) {
	for _, row := range t {
		if value := row.Number(column); !math.IsNaN(value) {
			values = append(values, value)
		}
	}
	return values
}

// Sum returns the total of a numeric column.
func (t Table) Sum(column string) (sum float64) {
	for _, value := range t.Numbers(column) {
		sum += value
	}
	return sum
}

func writeCSV(path string, lines [][]string) error {
	return os.WriteFile(path, plots.FormatCSV(lines), 0o666)
}
