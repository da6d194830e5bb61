package plots

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// renderLine draws the columns x and y of a data file, without a title.
func renderLine(t *testing.T, file, label, data string) ([]byte, error) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "d.csv"), []byte("x,y\n"+data), 0o600); err != nil {
		t.Fatal(err)
	}
	f := Figure{File: file, Data: "d.csv", Kind: Lines, Y: Axis{Label: label}}
	f.X = XAxis{Axis: Axis{Label: "x"}, Column: "x", Unsorted: true}
	f.Series = []Series{{Y: "y", Style: Line, Optional: true}}
	if problems := f.listProblems(); problems != nil {
		t.Fatal(problems)
	}
	return f.Render(dir)
}

func TestMissingValuesAreGaps(t *testing.T) {
	for data, want := range map[string]int{
		"1,1\n2,1\n3,1\n2,2\n":     1,
		"1,1\n2,1\n3,\n4,1\n5,1\n": 2,
		"1,1\n":                    1, // a marker
	} {
		svg, err := renderLine(t, "f.svg", "y", data)
		if got := bytes.Count(svg, []byte("#0072B2")); err != nil || got != want {
			t.Errorf("%q has %d parts, want %d: %v", data, got, want, err)
		}
	}
}

func TestPDF(t *testing.T) {
	pdf, err := renderLine(t, "f.pdf", "µs ± é", "1,1\n2,3\n")
	if err != nil || !bytes.HasPrefix(pdf, []byte("%PDF-")) {
		t.Errorf("got %.20q, %v", pdf, err)
	}
	if _, err := renderLine(t, "f.pdf", "遅延", "1,1\n"); !errors.Is(err, ErrData) {
		t.Errorf("got %v for text that the font lacks", err)
	}
}

func TestCellsAreNoFormulas(t *testing.T) {
	cells := []string{"=1+1", "@x", "-a", "+a", "'=x", "-1.5", "'plain"}
	text := FormatCSV([][]string{strings.Fields("a b c d e f g"), cells})
	if want := "\n'=1+1,'@x,'-a,'+a,''=x,-1.5,'plain\n"; !bytes.HasSuffix(text, []byte(want)) {
		t.Errorf("got %q, want %q", text, want)
	}
	file := filepath.Join(t.TempDir(), "d.csv")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if table, err := ReadCSV(file); err != nil || !slices.Equal(table.Rows[0].Texts, cells) {
		t.Errorf("read %v, %v", table, err)
	}
}
