package telemetry

import (
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// metricName matches the first argument of a call to rt.Meter, and the name of a counter that is passed to such a
// call in a variable.
var metricName = regexp.MustCompile(`\.(?:Count|Gauge|Observe)\("(\w+)"|"(\w+_\w+_total)"[,)]`)

// TestEveryMetricIsDocumented checks that the metrics in the source code are those in helpTexts, and that the
// reference page lists them.
func TestEveryMetricIsDocumented(t *testing.T) {
	used := map[string]string{}
	for _, root := range []string{"../../../core", "../.."} {
		err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			for line := range strings.Lines(string(text)) {
				if !strings.Contains(line, `("`) && !strings.Contains(line, `_total"`) {
					continue
				}
				if strings.Contains(line, "RegisterCounterFunc(") { // has its help text in the call
					continue
				}
				for _, m := range metricName.FindAllStringSubmatch(line, -1) {
					used[m[1]+m[2]] = path
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	page, err := os.ReadFile("../../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	for name, path := range used {
		if helpTexts[name] == "" {
			t.Errorf("%s: the metric %s has no help text: add one to prod/internal/telemetry/help.go", path, name)
		}
		if !strings.Contains(string(page), "`"+name+"`") && !strings.Contains(string(page), "`"+name+"{") {
			t.Errorf("%s: the metric %s is not in docs/reference/metrics.md", path, name)
		}
	}
	for name := range helpTexts {
		if used[name] == "" {
			t.Errorf("help.go describes the metric %s, which no code records", name)
		}
	}
}

func TestScrapeHasHelpTexts(t *testing.T) {
	m, scrape := NewMeter(nil), httptest.NewRecorder()
	m.Count("panics_total", 1, "task", "x")
	m.Handler(true).ServeHTTP(scrape, httptest.NewRequest("GET", "/metrics", nil))
	if want := "# HELP granary_panics_total Number of recovered panics"; !strings.Contains(scrape.Body.String(), want) {
		t.Errorf("no %q in:\n%s", want, scrape.Body)
	}
}
