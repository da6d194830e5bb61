package plots_test

import (
	"bytes"
	"encoding/xml"
	"errors"
	"flag"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/plots"
)

var update = flag.Bool("update", false, "draw the figures of testdata again instead of comparing them")

// Rendering is deterministic, and the committed figures in testdata and in all experiments match their data.
func TestCommittedFiguresAreUpToDate(t *testing.T) {
	if *update {
		if _, err := plots.DrawAll("testdata"); err != nil {
			t.Fatal(err)
		}
	}
	drawn := 0
	for _, root := range []string{"testdata", "../experiments"} {
		err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
			if err == nil && d.Name() == plots.SpecFileName {
				drawn += compare(t, name)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if drawn < 2 {
		t.Errorf("%d figures compared, testdata alone has 2", drawn)
	}
}

func compare(t *testing.T, spec string) int {
	s, err := plots.ReadSpec(spec)
	if err != nil {
		t.Error(err)
		return 0
	}
	for i := range s.Figures {
		got, err := s.Figures[i].Render(filepath.Dir(spec))
		if err != nil {
			t.Error(err)
			continue
		}
		file := filepath.Join(filepath.Dir(spec), s.Figures[i].File)
		want, err := os.ReadFile(file)
		if err != nil {
			t.Error(err)
		}
		if !bytes.Equal(got, want) {
			t.Errorf("%s is out of date; run go run ./plots/cmd/plots %s", file, filepath.Dir(spec))
		}
	}
	return len(s.Figures)
}

// texts returns the text elements of a drawing, and how often each other element occurs.
func texts(t *testing.T, svg []byte) (all []string, elements map[string]int) {
	t.Helper()
	elements = map[string]int{}
	d := xml.NewDecoder(bytes.NewReader(svg))
	for {
		token, err := d.Token()
		if err == io.EOF {
			return all, elements
		}
		if err != nil {
			t.Fatalf("not well-formed: %v", err)
		}
		start, ok := token.(xml.StartElement)
		if !ok {
			continue
		}
		elements[start.Name.Local]++
		if start.Name.Local == "text" {
			var text string
			if err := d.DecodeElement(&text, &start); err != nil {
				t.Fatal(err)
			}
			all = append(all, text)
		}
	}
}

// A figure contains the labels and units of its axes and the labels of its series, with text escaped.
func TestText(t *testing.T) {
	s, err := plots.ReadSpec("testdata/small/figures.toml")
	if err != nil {
		t.Fatal(err)
	}
	want := [][]string{
		{"Latency by distance", "distance (km)", "latency (ms)", "read", "write <fsync>", "0", "400", "60"},
		{"Latency without distance", "disk and operation", "latency (ms)", "local", "hdd, read", "hdd, write",
			"ssd, read", "ssd, write", "0", "12"},
	}
	for i := range s.Figures {
		svg, err := s.Figures[i].Render("testdata/small")
		if err != nil {
			t.Fatal(err)
		}
		got, _ := texts(t, svg)
		all := "\n" + strings.Join(got, "\n") + "\n"
		for _, text := range want[i] {
			if !strings.Contains(all, "\n"+text+"\n") {
				t.Errorf("%s has no text %q, only %q", s.Figures[i].File, text, got)
			}
		}
	}
}

// folder makes a folder with a description and data. Both are valid texts after a replacement.
func folder(t *testing.T, spec, data func(string) string) string {
	t.Helper()
	dir := t.TempDir()
	for name, change := range map[string]func(string) string{plots.SpecFileName: spec, "data.csv": data} {
		b, err := os.ReadFile("testdata/small/" + name)
		if err != nil {
			t.Fatal(err)
		}
		text := string(b)
		if change != nil {
			if text = change(text); text == string(b) {
				t.Fatalf("the change of %s changes nothing", name)
			}
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func swap(old, text string) func(string) string {
	return func(s string) string { return strings.Replace(s, old, text, 1) }
}

// Invalid data is rejected with its file name and line number.
func TestBadData(t *testing.T) {
	for _, c := range []struct {
		name string
		data func(string) string
		want []string
	}{
		{name: "not a number", data: swap("7.5", "fast"), want: []string{"data.csv:3:", `"mean" is "fast"`}},
		{name: "not finite", data: swap("7.5", "NaN"), want: []string{"data.csv:3:", "finite"}},
		{
			name: "out of order",
			data: swap("7.5,5,12", "7.5,8,12"),
			want: []string{"data.csv:3:", "least, mean, most are 8, 7.5, 12"},
		},
		{
			name: "too few fields",
			data: swap("read,100,hdd,7.5,5,12", "read,100"),
			want: []string{"data.csv:3:", "2 fields"},
		},
		{name: "open quote", data: swap("read,400", `"read,400`), want: []string{"data.csv:", "quote"}},
		{
			name: "twice",
			data: swap("write,400,", "write,0,"),
			want: []string{"data.csv:6:", "same x as line 5", "write <fsync>"},
		},
		{
			name: "no such row",
			data: func(s string) string { return strings.ReplaceAll(s, "write,", "wrote,") },
			want: []string{"data.csv", "no line with", "operation:write"},
		},
		{
			name: "no such column",
			data: swap("least", "lowest"),
			want: []string{"data.csv", `no column "least"`, "lowest"},
		},
		{name: "unnamed column", data: swap("least", ""), want: []string{"data.csv:1:", "column 5"}},
		{name: "column twice", data: swap("least", "mean"), want: []string{"data.csv:1:", "column 5"}},
		{name: "empty", data: func(string) string { return "" }, want: []string{"data.csv", "column names"}},
		{
			name: "only names",
			data: func(s string) string { return s[:strings.Index(s, "\n")+1] },
			want: []string{"data.csv", "at least one more"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := plots.DrawAll(folder(t, nil, c.data))
			refused(t, err, plots.ErrData, c.want)
		})
	}
}

// An invalid description is rejected. The error lists all problems with the file name and, if known, the line
// number.
func TestBadSpec(t *testing.T) {
	for _, c := range []struct {
		name string
		spec func(string) string
		want []string
	}{
		{name: "syntax", spec: swap(`file = "lines.svg"`, `file = lines.svg`), want: []string{"figures.toml:2:"}},
		{name: "unknown", spec: swap(`title =`, `titel =`), want: []string{"figures.toml:5:", "titel"}},
		{name: "type", spec: swap(`km = "0"`, `km = 0`), want: []string{"figures.toml:39:", "integer"}},
		{
			name: "several",
			spec: func(s string) string {
				edits := strings.NewReplacer(`kind = "lines"`, `kind = "pie"`, `"band"`, `"cloud"`, "420", "42")
				return edits.Replace(s)
			},
			want: []string{"figures.toml", `kind is "pie"`, `spread "cloud"`, "side of 42 points", `"bars.svg"`},
		},
		{name: "folders", spec: swap("lines.svg", "../lines.svg"), want: []string{"want NAME.svg"}},
		{name: "same file", spec: swap("bars.svg", "lines.svg"), want: []string{"two figures"}},
		{name: "half a spread", spec: swap("low = \"least\"\n", ""), want: []string{"one of low and high"}},
		{
			name: "x of bars",
			spec: swap(`category = "{disk}, {operation}"`, `column = "km"`),
			want: []string{"bars want x.category"},
		},
		{
			name: "same color",
			spec: swap(`label = "read"`, "label = \"read\"\ncolor = 2"),
			want: []string{`"read" and "write <fsync>" both have color 2`},
		},
		{
			name: "more bars than colors",
			spec: func(s string) string {
				return s + strings.Repeat("[[figure.series]]\ny = \"mean\"\n", plots.Colors)
			},
			want: []string{"both have color 1"},
		},
		{name: "no figure", spec: func(string) string { return "" }, want: []string{"no [[figure]]"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := plots.DrawAll(folder(t, c.spec, nil))
			refused(t, err, plots.ErrSpec, c.want)
		})
	}
	for _, c := range []struct {
		name string
		spec func(string) string
		want []string
	}{
		{name: "open category", spec: swap("{operation}", "{operation"), want: []string{"without its }"}},
		{name: "category of no column", spec: swap("{operation}", "{size}"), want: []string{`no column "size"`}},
		{name: "where of no column", spec: swap("km =", "miles ="), want: []string{`no column "miles"`}},
		{name: "empty range", spec: swap("max = 60", "max = -60"), want: []string{"axis y from 0 to -60"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := plots.DrawAll(folder(t, c.spec, nil))
			refused(t, err, plots.ErrData, append(c.want, "figures.toml"))
		})
	}
}

func TestNothingToDraw(t *testing.T) {
	_, err := plots.DrawAll(t.TempDir())
	refused(t, err, fs.ErrNotExist, []string{"nothing to draw", plots.SpecFileName})
}

func refused(t *testing.T, err, kind error, words []string) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got %v, want %v", err, kind)
	}
	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			t.Errorf("the error does not have %q:\n%v", word, err)
		}
	}
}

// Optional series without data are omitted, as are categories not listed in x.only.
func TestOmittedSeriesAndCategories(t *testing.T) {
	folder := t.TempDir()
	data := "fruit,colour,mass\npear,green,3\nplum,blue,1\npear,red,4\nfig,green,2\n"
	if err := os.WriteFile(filepath.Join(folder, "data.csv"), []byte(data), 0o644); err != nil {
		t.Fatal(err)
	}
	series := func(label, colour string) plots.Series {
		return plots.Series{Label: label, Where: map[string]string{"colour": colour}, Y: "mass"}
	}
	f := plots.Figure{
		File:  "f.svg",
		Data:  "data.csv",
		Kind:  plots.Bars,
		Title: "mass",
		X: plots.XAxis{
			Axis:     plots.Axis{Label: "fruit"},
			Category: "{fruit}",
			Only:     []string{"plum", "pear"},
		},
		Y:      plots.Axis{Label: "mass"},
		Series: []plots.Series{series("{colour}ish", "green"), series("none", "grey")},
	}
	if _, err := f.Render(folder); !errors.Is(err, plots.ErrData) {
		t.Errorf("a series without data: %v, want ErrData", err)
	}
	f.Series[1].Optional = true
	svg, err := f.Render(folder)
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]bool{
		"plum":     true,
		"pear":     true,
		"fig":      false,
		"greenish": true,
		"none":     false,
	} {
		if got := bytes.Contains(svg, []byte(">"+text+"<")); got != want {
			t.Errorf("the figure has %q: %t, want %t", text, got, want)
		}
	}
}

// A line chart can have a logarithmic axis, marks, units in its x column, and rows without a value.
func TestLogAxisMarksAndGaps(t *testing.T) {
	render := func(data string) ([]byte, error) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "data.csv"), []byte("loss,ms,low,high\n"+data), 0o644); err != nil {
			t.Fatal(err)
		}
		figure := plots.Figure{
			Data:   "data.csv",
			Kind:   plots.Lines,
			X:      plots.XAxis{Axis: plots.Axis{Label: "loss", Unit: "%"}, Column: "loss"},
			Y:      plots.Axis{Label: "latency", Log: true},
			Series: []plots.Series{{Y: "ms", Low: "low", High: "high", Optional: true}},
			Marks:  []plots.Mark{{From: 1, To: 2, Label: "inside"}, {From: 7, To: 8, Label: "outside"}},
		}
		return figure.Render(dir)
	}

	svg, err := render("0%,3,2,4\n1%,,,\n4%,700,,\n")
	if err != nil {
		t.Fatal(err)
	}
	got, _ := texts(t, svg)
	want := "loss (%) 0 1 2 3 4 latency 1 10 100 1,000 inside"
	if text := strings.TrimSpace(strings.Join(got, " ")); text != want {
		t.Errorf("the figure has the text %q, want %q", text, want)
	}

	_, err = render("0%,0,,\n4%,700,,\n")
	refused(t, err, plots.ErrData, []string{"logarithmic axis y"})
	_, err = render("0ms,1,,\n")
	refused(t, err, plots.ErrData, []string{"data.csv:2:", `"0ms"`})
}
