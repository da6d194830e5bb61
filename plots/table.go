package plots

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"granary/prod/textfile"
)

// ErrData is wrapped by all errors about an invalid data file, or a description that does not match its data.
var ErrData = errors.New("bad data")

// CSVTable is a parsed CSV file with a header line.
type CSVTable struct {
	Name    string
	Columns []string
	Rows    []Row
}

// Row is one record of a CSVTable.
type Row struct {
	Line  int // 1-based line number in the file
	Texts []string
}

// ReadCSV reads a CSV data file. Errors: ErrData, or a file system error.
func ReadCSV(name string) (*CSVTable, error) {
	text, err := textfile.ReadList(name)
	if err != nil {
		return nil, err
	}
	r := csv.NewReader(bytes.NewReader(text))
	all, lines := [][]string(nil), []int(nil)
	for {
		record, err := r.Read()
		if record == nil && err != nil {
			if fault := (*csv.ParseError)(nil); errors.As(err, &fault) {
				return nil, fmt.Errorf("%s:%d: %w: %w", name, fault.Line, ErrData, fault.Err)
			}
			break
		}
		line, _ := r.FieldPos(0)
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w: %d fields, the first line has %d", name, line, ErrData,
				len(record), len(all[0]))
		}
		all, lines = append(all, record), append(lines, line)
	}
	if len(all) < 2 {
		return nil, fmt.Errorf("%s: %w: want a line of column names and at least one more", name, ErrData)
	}
	t := &CSVTable{Name: name, Columns: all[0]}
	for i, column := range t.Columns {
		if column == "" || slices.Contains(t.Columns[:i], column) {
			return nil, fmt.Errorf("%s:%d: %w: column %d is named %q, want a name of its own", name, lines[0],
				ErrData, i+1, column)
		}
	}
	for i, texts := range all[1:] {
		for k, text := range texts {
			if looksLikeFormula(text) {
				texts[k] = strings.TrimPrefix(text, "'")
			}
		}
		t.Rows = append(t.Rows, Row{Line: lines[i+1], Texts: texts})
	}
	return t, nil
}

// FormatCSV returns the text of a data file. A cell that a spreadsheet would evaluate gets an apostrophe in front,
// which ReadCSV removes.
func FormatCSV(lines [][]string) []byte {
	var text bytes.Buffer
	w := csv.NewWriter(&text)
	for _, line := range lines {
		line = slices.Clone(line)
		for i, cell := range line {
			if looksLikeFormula(cell) {
				line[i] = "'" + cell
			}
		}
		w.Write(line) // a buffer does not fail
	}
	w.Flush()
	return text.Bytes()
}

// looksLikeFormula ignores leading apostrophes, so that FormatCSV is reversible.
func looksLikeFormula(cell string) bool {
	cell = strings.TrimLeft(cell, "'")
	if cell == "" || !strings.Contains("=+-@\t\r", cell[:1]) {
		return false
	}
	_, err := strconv.ParseFloat(cell, 64)
	return err != nil
}

// columnIndex returns the index of the named column.
func (t *CSVTable) columnIndex(name string) (int, error) {
	if i := slices.Index(t.Columns, name); i >= 0 {
		return i, nil
	}
	return 0, fmt.Errorf("%s: %w: no column %q; there are %s", t.Name, ErrData, name, strings.Join(t.Columns, ", "))
}

// parseNumber parses a row's value in the named column, which must be a finite number.
func (t *CSVTable) parseNumber(row Row, name string) (float64, error) {
	return t.parseQuantity(row, name, "")
}

// isEmpty reports whether the named column exists, and the row has no value in it.
func (t *CSVTable) isEmpty(row Row, name string) bool {
	i := slices.Index(t.Columns, name)
	return i >= 0 && row.Texts[i] == ""
}

// parseQuantity is like parseNumber, but the number may be followed by the unit.
func (t *CSVTable) parseQuantity(row Row, name, unit string) (float64, error) {
	i, err := t.columnIndex(name)
	if err != nil {
		return 0, err
	}
	v, err := strconv.ParseFloat(strings.TrimSuffix(row.Texts[i], unit), 64)
	if err != nil || math.IsInf(v, 0) || math.IsNaN(v) {
		return 0, fmt.Errorf("%s:%d: %w: column %q is %q, want a finite number", t.Name, row.Line, ErrData,
			name, row.Texts[i])
	}
	return v, nil
}

// requireMatchingRows returns the rows that match all column values in where. It fails if there are none.
func (t *CSVTable) requireMatchingRows(where map[string]string) ([]Row, error) {
	rows, err := t.matchingRows(where)
	if err == nil && rows == nil {
		err = fmt.Errorf("%s: %w: no line with %v", t.Name, ErrData, where)
	}
	return rows, err
}

// matchingRows returns the rows that match all column values in where. An empty result is not an error, but
// an unknown column is.
func (t *CSVTable) matchingRows(where map[string]string) ([]Row, error) {
	columns, faults := map[int]string{}, []string(nil)
	for name, text := range where {
		i, err := t.columnIndex(name)
		if err != nil {
			faults = append(faults, err.Error())
		}
		columns[i] = text
	}
	if faults != nil {
		return nil, fmt.Errorf("%w: %s", ErrData, slices.Min(faults))
	}
	var rows []Row
	for _, row := range t.Rows {
		fits := true
		for i, text := range columns {
			fits = fits && row.Texts[i] == text
		}
		if fits {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// expandTemplate replaces each {column} in template with the row's value in that column, and {{ with {.
func (t *CSVTable) expandTemplate(template string, row Row) (string, error) {
	var out strings.Builder
	for {
		before, rest, found := strings.Cut(template, "{")
		out.WriteString(before)
		if !found {
			return out.String(), nil
		}
		if after, isEscaped := strings.CutPrefix(rest, "{"); isEscaped {
			out.WriteString("{")
			template = after
			continue
		}
		name, after, closed := strings.Cut(rest, "}")
		if !closed {
			return "", fmt.Errorf("template %q: %w: a { without its }", template, ErrData)
		}
		i, err := t.columnIndex(name)
		if err != nil {
			return "", err
		}
		out.WriteString(row.Texts[i])
		template = after
	}
}
